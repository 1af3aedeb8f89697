"""Chaos run of a job that writes to lake tables alongside a concurrent writer."""

from __future__ import annotations

import logging
import re
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from random import Random
from threading import Event, Thread
from typing import Final

import pyarrow as pa
from deltalake import DeltaTable, write_deltalake
from pyiceberg.exceptions import CommitFailedException, ValidationException
from pyiceberg.table import Table
from pyiceberg.transforms import IdentityTransform
from sqlalchemy.exc import OperationalError
from standalone import StandaloneCluster

from flowyarn.connectors.iceberg.append import known_paths
from flowyarn.io import filesystems as fs
from tests.chaos.answers import difference
from tests.chaos.faults import Faults
from tests.chaos.lake_readers import iceberg_reader, read_delta
from tests.chaos.lake_tables import MERGED_EVERY, OTHERS, SCHEMA, delta, iceberg, merged
from tests.chaos.records import records
from tests.chaos.trial import Trial

_COLUMNS: Final = ("key", "number")
#: Range of the pause between the concurrent writer's operations, in seconds.
_PAUSE_S: Final = (0.1, 2.0)
#: Timeout in seconds for the concurrent writer's last change.
_RETRY_TIMEOUT_S: Final = 180
#: Table properties that make the sink constantly expire snapshots and delete their files.
_SHORT_HISTORY: Final = {
    "history.expire.max-snapshot-age-ms": "3000",
    "commit.manifest.min-count-to-merge": "5",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": "20",
}
#: Matches the names of files written by flowyarn's sinks.
_OURS: Final = re.compile(r"\d+-\d+\.parquet")


class OtherWriter:
    """A concurrent writer that appends, compacts, expires and deletes using other libraries.

    Args:
        directory: The run's directory.
        chance: The random generator that chooses the operations and their timing.
    """

    def __init__(self, directory: Path, chance: Random) -> None:
        self._iceberg = iceberg(directory).load()
        self._delta = delta(directory)
        self._chance = chance
        self._ended = Event()
        #: The numbers of this writer's rows in each table.
        self.numbers: dict[str, set[int]] = {"iceberg": set(), "delta": set()}

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Write in a background thread while the context is active."""
        errors: list[BaseException] = []

        def write() -> None:
            number = 0
            try:
                while not self._ended.wait(self._chance.uniform(*_PAUSE_S)):
                    number += 1
                    self._write(number)
            except BaseException as error:
                errors.append(error)

        thread = Thread(target=write, daemon=True)
        thread.start()
        try:
            yield
        finally:
            self._ended.set()
            thread.join(_RETRY_TIMEOUT_S)
        assert not thread.is_alive(), "the concurrent writer did not stop in time"
        if errors:
            raise errors[0]

    def _write(self, number: int) -> None:
        row = pa.table([[OTHERS], [number], [number % 2]], schema=SCHEMA)
        write_deltalake(self._delta, row, mode="append")
        self.numbers["delta"].add(number)
        if self._done(lambda table: table.append(row)):
            self.numbers["iceberg"].add(number)
        if self._chance.random() < 0.2:
            DeltaTable(self._delta).optimize.compact()
        if self._chance.random() < 0.05:
            self._done(_expire)
        if self._chance.random() < 0.2 and number in self.numbers["iceberg"]:
            predicate = f"key = {OTHERS} AND number = {number}"
            if self._done(lambda table: table.delete(predicate)):
                self.numbers["iceberg"].remove(number)

    def _done(self, change: Callable[[Table], object]) -> bool:
        """Apply a change to the Iceberg table and return whether it succeeded.

        The change fails if another writer commits first, locks the table or expires files that it
        reads.
        """
        try:
            change(self._iceberg.refresh())
        except (CommitFailedException, OperationalError, ValidationException, FileNotFoundError):
            return False
        return True


def _expire(table: Table) -> None:
    """Expire all eligible snapshots."""
    with suppress(ValueError):  # the sink expired one of the snapshots concurrently
        table.maintenance.expire_snapshots().older_than(datetime.now()).commit()


class LakeFaults(Faults):
    """A fault injector that leaves time for commits: a new slot needs 1 s to import pyiceberg."""

    pause_s = (0.5, 5.0)

    def _next_parallelism(self, which: float) -> int:
        return 1 + int(which * 3)


class LakeTrial(Trial):
    """A run that copies records to an Iceberg table and two Delta tables, one of them with
    MERGE.
    """

    parallelism = 2
    count = 24_000
    faults_s = (60.0, 120.0)
    intervals = ("300 ms", "1 s")

    def __init__(self, seed: int, **others: bool) -> None:
        super().__init__(seed, **others)
        self._job = "lake_job.py"

    def _faults(self, cluster: StandaloneCluster, spare: str) -> Faults:
        return LakeFaults(cluster, self._checkpoints, self._chance, self._say, spare)

    def _disturb(self, cluster: StandaloneCluster) -> list[str]:
        warnings.simplefilter("ignore", DeprecationWarning)
        logging.getLogger("pyiceberg").setLevel(logging.ERROR)  # commit conflicts are expected
        is_parted = self._chance.random() < 0.5
        loader = iceberg(self.directory)
        catalog = loader.catalog.load()
        catalog.create_namespace(loader.database)
        table = catalog.create_table(
            (loader.database, loader.table), SCHEMA, properties=_SHORT_HISTORY
        )
        if is_parted:
            with table.update_spec() as spec:
                spec.add_field("part", IdentityTransform(), "part")
        parts, often = ["part"] if is_parted else None, {"delta.checkpointInterval": "10"}
        for path in (delta(self.directory), merged(self.directory)):
            DeltaTable.create(path, SCHEMA, partition_by=parts, configuration=often)
        self._other = OtherWriter(self.directory, Random(self.seed))
        with self._other.writing():
            wrong = super()._disturb(cluster)
        return wrong or self._wrong_tables()

    def _problems(self, out: Path) -> list[str]:
        return []  # the concurrent writer is still running

    def _wrong_tables(self) -> list[str]:
        table = iceberg(self.directory).load()
        with iceberg_reader() as reader:
            contents = {
                "iceberg": reader.read(table.metadata_location, _COLUMNS),
                "delta": read_delta(delta(self.directory), _COLUMNS),
            }
        copies = [(record.key, record.number) for record in records(self.count)]
        problems = []
        for name, rows in contents.items():
            others = [(OTHERS, number) for number in self._other.numbers[name]]
            self._say(f"{name}: {len(rows)} rows, {len(others)} of them from the concurrent writer")
            problems += [f"{name}: {problem}" for problem in difference([*copies, *others], rows)]
        expected_merged = [(key, number) for key, number in copies if number % MERGED_EVERY == 0]
        rows = read_delta(merged(self.directory), _COLUMNS)
        problems += [f"merged: {problem}" for problem in difference(expected_merged, rows)]
        self._say(
            f"{table.last_sequence_number} snapshots created, {len(table.snapshots())} retained"
        )
        scans = [table.scan(snapshot_id=snapshot.snapshot_id) for snapshot in table.snapshots()]
        paths = {file.file.file_path for scan in scans for file in scan.plan_files()}
        problems += [f"removed too early: {path}" for path in paths if not fs.exists(path)]
        referenced = {path.removeprefix("file://") for path in known_paths(table)}
        files = Path(table.location().removeprefix("file://"), "data").rglob("*.parquet")
        ours = {str(file) for file in files if _OURS.fullmatch(file.name)}
        return problems + [f"left behind: {path}" for path in sorted(ours - referenced)]
