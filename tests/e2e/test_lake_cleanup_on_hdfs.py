"""Tests that lake sinks leave no files or directories on a real HDFS."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from unittest import mock

import pytest
from hadoop import Hadoop
from lake_cleanup_cases import *  # noqa: F403

from flowyarn.hadoop import hdfs
from flowyarn.io import filesystems as fs

pytestmark = [
    pytest.mark.extended,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]


@pytest.fixture
def warehouse(hadoop: Hadoop, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setenv("HADOOP_CONF_DIR", str(hadoop.conf_dir))
    directory = f"{hadoop.default_fs}/tmp/{uuid.uuid4().hex}"
    yield directory
    hdfs.filesystem(directory).rm(directory, recursive=True)


def test_file_is_created_although_its_new_directory_is_removed(warehouse: str) -> None:
    path = fs.join(warehouse, "attempt", "file")
    with mock.patch.object(hdfs.filesystem(path), "makedirs"):
        fs.create(path).close()
    assert fs.exists(path)
