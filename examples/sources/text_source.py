"""Read lines from a text file, a directory, compressed files or a URL such as hdfs://...

python examples/sources/text_source.py --input examples/data
"""

from pathlib import Path

from flowyarn.common import ParameterTool, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSource, StreamFormat

SENSORS = Path(__file__).parent.parent / "data" / "sensor.txt"


def main():
    path = ParameterTool.from_args().get("input", str(SENSORS))
    env = StreamExecutionEnvironment.get_execution_environment()

    # `read_text_file` is a shortcut for the common case.
    env.read_text_file(path).print()

    # `FileSource` offers all options. Large files are split into byte ranges that the source's
    # subtasks read in parallel. No line is lost or read twice.
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), path).build()
    lines = env.from_source(source, WatermarkStrategy.no_watermarks(), "text files")
    lines.filter(lambda line: line.startswith("sensor_1,")).print()

    env.execute("text source")


if __name__ == "__main__":
    main()
