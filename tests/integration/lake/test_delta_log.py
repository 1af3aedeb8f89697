"""Tests of incomplete or unreadable Delta logs, and of concurrent table creation."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake
from pyarrow import parquet
from races import all_at_once

from flowyarn.connectors.delta.committer import RETENTION
from flowyarn.connectors.delta.history import ScanOptions, Versions
from flowyarn.connectors.delta.log import commit_path, open_or_create, open_table
from flowyarn.connectors.delta.sink import DeltaSink
from flowyarn.connectors.lake.files import DataFile
from flowyarn.connectors.lake.source import IncrementalScanResult
from flowyarn.errors import ConfigurationError, InputError, OutputError
from flowyarn.io.resnapshot import Resnapshot
from flowyarn.table import DataTypes

pytestmark = pytest.mark.integration

DamageBefore = Callable[[str, Callable[[Path], None]], None]


def sink(path: str) -> DeltaSink:
    return DeltaSink(path, DataTypes.ROW([DataTypes.FIELD("id", DataTypes.BIGINT())]))


def scan(path: str) -> IncrementalScanResult:
    options = ScanOptions(version="2000-01-01", interval_ms=1)
    return Versions(path, ["id"], options, "id > 1").since(None)


def commit(path: str) -> None:
    file = Path(path, "sink", "rows.parquet")
    file.parent.mkdir()
    file.touch()
    sink(path).create_committer().commit([DataFile("sink", 1, str(file), 1)])


def clean_up(path: str) -> None:
    sink(path).clean_up("sink", [], lambda name: False)


def replace_contents(path: str) -> None:
    sink(path).replace_contents(Resnapshot(("sink",), 1), [])


def corrupt(log: Path) -> None:
    (log / f"{0:020}.json").write_text("{not JSON")


@pytest.fixture
def path(tmp_path: Path) -> str:
    write_deltalake(tmp_path, pa.table({"id": [1]}), configuration={RETENTION: "interval 1 day"})
    return str(tmp_path)


@pytest.fixture
def damage_before(path: str, monkeypatch: pytest.MonkeyPatch) -> DamageBefore:
    """Return a function that damages the log when a method of `DeltaTable` is called."""

    def patch(method: str, damage: Callable[[Path], None]) -> None:
        original = getattr(DeltaTable, method)

        def damage_and_call(*arguments: Any, **options: Any) -> Any:
            damage(Path(path, "_delta_log"))
            return original(*arguments, **options)

        monkeypatch.setattr(DeltaTable, method, damage_and_call)

    return patch


@pytest.mark.parametrize(
    "operation, method, error_class",
    [
        (scan, "history", InputError),
        (commit, "transaction_version", OutputError),
        (commit, "file_uris", OutputError),
        (clean_up, "transaction_version", OutputError),
        (replace_contents, "transaction_version", OutputError),
    ],
)
def test_error_names_the_table_if_its_log_becomes_unreadable(
    operation: Callable[[str], object],
    method: str,
    error_class: type[Exception],
    path: str,
    damage_before: DamageBefore,
) -> None:
    damage_before(method, corrupt)
    with pytest.raises(error_class) as error:
        operation(path)
    assert f"reading the Delta table {path} failed" in str(error.value)


def test_missing_log_is_not_mistaken_for_an_empty_history(
    path: str, damage_before: DamageBefore
) -> None:
    damage_before("history", shutil.rmtree)
    with pytest.raises(InputError, match="commit times of the Delta table .* are unknown"):
        scan(path)


def test_scan_reads_all_files_if_the_log_is_unreadable_for_pruning(
    path: str, damage_before: DamageBefore
) -> None:
    assert list(map(len, scan(path).commits)) == [0]
    damage_before("file_uris", corrupt)
    assert list(map(len, scan(path).commits)) == [1]


def test_commit_without_a_timestamp_has_the_modification_time_of_its_file(path: str) -> None:
    write_deltalake(path, pa.table({"id": [2]}), mode="append")
    for version in range(2):
        file = Path(commit_path(path, version))
        actions = [line for line in file.read_text().splitlines() if '"commitInfo"' not in line]
        file.write_text("\n".join(actions))
        os.utime(file, (0, 60 * (version + 1)))
    assert open_table(path, "1970-01-01 00:01:59").version() == 0
    assert open_table(path, "1970-01-01 00:02:00").version() == 1


@pytest.mark.parametrize("leftovers", [[], [f"{0:020}.json#1"], ["_commit_1.json.tmp"]])
def test_sink_creates_the_table_after_an_interrupted_creation(
    tmp_path: Path, leftovers: list[str]
) -> None:
    log = tmp_path / "_delta_log"
    log.mkdir()
    for name in leftovers:
        (log / name).write_text("{")
    assert sink(str(tmp_path)).table().version() == 0
    assert set(os.listdir(log)) == {f"{0:020}.json", *leftovers}


@pytest.mark.parametrize("lost", ["*0.json", "0*"], ids=["first-commit", "commits-and-checkpoint"])
def test_sink_does_not_create_a_table_in_a_damaged_log(path: str, lost: str) -> None:
    write_deltalake(path, pa.table({"id": [2]}), mode="append")
    if lost == "0*":
        DeltaTable(path).create_checkpoint()
    log = Path(path, "_delta_log")
    for file in log.glob(lost):
        file.unlink()
    remaining = set(os.listdir(log))
    with pytest.raises(InputError, match="opening the Delta table .* failed"):
        sink(path).table()
    assert set(os.listdir(log)) == remaining


def test_cleanup_retains_the_files_of_a_log_without_the_sinks_commits(tmp_path: Path) -> None:
    table = tmp_path / "link"
    (tmp_path / "table").mkdir()
    table.symlink_to("table")
    live = table / "sink" / "0-abc" / "3-0.parquet"
    live.parent.mkdir(parents=True)
    parquet.write_table(pa.table({"id": [1]}), live)
    # Another writer lists the file in a new log, as a repair of the table would.
    committer = sink(str(table)).create_committer()
    committer.commit([DataFile("repair", 1, str(live), live.stat().st_size)])
    committer.close()
    live.with_name("4-0.parquet").touch()
    clean_up(str(table))
    assert os.listdir(live.parent) == [live.name]


def test_concurrent_creators_all_open_the_first_table(tmp_path: Path) -> None:
    def create(path: str, column: str) -> tuple[int, str]:
        table = open_or_create(path, pa.schema([(column, pa.int64())]), [], {})
        return table.version(), table.metadata().id

    for number in range(30):
        path = str(tmp_path / str(number))
        tables = all_at_once(partial(create, path), ["a", "b", "c", "d"])
        assert set(tables) == {(0, DeltaTable(path).metadata().id)}


def test_error_has_the_cause_if_the_table_directory_cannot_be_created(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(InputError, match="creating the Delta table .* failed") as error:
        sink(str(tmp_path / "file" / "table")).table()
    assert "Not a directory" in str(error.value.detail)


def test_field_names_that_differ_only_in_case_are_rejected(tmp_path: Path) -> None:
    flat = DataTypes.ROW([DataTypes.FIELD(name, DataTypes.INT()) for name in ("id", "ID")])
    for row_type in (flat, DataTypes.ROW([DataTypes.FIELD("rows", DataTypes.ARRAY(flat))])):
        with pytest.raises(ConfigurationError, match="both of the fields 'id' and 'ID'"):
            DeltaSink(str(tmp_path), row_type).check_job({})
