"""Count the words in text files. This is the introductory example.

python examples/word_count.py                        runs in this process
flow run examples/word_count.py --input LICENSE      submits the same file with `flow`
flow run examples/word_count.py --input hdfs:///books --output hdfs:///counts -p 4
"""

import argparse
from pathlib import Path

from flowyarn.common import Types
from flowyarn.datastream import RuntimeExecutionMode, StreamExecutionEnvironment

COUNT = Types.TUPLE([Types.STRING(), Types.LONG()])
HELLO = Path(__file__).parent / "data" / "hello.txt"


def split(line):
    """Yield `(word, 1)` for each lowercased word in a line."""
    for word in line.lower().split():
        yield word, 1


def most_frequent(counts, other_counts):
    """Merge two lists of `(word, count)` pairs and return the ten most frequent words."""
    return sorted(counts + other_counts, key=lambda count: (-count[1], count[0]))[:10]


def word_count(input_path, output_path):
    env = StreamExecutionEnvironment.get_execution_environment()
    # The input is bounded and only the final counts matter. The default STREAMING mode would emit
    # an updated count for every occurrence of a word.
    env.set_runtime_mode(RuntimeExecutionMode.BATCH)

    counts = env.read_text_file(input_path).flat_map(split, output_type=COUNT).key_by(0).sum(1)
    if output_path:
        counts.write_as_csv(output_path)
    else:
        # A constant key sends all counts to one subtask, where they can be ranked.
        lists = counts.map(lambda count: [count]).key_by(lambda _: "all").reduce(most_frequent)
        lists.flat_map(lambda first_ten: first_ten, output_type=COUNT).print()

    env.execute("word count")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--input", default=str(HELLO), help="input text file or directory")
    parser.add_argument("--output", help="output path for all counts (default: print the top ten)")
    arguments = parser.parse_args()
    word_count(arguments.input, arguments.output)
