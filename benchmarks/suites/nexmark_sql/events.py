"""Deterministic Nexmark events, generated once in ~/.cache/flowyarn/nexmark.

The distributions follow the defaults of the benchmark's generator. Each 50 events consist of 1
person, 3 auctions and 46 bids, with average sizes of 200, 500 and 100 bytes. About 1,000 persons
and 100 auctions are active at a time, and some of them are hot.
"""

from __future__ import annotations

import fcntl
import os
import shutil
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

#: The flat tables, in the order of their `event_type`.
TABLES = ("person", "auction", "bid")
SIDE_INPUT_ROWS = 10_000

_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "flowyarn", "nexmark")
_START_MS = int(datetime(2026, 1, 1, 10, tzinfo=UTC).timestamp()) * 1000
_FIRST_ID = 1000
_EVENT_TYPES = np.repeat(np.arange(3, dtype=np.int32), (1, 3, 46))
_CYCLE = len(_EVENT_TYPES)
_AUCTIONS_PER_CYCLE = 3
_ACTIVE_PERSONS, _ACTIVE_AUCTIONS = 1000, 100
#: The number of consecutive ids that share one hot id.
_HOT_PERIOD = 100
#: The number of ids that can be referred to before they are created.
_ID_LEAD = 10
_HOT_CHANNELS = ("Google", "Facebook", "Baidu", "Apple")
_OTHER_CHANNELS = 10_000
_EVENTS_PER_BLOCK = 1_000_000
_ROWS_PER_GROUP = 1 << 17

_FIRST_NAMES = "Amara Bela Chen Dara Emil Farid Gita Hanna Ingve Joakim Kamala"
_LAST_NAMES = "Okafor Moreau Lindahl Rossi Novotny Tanaka Silva Haddu Weber"
_CITIES = "Ashland Modesto Eugene Nampa Prescott Yuma Spokane Laramie Cody Richland"
_STATES = "AZ CA ID OR WA WY"

_Numbers = NDArray[np.int64]


@dataclass(frozen=True)
class Events:
    """A sequence of events in Parquet files.

    Attributes:
        rate: Events per second of event time.
        is_nested: Whether the events are stored in the single table `events`, which has a ROW
            column per event type, instead of the three flat tables.
        root: The parent of `directory`.
    """

    count: int
    rate: int = 10_000
    is_nested: bool = False
    root: Path = _CACHE

    @property
    def name(self) -> str:
        return f"{'nested' if self.is_nested else 'flat'}-{self.count}-at-{self.rate}"

    @property
    def directory(self) -> Path:
        """The directory that has a subdirectory for each table."""
        return self.root / self.name

    @property
    def bid_count(self) -> int:
        return int((np.resize(_EVENT_TYPES, self.count) == TABLES.index("bid")).sum())

    def generate(self) -> None:
        """Write the files unless they exist."""
        self.root.mkdir(parents=True, exist_ok=True)
        with (self.root / f"{self.name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not self.directory.exists():
                staging = self.root / f"{self.name}.part"
                shutil.rmtree(staging, ignore_errors=True)
                self._write(staging)
                staging.rename(self.directory)

    def _write(self, directory: Path) -> None:
        (directory / "data").mkdir(parents=True)
        side_input = "".join(f"{key},{key}\n" for key in range(SIDE_INPUT_ROWS))
        (directory / "data" / "side_input.txt").write_text(side_input)
        generator = _Generator(self.rate)
        writers: dict[str, pq.ParquetWriter] = {}
        with ExitStack() as stack:
            for start in range(0, self.count, _EVENTS_PER_BLOCK):
                numbers = np.arange(start, min(start + _EVENTS_PER_BLOCK, self.count))
                for name, table in generator.tables(numbers, self.is_nested).items():
                    if name not in writers:
                        (directory / name).mkdir()
                        # Flink reads timestamps as INT96 by default.
                        writer = pq.ParquetWriter(
                            directory / name / "data.parquet",
                            table.schema,
                            use_deprecated_int96_timestamps=True,
                        )
                        writers[name] = stack.enter_context(writer)
                    writers[name].write_table(table, _ROWS_PER_GROUP)


def _joined(separator: str, *parts: Any) -> pa.Array:
    return pc.binary_join_element_wise(*parts, separator)


class _Generator:
    """Creates the rows for arrays of event numbers."""

    def __init__(self, rate: int) -> None:
        self._rate = rate
        self._random = np.random.default_rng(0)
        names = [*_HOT_CHANNELS, *(f"channel-{number}" for number in range(_OTHER_CHANNELS))]
        has_id = self._random.random(len(names)) < 0.9
        has_id[: len(_HOT_CHANNELS)] = False
        pages = [
            "item.htm?query=1" + (f"&channel_id={self._random.integers(1 << 31)}" if flag else "")
            for flag in has_id
        ]
        directories = [self._words(len(names), 3, 4) for _ in range(3)]
        self._channels = pa.array(names)
        self._urls = _joined("/", "https://www.example.com", *directories, pa.array(pages))

    def tables(self, numbers: _Numbers, is_nested: bool) -> dict[str, pa.Table]:
        types = _EVENT_TYPES[numbers % _CYCLE]
        tables = {
            "person": self._persons(numbers[types == 0]),
            "auction": self._auctions(numbers[types == 1]),
            "bid": self._bids(numbers[types == 2]),
        }
        if not is_nested:
            return tables
        columns = {"event_type": pa.array(types)}
        for event_type, name in enumerate(TABLES):
            matches = types == event_type
            positions = pa.array(matches.cumsum() - 1, mask=~matches)
            columns[name] = tables[name].to_struct_array().take(positions)
        return {"events": pa.table(columns)}

    def _persons(self, numbers: _Numbers) -> pa.Table:
        count = len(numbers)
        digits = [self._words(count, 4, 4, "09") for _ in range(4)]
        domains = _joined(".", self._words(count, 3, 4), "com")
        names = self._choices(count, _FIRST_NAMES), self._choices(count, _LAST_NAMES)
        return pa.table(
            {
                "id": _FIRST_ID + numbers // _CYCLE,
                "name": _joined(" ", *names),
                "emailAddress": _joined("@", self._words(count, 3, 6), domains),
                "creditCard": _joined(" ", *digits),
                "city": self._choices(count, _CITIES),
                "state": self._choices(count, _STATES),
                "dateTime": self._times(numbers),
                "extra": self._words(count, 110, 165),
            }
        )

    def _auctions(self, numbers: _Numbers) -> pa.Table:
        count, cycles = len(numbers), numbers // _CYCLE
        initial_bids = self._prices(count)
        # On average, an auction expires when `_ACTIVE_AUCTIONS` later auctions have been opened.
        mean_lifetime_ms = _ACTIVE_AUCTIONS * _CYCLE // _AUCTIONS_PER_CYCLE * 1000 // self._rate
        lifetimes_ms = self._random.integers(1, 2 * mean_lifetime_ms + 2, count)
        return pa.table(
            {
                "id": _FIRST_ID + cycles * _AUCTIONS_PER_CYCLE + numbers % _CYCLE - 1,
                "itemName": self._words(count, 3, 19),
                "description": self._words(count, 3, 99),
                "initialBid": initial_bids,
                "reserve": initial_bids + self._prices(count),
                "dateTime": self._times(numbers),
                "expires": self._times(numbers, lifetimes_ms),
                "seller": self._references(cycles, _ACTIVE_PERSONS, hot_share=0.75),
                "category": self._random.integers(10, 15, count),
                "extra": self._words(count, 310, 470),
            }
        )

    def _bids(self, numbers: _Numbers) -> pa.Table:
        count, cycles = len(numbers), numbers // _CYCLE
        last_auctions = (cycles + 1) * _AUCTIONS_PER_CYCLE - 1
        channels = np.where(
            self._random.random(count) < 0.5,
            self._random.integers(len(_HOT_CHANNELS), size=count),
            self._random.integers(len(_HOT_CHANNELS), len(self._channels), count),
        )
        return pa.table(
            {
                "auction": self._references(last_auctions, _ACTIVE_AUCTIONS, hot_share=0.5),
                # The offset keeps the hot bidder distinct from the hot seller.
                "bidder": self._references(cycles, _ACTIVE_PERSONS, hot_share=0.75, hot_offset=1),
                "price": self._prices(count),
                "channel": self._channels.take(channels),
                "url": self._urls.take(channels),
                "dateTime": self._times(numbers),
                "extra": self._words(count, 54, 81),
            }
        )

    def _references(
        self, latest: _Numbers, active_count: int, hot_share: float, hot_offset: int = 0
    ) -> _Numbers:
        """Return the hot id or a random active id for each zero-based latest id."""
        hot = latest - latest % _HOT_PERIOD + hot_offset
        active = self._random.integers((latest - active_count).clip(0), latest + _ID_LEAD + 1)
        return _FIRST_ID + np.where(self._random.random(len(latest)) < hot_share, hot, active)

    def _times(self, numbers: _Numbers, delays_ms: _Numbers | int = 0) -> pa.Array:
        return pa.array(_START_MS + numbers * 1000 // self._rate + delays_ms, pa.timestamp("ms"))

    def _prices(self, count: int) -> _Numbers:
        return np.rint(10 ** self._random.uniform(2, 8, count)).astype(np.int64)

    def _choices(self, count: int, words: str) -> pa.Array:
        values = pa.array(words.split())
        return values.take(self._random.integers(len(values), size=count))

    def _words(self, count: int, min_length: int, max_length: int, span: str = "az") -> pa.Array:
        """Return random strings of the characters from `span[0]` to `span[1]`."""
        lengths = self._random.integers(min_length, max_length, count, endpoint=True)
        offsets = np.append(0, lengths.cumsum()).astype(np.int32)
        first, last = span.encode()
        characters = self._random.integers(first, last, offsets[-1], np.uint8, endpoint=True)
        return pa.StringArray.from_buffers(count, pa.py_buffer(offsets), pa.py_buffer(characters))
