from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from flowyarn.common.completable_future import CompletableFuture
from flowyarn.common.job_status import JobStatus
from flowyarn.datastream.closeable_iterator import CloseableIterator
from flowyarn.errors import ClusterError, JobFailedError


class Job:
    """A fake job client whose cancellation always fails."""

    def __init__(self, status: JobStatus) -> None:
        self.status = status

    def cancel(self) -> CompletableFuture[None]:
        refused: CompletableFuture[None] = CompletableFuture()
        refused.complete_exceptionally(ClusterError("Job cancellation failed"))
        return refused

    def get_job_status(self) -> CompletableFuture[JobStatus]:
        return CompletableFuture.completed(self.status)


def failing() -> Iterator[Any]:
    yield 1
    raise JobFailedError("it failed")


def test_job_failure_is_raised_even_if_canceling_the_job_on_close_fails() -> None:
    client: Any = Job(JobStatus.FAILED)
    with pytest.raises(JobFailedError), CloseableIterator(failing(), client) as records:
        list(records)


def test_close_raises_if_running_job_cannot_be_canceled() -> None:
    client: Any = Job(JobStatus.RUNNING)
    with pytest.raises(ClusterError, match="cancellation failed"):
        CloseableIterator(failing(), client).close()
