import stat
from pathlib import Path

import pytest
from fsspec.implementations.local import LocalFileSystem

from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import (
    ApplicationDirectory,
    JobManagerAddress,
    JobResult,
    application_directories,
    base_url,
    read_failed_calls,
)

ADDRESS = JobManagerAddress(
    application_id="application_1_0001",
    attempt=2,
    epoch="abc",
    mode="session",
    rest="http://host:8081",
    rpc="host:6123",
)


def _directory(tmp_path: Path, application_id: str = "application_1_0001") -> ApplicationDirectory:
    return ApplicationDirectory(LocalFileSystem(), f"{tmp_path}/.flowyarn", application_id)


def test_base_url_is_under_the_user_home_unless_a_staging_directory_is_given() -> None:
    assert base_url("hdfs://h:9000/", "me") == "hdfs://h:9000/user/me/.flowyarn"
    assert base_url("hdfs://ns", "me", "/staging/") == "hdfs://ns/staging/.flowyarn"
    assert base_url("hdfs://ns", "me", "hdfs://other/x") == "hdfs://other/x/.flowyarn"


def test_jobmanager_address_round_trips_through_a_json_file(tmp_path: Path) -> None:
    directory = _directory(tmp_path)
    assert directory.read_address() is None
    directory.create()
    directory.write_address(ADDRESS)
    assert directory.read_address() == ADDRESS
    text = (tmp_path / ".flowyarn/application_1_0001/jobmanager.json").read_text()
    for name in ("application-id", "attempt", "epoch", "mode", "rest", "rpc", "proxy", "job-id"):
        assert f'"{name}"' in text


def test_directory_and_credentials_have_owner_only_permissions(tmp_path: Path) -> None:
    directory = _directory(tmp_path)
    directory.create()
    assert directory.read_credentials() is None
    directory.write_credentials("0123456789abcdef", b"a certificate")
    assert directory.read_credentials() == ("0123456789abcdef", b"a certificate")
    credentials = tmp_path / ".flowyarn/application_1_0001/credentials"
    for path in (credentials.parent, credentials):
        assert stat.S_IMODE(path.stat().st_mode) == 0o700
    assert [stat.S_IMODE(path.stat().st_mode) for path in credentials.iterdir()] == [0o600] * 2


def test_job_result_is_readable_after_the_application_directory_is_removed(tmp_path: Path) -> None:
    directory = _directory(tmp_path)
    directory.create()
    result = JobResult(
        job_id="0" * 32,
        application_id="application_1_0001",
        name="wc",
        status="FINISHED",
        result={"application-status": "SUCCEEDED"},
    )
    directory.write_result(result)
    directory.remove()
    directory.remove()
    assert directory.read_result("0" * 32) == result
    assert directory.read_result("1" * 32) is None


def test_recorded_udf_failures_are_readable_after_the_application_directory_is_removed(
    tmp_path: Path,
) -> None:
    directory = _directory(tmp_path)
    directory.create()
    base = f"{tmp_path}/.flowyarn"
    assert read_failed_calls(LocalFileSystem(), base, "ab") is None
    directory.write_failed_calls("ab" * 16, b"zip")
    directory.remove()
    assert read_failed_calls(LocalFileSystem(), base, "ab") == b"zip"
    assert read_failed_calls(LocalFileSystem(), base, "b") is None
    assert stat.S_IMODE((tmp_path / ".flowyarn" / "results").stat().st_mode) == 0o700


def test_application_directories_are_listed_as_sorted_application_ids(tmp_path: Path) -> None:
    base = f"{tmp_path}/.flowyarn"
    assert application_directories(LocalFileSystem(), base) == []
    for name in ("application_1_0002", "application_1_0001"):
        _directory(tmp_path, name).create()
    (tmp_path / ".flowyarn/results").mkdir()
    assert application_directories(LocalFileSystem(), base) == [
        "application_1_0001",
        "application_1_0002",
    ]


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"application-id": "a"}'])
def test_error_for_an_invalid_jobmanager_address_file_includes_the_application_id(
    tmp_path: Path, text: str
) -> None:
    directory = _directory(tmp_path)
    directory.create()
    directory.write(text.encode(), "jobmanager.json")
    with pytest.raises(ClusterError, match="application_1_0001"):
        directory.read_address()
