"""Collection of a job's output records in the client program."""

from __future__ import annotations

import itertools
import uuid
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Self

from flowyarn.datastream.operator_specs import CollectSpec
from flowyarn.datastream.utils import ArgumentValueError
from flowyarn.errors import ClusterError

if TYPE_CHECKING:
    from flowyarn.common.job_client import JobClient
    from flowyarn.datastream.stream import DataStream


class CloseableIterator:
    """An iterator over the records of a running job, as they arrive.

    Closing the iterator cancels the job if it is still running. Iteration raises `JobFailedError`
    if the job fails.

    Args:
        records: The underlying iterator.
        client: The client of the job, or None if there is no job to cancel.
    """

    def __init__(self, records: Iterator[Any], client: JobClient | None = None) -> None:
        self._records = records
        self._client = client
        self._ended = False
        self._convert: Callable[[Any], Any] | None = None

    def converted(self, convert: Callable[[Any], Any]) -> Self:
        """Set a function that converts each record before it is returned.

        Args:
            convert: The conversion function. Replaces any previous function.

        Returns:
            This iterator.
        """
        self._convert = convert
        return self

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return self.next()

    def next(self) -> Any:
        """Return the next record, blocking until it is available.

        Raises:
            StopIteration: If the job has finished and all records have been read.
            JobFailedError: If the job fails.
        """
        try:
            record = next(self._records)
        except StopIteration:
            self._ended = True
            raise
        return record if self._convert is None else self._convert(record)

    def get_job_client(self) -> JobClient | None:
        """Return the job's client, for example to trigger a savepoint.

        The result is None if there is no job or the iterator is closed.
        """
        return self._client

    def close(self) -> None:
        """Close the iterator and cancel the job, unless all records have been read."""
        client, self._client = self._client, None
        close = getattr(self._records, "close", None)
        if close is not None:
            close()
        if client is not None and not self._ended:
            try:
                client.cancel().result()
            except ClusterError:
                # Cancellation fails if the job has already ended.
                if not client.get_job_status().result().is_terminal_state():
                    raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()


def execute_and_collect(
    stream: DataStream, job_name: str | None, limit: int | None
) -> CloseableIterator | list[Any]:
    """Execute the job and return an iterator over the stream, or a list of up to `limit`
    records.
    """
    if limit is not None and limit <= 0:
        raise ArgumentValueError(f"limit must be greater than 0, got {limit}")
    env = stream.get_execution_environment()
    sink = stream._sink("Collect", CollectSpec())
    # Choose the sink's operator ID here, because the client uses it to fetch the records.
    operator_id = uuid.uuid4().hex
    sink.set_uid_hash(operator_id).set_parallelism(1)
    client = env.execute_async(job_name or "DataStream Collect")
    records = CloseableIterator(client.collect(operator_id), client)
    if limit is None:
        return records
    with records:
        return list(itertools.islice(records, limit))
