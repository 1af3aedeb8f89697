"""Readers of lake tables that are independent of flowyarn: Iceberg's Java library and deltalake.

Both return rows of `plain` values, so that the rows are comparable with those of a database.
"""

from __future__ import annotations

import datetime as dt
import json
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import IO, Any, Final

from deltalake import DeltaTable
from maven import jars
from requirements import java_command, require_java

_VERSION: Final = "1.8.1"
_PACKAGES: Final = (
    *[f"org.apache.iceberg:iceberg-{name}:{_VERSION}" for name in ("data", "parquet", "orc")],
    *[f"org.apache.hadoop:hadoop-client-{name}:3.4.2" for name in ("api", "runtime")],
)
_EPOCH: Final = dt.datetime(1970, 1, 1)
_MICROSECOND: Final = dt.timedelta(microseconds=1)

Rows = list[tuple[Any, ...]]


def plain(value: Any) -> Any:
    """Convert a value to a number, a string, a tuple or `None`, as IcebergRows.java does."""
    match value:
        case Decimal():
            return f"{value:f}"
        case bytes():
            return value.hex()
        case dt.datetime():
            epoch = _EPOCH.replace(tzinfo=dt.UTC) if value.tzinfo else _EPOCH
            return (value - epoch) // _MICROSECOND
        case dt.date():
            return (value - _EPOCH.date()).days
        case dt.time():
            return plain(dt.datetime.combine(_EPOCH, value))
        case dt.timedelta():
            return value // _MICROSECOND
        case list() | tuple():
            return tuple(map(plain, value))
    return value


class IcebergReader:
    """A JVM that reads Iceberg tables with iceberg-data."""

    def __init__(self, process: subprocess.Popen[str], log: IO[str]) -> None:
        self._process = process
        self._log = log

    def read(self, metadata_location: str, columns: Sequence[str]) -> Rows:
        """Return the current rows of a table, with its current schema."""
        return self._request(metadata_location, "current", columns)

    def read_snapshot(
        self, metadata_location: str, snapshot_id: int, columns: Sequence[str]
    ) -> Rows:
        """Return the rows of a snapshot, with the schema that the table had at that time.

        A schema change creates no snapshot, so even the latest snapshot can have old column names.
        """
        return self._request(metadata_location, str(snapshot_id), columns)

    def _request(self, metadata_location: str, snapshot: str, columns: Sequence[str]) -> Rows:
        assert self._process.stdin is not None and self._process.stdout is not None
        print(metadata_location, snapshot, *columns, sep="\t", file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline()
        assert answer.startswith("["), (
            f"cannot read snapshot {snapshot} of {metadata_location}: "
            f"{answer or Path(self._log.name).read_text()[-3000:]}"
        )
        return list(map(plain, json.loads(answer)))


def iceberg_jars() -> Path:
    """Return the directory of iceberg-data and its dependencies, which Maven downloads once."""
    require_java()
    return jars(f"iceberg-data-{_VERSION}", _PACKAGES)


def iceberg_command(program: Path) -> list[str]:
    """Return the command that runs a Java file with iceberg-data."""
    command = [java_command(), "-Xmx500m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
    return [*command, "-cp", str(iceberg_jars() / "*"), str(program)]


@contextmanager
def iceberg_reader() -> Iterator[IcebergReader]:
    """Run the Java reader."""
    command = iceberg_command(Path(__file__).with_name("IcebergRows.java"))
    pipe = subprocess.PIPE
    with (
        tempfile.NamedTemporaryFile("w") as log,
        subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log, encoding="utf-8") as process,
    ):
        try:
            yield IcebergReader(process, log)
        finally:
            process.kill()


def read_delta(path: str, columns: Sequence[str], version: int | None = None) -> Rows:
    """Return the rows of a Delta table, by default of its latest version."""
    rows = DeltaTable(path, version).to_pyarrow_table(columns=list(columns))
    return list(map(plain, zip(*[rows[name].to_pylist() for name in columns], strict=True)))
