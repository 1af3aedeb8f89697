from __future__ import annotations

import os
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.errors import ConfigurationError
from flowyarn_engine.taskmanager.settings import TaskManagerSettings


def test_empty_configuration_uses_defaults() -> None:
    settings = TaskManagerSettings.of(Configuration())
    # The managed memory depends on the machine.
    assert settings == TaskManagerSettings(managed_slot_bytes=settings.managed_slot_bytes)


def test_managed_memory_is_divided_among_the_slots() -> None:
    def mebibytes(options: dict[str, str], slots: int) -> int:
        prefixed = {f"taskmanager.memory.{key}": value for key, value in options.items()}
        return TaskManagerSettings.of(Configuration(prefixed), slots).managed_slot_bytes >> 20

    assert mebibytes({"managed.size": "600m"}, 3) == 200
    assert mebibytes({"process.size": "2512m"}, 2) == 400
    assert mebibytes({"process.size": "2512m", "managed.fraction": "0.25"}, 2) == 250
    assert mebibytes({"process.size": "256m"}, 1) == 32
    assert 32 <= mebibytes({}, 1) <= 768
    for options in ({"managed.fraction": "1"}, {"process.size": "1g", "managed.size": "1g"}):
        with pytest.raises(ConfigurationError, match="must be less than"):
            mebibytes(options, 1)


def test_settings_are_read_from_configuration() -> None:
    configuration = Configuration(
        {
            "task.cancellation.grace": "2 s",
            "taskmanager.registration.timeout": "1 min",
            "taskmanager.memory.process.size": "1 gb",
            "taskmanager.numberOfTaskSlots": "4",
            "io.tmp.dirs": "/data/a,/data/b",
        }
    )
    settings = TaskManagerSettings.of(configuration)
    assert settings.cancellation_grace_s == 2
    assert settings.registration_timeout_s == 60 and not settings.outlasts_partitions
    assert settings.memory_bytes == 1 << 30
    assert settings.tmp_dir == "/data/a"


def test_make_tmp_dir_creates_directory(tmp_path: Path) -> None:
    directory = tmp_path / "a" / "b"
    TaskManagerSettings(tmp_dir=str(directory)).make_tmp_dir()
    assert directory.is_dir()
    TaskManagerSettings(tmp_dir=None).make_tmp_dir()
    with pytest.raises(ConfigurationError, match="cannot write temporary files to /dev/null"):
        TaskManagerSettings(tmp_dir=f"{os.devnull}/x").make_tmp_dir()


def test_make_tmp_dir_rejects_world_writable_parent_without_sticky_bit(tmp_path: Path) -> None:
    old = os.umask(0)
    try:
        TaskManagerSettings(tmp_dir=str(tmp_path / "new")).make_tmp_dir()
        with pytest.raises(ConfigurationError, match="can replace files"):
            TaskManagerSettings(tmp_dir=str(tmp_path / "open" / "new")).make_tmp_dir()
    finally:
        os.umask(old)
    (tmp_path / "open").chmod(0o1777)
    TaskManagerSettings(tmp_dir=str(tmp_path / "open" / "new")).make_tmp_dir()
