"""A word count on ten lines of text, used to measure the startup cost of a local job."""

import sys

from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
(
    env.read_text_file(sys.argv[1])
    .flat_map(lambda line: [(word, 1) for word in line.split()])
    .key_by(0)
    .sum(1)
    .print()
)
env.execute("ten lines")
