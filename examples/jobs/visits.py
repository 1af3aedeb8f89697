"""Count the visits to each page of a shop. See jobs.yaml."""

import argparse
import time

from pages import page_of

from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--per-second", type=float, default=10)
    parser.add_argument("--page", help="count only visits to this page")
    options = parser.parse_args()

    def visit(number):
        time.sleep(1 / options.per_second)
        return page_of(number), 1

    env = StreamExecutionEnvironment.get_execution_environment()
    source = NumberSequenceSource(0, 1 << 40)
    numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "Visits").uid("visits")
    visits = numbers.map(visit, output_type=Types.TUPLE([Types.STRING(), Types.LONG()]))
    if options.page:
        visits = visits.filter(lambda pair: pair[0] == options.page)
    counts = visits.key_by(lambda pair: pair[0]).reduce(lambda a, b: (a[0], a[1] + b[1]))
    counts.uid("counts").print().uid("print")
    env.execute()


if __name__ == "__main__":
    main()
