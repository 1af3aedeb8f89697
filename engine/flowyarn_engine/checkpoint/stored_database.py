"""Read-only access to a RocksDB database in a native savepoint or an incremental checkpoint.

The snapshot may be untrusted. This module therefore returns rows without unpickling them, and
validates the file names that it creates on this machine.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

from flowyarn.errors import FlowyarnError, StateError
from flowyarn.io.filesystems import absolute, is_local, join, local_path
from flowyarn_engine.checkpoint.files import LocalFiles, copy_files, files_of
from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.pieces import pieces_of
from flowyarn_engine.checkpoint.sections import from_message
from flowyarn_engine.checkpoint.shared import name_of, shared_directory_of
from flowyarn_engine.state.backends import TIMERS
from flowyarn_engine.state.rocks.files import ALL_GROUPS, database_of
from flowyarn_engine.state.rocks.rows import key_range
from flowyarn_engine.state.rocks.store import KeyRange, Row, StoreView, ranges_in_files
from flowyarn_engine.state.snapshot import StateInfo

_MANIFEST_NAME: Final = re.compile(r"MANIFEST-\d+")
_FILE_NAME: Final = re.compile(r"[^/]+-\d+\.sst")


class StoredTable(NamedTuple):
    """A state table or a timer queue of a database. `number` prefixes its RocksDB keys."""

    number: int
    state: StateInfo
    keys: KeyRange


class StoredDatabase:
    """The database of one subtask. Only `opened` reads its SST files.

    Implements `state.snapshot.PieceFiles`.

    Args:
        directory: The directory of the savepoint or checkpoint.
        section: The section that lists the files.

    Raises:
        FlowyarnError: If the database's metadata cannot be read.
    """

    def __init__(self, directory: str, section: StateSection) -> None:
        self._directory = directory = absolute(directory)
        shared = shared_directory_of(directory)
        self._paths = {name_of(file): join(shared, file) for file in section.shared}
        self._paths |= {name_of(file): join(directory, file) for file in section.files}
        self._state = from_message(section, "").state
        with self._reporting_errors():
            [piece] = pieces_of(directory, [section])
            self.metadata = database_of(piece)
            manifests = self.metadata.manifest.keys() - {"CURRENT"}
            if not (
                self.metadata.manifest["CURRENT"].decode().strip() in manifests
                and all(map(_MANIFEST_NAME.fullmatch, manifests))
                and all(map(_FILE_NAME.fullmatch, (*section.shared, *section.files)))
            ):
                raise ValueError("a file name is invalid")

    @cached_property
    def tables(self) -> list[StoredTable]:
        """The tables and timer queues, except those that the manifest shows to be empty."""
        database = self.metadata
        with self._reporting_errors():
            tables = [
                StoredTable(number, state, key_range(number, ALL_GROUPS))
                for number, _, state in database.tables
            ]
            for number, name in database.timers:
                state = replace(self._state, name=name, content=TIMERS)
                tables.append(StoredTable(number, state, database.timer_range(number, ALL_GROUPS)))
            used = ranges_in_files(database.manifest, [table.keys for table in tables])
        return [table for table in tables if table.keys in used]

    @contextmanager
    def opened(self, tables: Collection[StoredTable]) -> Iterator[list[Iterator[Row]]]:
        """Fetch the files of these tables into a temporary directory, and yield each table's rows.

        Raises:
            FlowyarnError: If a file cannot be read or is corrupt, or the context's body fails.
        """
        ranges = sorted(table.keys for table in tables)
        with (
            self._reporting_errors(),
            closing(StoreView(self.metadata.manifest, self, ranges)) as view,
        ):
            rows = [_rows(view, table.keys) for table in tables]
            try:
                yield list(rows)
            finally:
                for iterator in rows:
                    iterator.close()  # RocksDB cannot close a database that has an open iterator

    @property
    def names(self) -> Collection[str]:
        """The file names without the prefix that they have in the snapshot."""
        return self._paths.keys()

    def fetch(self, paths: Mapping[str, str]) -> None:
        """Download files, or create symbolic links if the snapshot is on this machine."""
        sources = [(self._paths[name], path) for name, path in paths.items()]
        if not is_local(self._directory):
            copy_files(files_of(self._directory), LocalFiles(durable=False), sources)
            return
        # Unlike the hard links of `copy_files`, symbolic links can cross file systems.
        for source, path in sources:
            os.symlink(local_path(source), path)

    @contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        try:
            yield
        except FlowyarnError:
            raise
        # rocksdict raises a bare `Exception`, and corrupt metadata can cause any exception.
        except Exception as error:
            raise StateError(
                f"cannot read the RocksDB files of {self._directory}",
                detail=f"{type(error).__name__}: {error}",
                hint="if the snapshot is a copy, copy it again; if the disk is full, set TMPDIR",
            ) from error


def _rows(view: StoreView, keys: KeyRange) -> Generator[Row, None, None]:
    yield from view.rows(keys)
