"""Deterministic benchmark input, generated once in benchmarks/.data (not committed).

    words_<n>.txt          n million Zipf-distributed words (50,000 distinct), ten per line
    readings_<n>.csv       n million sensor readings: id,timestamp in ms,temperature
    auctions_<n>.txt       n million Nexmark events

There are 10,000 sensors. Event time advances by 1 ms every ten records, and records are up to 2 s
out of order. The same arguments produce the same bytes on every machine.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.csv

#: The directory is hidden, because a job on a cluster ships all other files of this package.
DIRECTORY = Path(__file__).parent / ".data"
VOCABULARY = 50_000
SENSORS = 10_000
MILLION = 1_000_000


def _vocabulary(rng: np.random.Generator) -> np.ndarray:
    """Return 50,000 distinct lowercase words of 2 to 10 letters (longer after collisions)."""
    letters = np.frombuffer(b"abcdefghijklmnopqrstuvwxyz", dtype="S1")
    words: dict[str, None] = {}
    for length in rng.integers(2, 11, size=VOCABULARY).tolist():
        while True:
            word = b"".join(letters[rng.integers(0, 26, size=length)].tolist()).decode()
            if word not in words:
                words[word] = None
                break
            length += 1
    return np.array(list(words), dtype=object)


def words(millions: float) -> Path:
    """Return the path of a text file with `millions` million words, creating it if needed."""
    path = DIRECTORY / f"words_{millions:g}.txt"
    if path.exists():
        return path
    DIRECTORY.mkdir(exist_ok=True)
    rng = np.random.default_rng(7)
    vocabulary = _vocabulary(rng)
    weights = 1.0 / np.arange(1, VOCABULARY + 1)
    cumulative = np.cumsum(weights / weights.sum())
    remaining = round(millions * MILLION)
    part = path.with_suffix(".part")
    with part.open("w") as out:
        while remaining > 0:
            count = min(remaining, MILLION)
            drawn = np.searchsorted(cumulative, rng.random(count))
            chosen = vocabulary[np.minimum(drawn, VOCABULARY - 1)].tolist()
            for start in range(0, count, 10):
                out.write(" ".join(chosen[start : start + 10]) + "\n")
            remaining -= count
    part.rename(path)
    return path


def readings(millions: float) -> Path:
    """Return the path of a CSV file with `millions` million readings, creating it if needed."""
    path = DIRECTORY / f"readings_{millions:g}.csv"
    if path.exists():
        return path
    DIRECTORY.mkdir(exist_ok=True)
    rng = np.random.default_rng(11)
    count = round(millions * MILLION)
    sensors = pa.array([f"sensor_{n:05d}" for n in range(SENSORS)])
    table = pa.table(
        {
            "id": sensors.take(pa.array(rng.integers(0, SENSORS, size=count))),
            "ts": 1_700_000_000_000
            + np.arange(count, dtype=np.int64) // 10
            - rng.integers(0, 2000, size=count),
            "temp": np.round(20 + 10 * rng.standard_normal(count), 3),
        }
    )
    part = path.with_suffix(".part")
    options = pa.csv.WriteOptions(include_header=False, quoting_style="none")
    pa.csv.write_csv(table, part, write_options=options)
    part.rename(path)
    return path


def auctions(millions: float) -> Path:
    """Return the path of a file with `millions` million Nexmark events, created if needed.

    Each line is a person (`P,id,name,city,state,ms`), an auction
    (`A,id,seller,category,expires,ms`) or a bid (`B,auction,bidder,price,ms`). Every 50 events
    include one person and three auctions. There are 10,000 events per second. As in Nexmark's
    generator, half of the bids are for a hot auction, and three quarters are from a hot bidder.
    """
    path = DIRECTORY / f"auctions_{millions:g}.txt"
    if path.exists():
        return path
    DIRECTORY.mkdir(exist_ok=True)
    rng = np.random.default_rng(13)
    count = round(millions * MILLION)
    number = np.arange(count)
    epoch, offset = np.divmod(number, 50)
    ms = 1_700_000_000_000 + number // 10
    person = epoch  # newest person; next line: newest auction
    auction = epoch * 3 + np.clip(offset - 1, 0, 2)
    hot_person = np.where(rng.random(count) < 0.75, person // 100 * 100, -1)
    any_person = np.maximum(0, person - rng.integers(0, 1000, count))
    actor = np.where(hot_person >= 0, hot_person, any_person) + 1000
    any_auction = np.maximum(0, auction - rng.integers(0, 100, count))
    bid_on = np.where(rng.random(count) < 0.5, auction // 100 * 100, any_auction) + 1000
    price = (10 ** (rng.random(count) * 6) * 100).astype(np.int64)
    category = rng.integers(10, 15, count)
    expires = ms + rng.integers(1, 400, count)
    cities = rng.integers(0, 10, count)
    states = np.array(["AZ", "CA", "ID", "OR", "WA", "WY"])[rng.integers(0, 6, count)]
    kind = np.where(offset == 0, 0, np.where(offset < 4, 1, 2))
    part = path.with_suffix(".part")
    columns = (kind, person, auction, actor, bid_on, price, category, expires, cities, states, ms)
    with part.open("w") as out:
        for k, p, a, w, b, cost, group, end, city, state, time in zip(
            *(column.tolist() for column in columns), strict=True
        ):
            if k == 2:
                out.write(f"B,{b},{w},{cost},{time}\n")
            elif k == 1:
                out.write(f"A,{a + 1000},{w},{group},{end},{time}\n")
            else:
                out.write(f"P,{p + 1000},person {p % 97},city {city},{state},{time}\n")
    part.rename(path)
    return path


def head(path: Path, lines: int) -> Path:
    """Return the path of a file that contains the first `lines` lines of `path`."""
    target = path.with_name(f"{path.stem}_head{lines}{path.suffix}")
    if not target.exists():
        with path.open() as source:
            target.write_text("".join(source.readline() for _ in range(lines)))
    return target
