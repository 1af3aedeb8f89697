"""Lines of text files: a file, a directory of files, compressed ones, or a URL such as hdfs://...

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

    # The short way ...
    env.read_text_file(path).print()

    # ... and the long one, which gives every option. Large files are cut into byte ranges that
    # the source's subtasks read side by side; no line is lost or read twice.
    source = FileSource.for_record_stream_format(StreamFormat.text_line_format(), path).build()
    lines = env.from_source(source, WatermarkStrategy.no_watermarks(), "text files")
    lines.filter(lambda line: line.startswith("sensor_1,")).print()

    env.execute("text source")


if __name__ == "__main__":
    main()
