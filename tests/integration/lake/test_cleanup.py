"""Tests that lake sinks leave no files or directories on a local file system."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from lake_cleanup_cases import *  # noqa: F403

from flowyarn.io import filesystems as fs

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
    pytest.mark.slow,
]


@pytest.fixture
def warehouse(tmp_path: Path) -> str:
    return str(tmp_path / "warehouse")


def test_file_is_created_although_its_new_directory_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_directories = os.makedirs

    def lose_directory(path: str, exist_ok: bool) -> None:
        monkeypatch.setattr(os, "makedirs", make_directories)

    monkeypatch.setattr(os, "makedirs", lose_directory)
    fs.create(str(tmp_path / "attempt" / "file")).close()
    assert (tmp_path / "attempt" / "file").exists()
