"""Word count over an unbounded stream of lines from a socket.

In one terminal:    nc -lk 7777
In another:         python examples/stream_word_count.py --host localhost --port 7777
Type lines into the first terminal and watch the counts in the second.
"""

from flowyarn.common import ParameterTool
from flowyarn.datastream import StreamExecutionEnvironment


def main():
    parameters = ParameterTool.from_args()
    host = parameters.get("host", "localhost")
    port = parameters.get_int("port", 7777)

    env = StreamExecutionEnvironment.get_execution_environment()
    (
        env.socket_text_stream(host, port)
        .flat_map(lambda line: [(word, 1) for word in line.split()])
        .key_by(0)
        .sum(1)
        .set_parallelism(2)
        # The prefix `1> ` or `2> ` identifies the subtask that printed a line. The stream is
        # partitioned by word, so the same subtask always counts and prints the same word.
        .print()
        .set_parallelism(2)
    )
    env.execute("stream word count")


if __name__ == "__main__":
    main()
