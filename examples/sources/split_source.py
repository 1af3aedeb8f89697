"""A custom parallel source based on *splits* (Flink's FLIP-27).

The job has one enumerator, which assigns the next split to each reader that requests one. The
position within each split is tracked, so that reading can resume from there.
"""

import datetime
from dataclasses import dataclass

from flowyarn.common import WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import Source
from flowyarn.datastream.connectors.source_reader import (
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.datastream.connectors.split_assigner import FixedSplitEnumerator
from flowyarn.records.batch import RecordBatch


@dataclass(frozen=True)
class Year(PositionedSplit):
    """A split that covers one year."""

    year: int = 0


class YearReader(SplitReader[Year]):
    """Finds every Friday the 13th in a year, reading six months per fetch."""

    def __init__(self, split):
        self.year = split.year
        self.month = split.position or 1

    def fetch(self):
        months = range(self.month, self.month + 6)
        self.month += 6
        days = [datetime.date(self.year, month, 13) for month in months]
        fridays = [str(day) for day in days if day.isoweekday() == 5]
        return Block(RecordBatch.from_rows(fridays), self.month, finished=self.month > 12)


class Readers(SourceReaderBase[Year]):
    def create_split_reader(self, split):
        return YearReader(split)


class UnluckyDays(Source):
    """The user-facing source, configured with the range of years to search."""

    def __init__(self, first, last):
        self.years = range(first, last + 1)

    def create_enumerator(self, context, restored=None):
        splits = [Year(split_id=str(year), year=year) for year in self.years]
        return FixedSplitEnumerator(context, lambda: splits, restored)

    def create_reader(self, context):
        return Readers(context)


def main():
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    source = UnluckyDays(first=2024, last=2027)
    env.from_source(source, WatermarkStrategy.no_watermarks(), "unlucky days").print()
    env.execute("a source of splits")


if __name__ == "__main__":
    main()
