"""A Hive Metastore for tests, and helpers that create its tables with pyarrow."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import cached_property
from itertools import count
from pathlib import Path
from typing import Any

import pyarrow as pa
from pyarrow import orc, parquet
from services import Service, service_directory

from flowyarn.connectors.hive.storage import CLASSES
from flowyarn.hadoop.metastore import creation
from flowyarn.hadoop.metastore.client import Metastore, MetastoreSettings
from flowyarn.hadoop.metastore.types import Column, Database, Partition, SerDe, Storage, Table

#: The null marker and field delimiter of Hive text files.
NULL, SEPARATOR = "\\N", "\x01"


class MetastoreServer(Service):
    """A Hive Metastore server and its client."""

    @property
    def conf_dir(self) -> str:
        """The directory of `hive-site.xml`."""
        return str(self.directory / "data" / "conf")

    @property
    def realm(self) -> Path:
        """The directory of the KDC that `--kerberos` starts: see scripts/services.d/kerberos.sh."""
        return self.directory.parent / "kerberos" / "data"

    @cached_property
    def client(self) -> Metastore:
        return Metastore(MetastoreSettings.of(self.conf_dir))

    @cached_property
    def _numbers(self) -> Iterator[int]:
        return count(1)

    def new_database(self, directory: Path) -> str:
        """Create an empty database that stores its tables in `directory`, and return its name."""
        name = f"d{next(self._numbers)}"
        creation.create_database(self.client, Database(name, "", f"file://{directory}", {}))
        return name


@contextmanager
def running_metastore(has_kerberos: bool, **settings: str) -> Iterator[MetastoreServer]:
    """Run a dedicated Metastore for a test, optionally with a KDC.

    Args:
        settings: See scripts/services.d/hive-metastore.sh.
    """
    with service_directory() as directory, ExitStack() as stops:
        if has_kerberos:  # on a port that is known to be free
            kdc = Service("kerberos", directory)
            kdc.start()
            stops.callback(kdc.stop)
        server = MetastoreServer("hive-metastore", directory)
        server.start(*(["--kerberos"] if has_kerberos else []), **settings)
        stops.callback(server.stop)
        yield server


def storage(form: str, location: str, columns: Sequence[tuple[str, str]], **serde: str) -> Storage:
    """Return a storage descriptor for the format "parquet", "orc" or "text"."""
    reads, writes, rows = CLASSES[form]
    parameters = {"serialization.format": "1", **serde}
    return Storage(
        [Column(name, type_name, "") for name, type_name in columns],
        location,
        reads,
        writes,
        False,
        -1,
        SerDe("", rows, parameters),
        [],
        [],
        {},
    )


def register(
    client: Metastore,
    database: str,
    name: str,
    files: Storage,
    keys: Sequence[tuple[str, str]] = (),
    parameters: Mapping[str, str] | None = None,
    table_type: str = "EXTERNAL_TABLE",
) -> None:
    """Register a table in the Metastore."""
    now = int(time.time())
    creation.create_table(
        client,
        Table(
            name,
            database,
            "tester",
            now,
            now,
            0,
            files,
            [Column(key, column_type, "") for key, column_type in keys],
            {
                **({"EXTERNAL": "TRUE"} if table_type == "EXTERNAL_TABLE" else {}),
                **(parameters or {}),
            },
            table_type,
        ),
    )


def add_partition(
    client: Metastore, database: str, name: str, values: Sequence[str], files: Storage
) -> None:
    """Register a partition in the Metastore."""
    now = int(time.time())
    partition = Partition(list(values), database, name, now, now, files, {})
    client.add_partitions(database, name, [partition])


def write(form: str, path: Path, rows: pa.Table) -> None:
    """Write a data file in the format that Hive expects."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if form == "parquet":
        parquet.write_table(rows, path)
    elif form == "orc":
        orc.write_table(rows, path)
    else:
        lines = [
            SEPARATOR.join([_text(value) for value in row.values()]) for row in rows.to_pylist()
        ]
        path.write_text("".join([f"{line}\n" for line in lines]))


def _text(value: Any) -> str:
    if value is None:
        return NULL
    return str(value).lower() if isinstance(value, bool) else str(value)
