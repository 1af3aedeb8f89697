"""Counts the words of a text: the first job to read.

python examples/word_count.py                        in this very process
flow run examples/word_count.py --input LICENSE      the same file, wherever `flow` takes it
flow run examples/word_count.py --input hdfs:///texts --output hdfs:///counts -p 4
"""

import argparse
from pathlib import Path

from flowyarn.common import Types
from flowyarn.datastream import RuntimeExecutionMode, StreamExecutionEnvironment

COUNT = Types.TUPLE([Types.STRING(), Types.LONG()])
HELLO = Path(__file__).parent / "data" / "hello.txt"


def split(line):
    """Every word of a line, with a one: (word, 1)."""
    for word in line.lower().split():
        yield word, 1


def most_frequent(some, others):
    """The first ten of two lists of counts."""
    return sorted(some + others, key=lambda count: (-count[1], count[0]))[:10]


def word_count(input_path, output_path):
    env = StreamExecutionEnvironment.get_execution_environment()
    # The text has an end, and only final counts are wanted. In STREAMING mode, the default, every
    # word would give its count so far.
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)

    counts = env.read_text_file(input_path).flat_map(split, output_type=COUNT).key_by(0).sum(1)
    if output_path:
        counts.write_as_csv(output_path)
    else:
        # To compare them, all counts must come to one place: they get the same key.
        lists = counts.map(lambda count: [count]).key_by(lambda _: "all").reduce(most_frequent)
        lists.flat_map(lambda first_ten: first_ten, output_type=COUNT).print()

    env.execute("word count")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--input", default=str(HELLO), help="a text file or a directory of them")
    parser.add_argument("--output", help="where to write all counts (default: print the highest)")
    arguments = parser.parse_args()
    word_count(arguments.input, arguments.output)
