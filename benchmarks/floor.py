"""Baselines: plain Python loops that call the workloads' functions on the same input.

    python benchmarks/floor.py w1_lambdas|w1_dict|w1_tokenise|w2_reduce|w3_lambdas FILE

Each baseline runs without a framework and prints its number of results and a checksum. `w3_lambdas`
reads both CSV and Parquet through pyarrow, as the job does. It converts rows to tuples, calls the
same four functions, stores state in one dict and collects the results in lists. `w1_tokenise` only
reads and tokenizes the input of the vectorized W1.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet
from workloads import (
    READING_COLUMNS,
    add_counts,
    add_temperatures,
    as_window_value,
    combine_readings,
    is_warm,
    sensor,
    split,
    to_fahrenheit,
    tokenise,
    word,
)

BLOCK_BYTES = 1 << 20


def w1_lambdas(path: str) -> tuple[int, int]:
    """Compute an updated (word, count) for every word, using the job's lambdas."""
    state: dict[str, tuple[str, int]] = {}
    results = 0
    with open(path) as lines:
        out: list[tuple[str, int]] = []
        for line in lines:
            for record in split(line):
                key = word(record)
                before = state.get(key)
                if before is not None:
                    record = add_counts(before, record)
                state[key] = record
                out.append(record)
            if len(out) > 10_000:
                results += len(out)
                out = []
    return results + len(out), sum(count for _, count in state.values())


def w1_dict(path: str) -> tuple[int, int]:
    """Count words without calling user functions, as a lower bound for pure Python."""
    state: dict[str, int] = {}
    results = 0
    with open(path) as lines:
        out: list[tuple[str, int]] = []
        for line in lines:
            for token in line.split():
                count = state[token] = state.get(token, 0) + 1
                out.append((token, count))
            if len(out) > 10_000:
                results += len(out)
                out = []
    return results + len(out), sum(state.values())


def _batches(path: str) -> Iterator[pa.RecordBatch]:
    if path.endswith(".parquet"):
        yield from pa.parquet.ParquetFile(path).iter_batches(batch_size=65_536, use_threads=False)
    else:
        names, types = zip(*READING_COLUMNS, strict=True)
        yield from pa.csv.open_csv(
            path,
            read_options=pa.csv.ReadOptions(
                column_names=list(names), block_size=BLOCK_BYTES, use_threads=False
            ),
            convert_options=pa.csv.ConvertOptions(
                column_types=dict(zip(names, types, strict=True))
            ),
        )


def w3_lambdas(path: str) -> tuple[int, float]:
    """Run map, filter, key_by and reduce, using the job's lambdas."""
    state: dict[str, tuple[str, float]] = {}
    results = 0
    for batch in _batches(path):
        out = []
        for row in zip(*(column.to_pylist() for column in batch.columns), strict=True):
            record = to_fahrenheit(row)
            if is_warm(record):
                key = sensor(record)
                before = state.get(key)
                if before is not None:
                    record = add_temperatures(before, record)
                state[key] = record
                out.append(record)
        results += len(out)
    return results, round(sum(total for _, total in state.values()), 1)


def w2_reduce(path: str) -> tuple[int, float]:
    """Reduce 10 s windows with the job's lambdas, emitting each window 2 s after its end."""
    windows: dict[int, dict[str, tuple[str, float, float, int]]] = {}
    greatest = results = 0
    checksum = 0.0
    for batch in _batches(path):
        for row in zip(*(column.to_pylist() for column in batch.columns), strict=True):
            stamp = row[1]
            if stamp > greatest:
                greatest = stamp
            record = as_window_value(row)
            start = stamp - stamp % 10_000
            state = windows.get(start)
            if state is None:
                state = windows[start] = {}
            key = sensor(record)
            before = state.get(key)
            state[key] = record if before is None else combine_readings(before, record)
        for start in sorted(windows):
            if start + 9_999 > greatest - 2_001:
                break
            out = list(windows.pop(start).values())
            results += len(out)
            checksum += sum(record[2] for record in out)
    for state in windows.values():
        results += len(state)
        checksum += sum(record[2] for record in state.values())
    return results, round(checksum, 1)


def w1_tokenise(path: str) -> tuple[int, int]:
    """Only read and tokenize the input of the vectorized W1, which every engine must do."""
    words = 0
    with open(path, "rb", buffering=0) as file:
        tail = b""
        while block := file.read(BLOCK_BYTES):
            end = block.rfind(b"\n") + 1
            lines = pa.array([(tail + block[:end]).decode()], pa.large_string())
            words += len(tokenise(pa.record_batch([lines], ["line"])).column(0))
            tail = block[end:]
    return words, words


if __name__ == "__main__":
    print(*globals()[sys.argv[1]](sys.argv[2]))
