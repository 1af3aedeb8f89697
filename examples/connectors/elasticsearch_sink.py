"""Write sensor readings to an Elasticsearch index, one document per reading.

Requires Elasticsearch. To start a local test server (requires Java):

    scripts/services start elasticsearch

After running the program, query the highest temperatures:

    curl 'localhost:19200/sensor/_search?pretty&sort=temperature:desc&size=3'
"""

import argparse
from datetime import UTC, datetime
from pathlib import Path

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.elasticsearch import (
    Elasticsearch7SinkBuilder,
    ElasticsearchEmitter,
)

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--host", default="127.0.0.1:19200", help="Elasticsearch node address")
    options = parser.parse_args()

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)

    # Each dict becomes a document whose ID is the `key` field. Writing a reading again after a
    # recovery or a rerun therefore does not create a duplicate.
    env.read_text_file(str(SENSORS)).map(document).sink_to(
        Elasticsearch7SinkBuilder()
        .set_hosts(options.host)
        .set_emitter(ElasticsearchEmitter.static_index("sensor", key_field="key"))
        .build()
    )
    env.execute("sensors to Elasticsearch")


def document(line):
    sensor, at, temperature = line.split(",")
    return {
        "key": f"{sensor}-{at}",
        "sensor": sensor,
        "at": datetime.fromtimestamp(int(at) / 1000, UTC),
        "temperature": float(temperature),
    }


if __name__ == "__main__":
    main()
