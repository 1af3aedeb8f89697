"""All file formats, on local disk and in an object store (moto, an S3 emulator)."""

from __future__ import annotations

from pathlib import Path

import fsspec
import pytest
from file_format_cases import *  # noqa: F403
from file_format_cases import CASES, check, write_compacted

from flowyarn.io import filesystems as fs

pytestmark = [pytest.mark.integration, pytest.mark.slow]


@pytest.fixture(params=["disk", "s3"])
def directory_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "disk":
        return str(tmp_path)
    return f"{request.getfixturevalue('bucket')}/{tmp_path.name}"


@pytest.fixture
def compacted_url(tmp_path: Path) -> str:
    return str(tmp_path)


@pytest.mark.extended
def test_object_store_files_are_compacted(bucket: str) -> None:
    write_compacted(CASES["parquet"], f"{bucket}/compacted")
    check(CASES["parquet"], f"{bucket}/compacted")


def test_object_store_writes_by_other_clients_are_visible(bucket: str) -> None:
    """The coordinator lists files that tasks write, so listings must not be cached."""
    directory = f"{bucket}/shared"
    other, inside = fsspec.core.url_to_fs(directory, skip_instance_cache=True)
    other.pipe(f"{inside}/a", b"1")
    assert fs.names(directory) == ["a"]
    other.pipe(f"{inside}/b", b"22")
    assert fs.exists(f"{directory}/b")
    assert fs.names(directory) == ["a", "b"]
    assert [info.size for info in fs.list_files(directory)] == [1, 2]
