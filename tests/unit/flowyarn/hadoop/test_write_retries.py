"""Which failed writes start over, and which files they may delete."""

from __future__ import annotations

import io
import time
from typing import BinaryIO

import pytest
from hdfs_native.error import DataTransferError

from flowyarn.errors import ClusterUnreachableError
from flowyarn.hadoop import hdfs

BROKEN = hdfs.translated(DataTransferError("data transfer error: closed"), "hdfs:///a")
REFUSED = hdfs.translated(OSError("Connection refused (os error 111)"), "hdfs:///a")


class Attempts:
    """Records the steps of a write whose attempts fail with the given errors."""

    def __init__(self, *errors: Exception) -> None:
        self.steps: list[str] = []
        self.files: list[BinaryIO] = []
        self._errors = list(errors)

    def create(self) -> BinaryIO:
        self.steps.append("create")
        self.files.append(io.BytesIO())
        return self.files[-1]

    def fill(self, file: BinaryIO) -> None:
        if self._errors:
            raise self._errors.pop(0)

    def run(self) -> None:
        hdfs.write_with_retries(self.create, self.fill, lambda: self.steps.append("remove"))


def test_failure_of_a_data_node_replaces_the_file() -> None:
    attempts = Attempts(BROKEN, REFUSED)
    attempts.run()
    assert attempts.steps == ["create", "remove", "create", "remove", "create"]
    assert all(file.closed for file in attempts.files)


def test_attempts_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hdfs, "_WRITE_PAUSE_STEP_S", 0)
    with pytest.raises(hdfs.DataNodeError):
        Attempts(*[BROKEN] * 100).run()


@pytest.mark.parametrize(("error", "timeout_s"), [(hdfs.HdfsQuotaError("full"), 60), (REFUSED, 0)])
def test_other_errors_and_slow_failures_are_not_retried(
    error: Exception, timeout_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(hdfs.DATA_NODE_TIMEOUT_VARIABLE, str(timeout_s))
    attempts = Attempts(error)
    with pytest.raises(type(error)):
        attempts.run()
    assert attempts.steps == ["create"]
    assert attempts.files[0].closed


def test_wait_for_other_transfers_does_not_use_up_the_retries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Queued(Attempts):
        def create(self) -> BinaryIO:
            monkeypatch.setattr(time, "monotonic", lambda: 3600.0 * len(self.files))
            return super().create()

    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    attempts = Queued(REFUSED)
    attempts.run()
    assert attempts.steps == ["create", "remove", "create"]


def test_file_that_could_not_be_created_is_not_removed() -> None:
    def create() -> BinaryIO:
        raise REFUSED

    with pytest.raises(ClusterUnreachableError):
        hdfs.write_with_retries(create, print, lambda: pytest.fail("it can be another's file"))
