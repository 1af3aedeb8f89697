"""Helpers to read the output of chaos jobs and compare it with the expected results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from pathlib import Path
from typing import Final

import pyarrow.parquet as pq

#: Maximum number of examples shown per problem.
EXAMPLES: Final = 5


class Outputs:
    """The rows that a job wrote, indexed by file or directory name."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def __getitem__(self, name: str) -> list[tuple[int, ...]]:
        place = self._directory / name
        files = [place] if place.is_file() else sorted(place.glob("[!._]*"))
        return [row for file in files for row in _rows(file)]


def _rows(file: Path) -> Iterator[tuple[int, ...]]:
    if file.read_bytes()[:4] == b"PAR1":
        yield from (tuple(row.values()) for row in pq.ParquetFile(file).read().to_pylist())
    else:
        yield from (tuple(map(int, line.split())) for line in file.read_text().splitlines())


def difference(expected: Iterable[Hashable], actual: Iterable[Hashable]) -> Iterator[str]:
    """Yield descriptions of missing and unexpected rows, with examples."""
    expected_rows, actual_rows = Counter(expected), Counter(actual)
    for label, rows in (
        ("missing", expected_rows - actual_rows),
        ("unexpected", actual_rows - expected_rows),
    ):
        if rows:
            examples = ", ".join(map(str, sorted(rows)[:EXAMPLES]))
            yield (
                f"{rows.total()} {label} ({expected_rows.total()} expected in total), for example "
                f"{examples}"
            )
