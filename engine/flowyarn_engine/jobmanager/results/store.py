"""Stores the collected records of jobs and tracks whether clients have fetched them."""

from __future__ import annotations

from flowyarn_engine.jobmanager.results.collect_buffer import CollectBuffer, Fetched
from flowyarn_engine.rpc import control_pb2 as pb


class Results:
    """The collected records of all known jobs. The caller supplies all timestamps."""

    def __init__(self) -> None:
        self._buffers: dict[str, dict[str, CollectBuffer]] = {}
        self._requested_ms: dict[str, float] = {}
        self._results_fetched: set[str] = set()

    def add(self, job_id: str, event: pb.OperatorEvent) -> None:
        """Buffer a chunk (a pickled list of records) from a job's collect sink."""
        buffers = self._buffers.setdefault(job_id, {})
        buffers.setdefault(event.operator_id, CollectBuffer()).add(event)

    def fetch(
        self, job_id: str, operator_id: str, position: int, at_ms: float
    ) -> tuple[Fetched, bool] | None:
        """Fetch a collect sink's chunks (pickled lists of records), starting at `position`.

        Returns:
            The response, and whether it includes the last chunk received so far. None if the sink
            has not sent any chunk yet.
        """
        self._requested_ms[job_id] = at_ms
        buffer = self._buffers.get(job_id, {}).get(operator_id)
        if buffer is None:
            return None
        fetched = buffer.fetch(position)
        return fetched, fetched.position == buffer.end

    def result_fetched(self, job_id: str, at_ms: float) -> None:
        """Record that a client has fetched a job's final result."""
        self._requested_ms[job_id] = at_ms
        self._results_fetched.add(job_id)

    def requested_ms(self, job_id: str) -> float:
        """Return the time of the latest client request for a job, or 0 if there was none."""
        return self._requested_ms.get(job_id, 0.0)

    def all_fetched(self, job_id: str) -> bool:
        """Return whether a client has fetched a job's final result and all collected records."""
        buffers = self._buffers.get(job_id, {}).values()
        return job_id in self._results_fetched and all(buffer.fetched for buffer in buffers)

    def discard(self, job_id: str) -> None:
        """Discard the results of a job that clients will no longer query."""
        self._buffers.pop(job_id, None)
        self._requested_ms.pop(job_id, None)
        self._results_fetched.discard(job_id)
