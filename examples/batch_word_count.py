"""Batch word count with Flink's legacy DataSet API.

python examples/batch_word_count.py --input examples/data/hello.txt --output /tmp/counts.csv
"""

from pathlib import Path

from flowyarn.common import ParameterTool
from flowyarn.dataset import ExecutionEnvironment

HELLO = Path(__file__).parent / "data" / "hello.txt"


class Splitter:
    """A function defined as a class, which must be callable or have a `flat_map` method."""

    def __call__(self, line):
        for word in line.split(" "):
            yield word, 1


def main():
    parameters = ParameterTool.from_args()
    env = ExecutionEnvironment.get_execution_environment()

    counts = (
        env.read_text_file(parameters.get("input", str(HELLO)))
        .flat_map(Splitter())
        .group_by(0)  # field 0 is the word
        .sum(1)  # field 1 is the count
    )

    if parameters.has("output"):
        counts.write_as_csv(parameters.get("output"), row_delimiter="\n", field_delimiter=" ")
        env.execute("batch word count")
    else:
        counts.print()  # runs immediately, without a call to execute()


if __name__ == "__main__":
    main()
