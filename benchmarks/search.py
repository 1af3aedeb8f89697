"""Benchmark of Elasticsearch sink throughput against the official client's bulk helper.

    scripts/services start elasticsearch
    .venv/bin/pip install 'elasticsearch>=8,<9'
    .venv/bin/python benchmarks/search.py [--documents 200000] [--rounds 3]

Both contenders generate the same documents in one process and send batches of 1,000 to a
single-shard index. Wall time runs from the first document to the last response. CPU time is that of
the writing process. Both times are reported per document as median [min..max]. The rate is relative
to the client's rate in the same round.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
import urllib.request

from measure import run, spread

INDEX = "benchmark"


def document(number: int) -> dict[str, object]:
    return {
        "sensor": f"sensor_{number % 100}",
        "at": 1547718199000 + number,
        "temperature": number % 400 / 10,
        "note": "as measured on the roof",
    }


def client(address: str, count: int) -> None:
    from elasticsearch import Elasticsearch, helpers

    actions = ({"_index": INDEX, "_source": document(number)} for number in range(count))
    helpers.bulk(Elasticsearch(address), actions, chunk_size=1000)


def flowyarn(address: str, count: int) -> None:
    from flowyarn.common import WatermarkStrategy
    from flowyarn.datastream import StreamExecutionEnvironment
    from flowyarn.datastream.connectors.elasticsearch import (
        Elasticsearch7SinkBuilder,
        ElasticsearchEmitter,
    )
    from flowyarn.datastream.connectors.number_seq import NumberSequenceSource

    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    source = NumberSequenceSource(0, count - 1)
    numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "numbers")
    builder = Elasticsearch7SinkBuilder().set_hosts(address)
    builder.set_emitter(ElasticsearchEmitter.static_index(INDEX))
    numbers.map(document).sink_to(builder.build())
    env.execute()


CONTENDERS = {"client": client, "flowyarn": flowyarn}


def request_json(method: str, url: str, body: object = None) -> dict[str, int]:
    content = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(url, content, headers, method=method)
    with urllib.request.urlopen(request) as response:
        payload: dict[str, int] = json.loads(response.read())
        return payload


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--address", default="http://127.0.0.1:19200")
    parser.add_argument("--documents", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--run", choices=CONTENDERS, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.run:
        CONTENDERS[options.run](options.address, 1)  # Warm up connections and imports.
        wall, cpu = time.perf_counter(), time.process_time()
        CONTENDERS[options.run](options.address, options.documents)
        print(time.perf_counter() - wall, time.process_time() - cpu)
        return

    index = f"{options.address}/{INDEX}"
    times: dict[str, list[tuple[float, float]]] = {name: [] for name in CONTENDERS}
    for number in range(options.rounds):
        for name in list(CONTENDERS)[:: 1 if number % 2 else -1]:
            settings = {"number_of_shards": 1, "number_of_replicas": 0}
            request_json("PUT", index, {"settings": settings})
            command = [sys.executable, __file__, "--run", name, "--address", options.address]
            wall_s, cpu_s = map(
                float, run([*command, "--documents", str(options.documents)]).output.split()
            )
            times[name].append((wall_s, cpu_s))
            request_json("POST", f"{index}/_refresh")
            assert request_json("GET", f"{index}/_count")["count"] == options.documents + 1
            request_json("DELETE", index)
    for name, measured in times.items():
        wall_us = [wall_s / options.documents * 1e6 for wall_s, _ in measured]
        cpu_us = [cpu_s / options.documents * 1e6 for _, cpu_s in measured]
        rates = [
            c / own_wall_s
            for (c, _), (own_wall_s, _) in zip(times["client"], measured, strict=True)
        ]
        print(
            f"{name:10} wall us/document {spread(wall_us, 1):22} CPU us/document "
            f"{spread(cpu_us, 1):22} rate / the client's {spread(rates)}"
        )


if __name__ == "__main__":
    main()
