"""What jobs bring to their clients, and whether those have fetched it."""

from __future__ import annotations

from flowyarn_engine.jobmanager.results.collect_buffer import CollectBuffer, Fetched
from flowyarn_engine.rpc import control_pb2 as pb


class Results:
    """The collected records of all jobs that are known; times are whoever calls'."""

    def __init__(self) -> None:
        self._buffers: dict[str, dict[str, CollectBuffer]] = {}
        self._asked_ms: dict[str, float] = {}
        self._results_fetched: set[str] = set()

    def add(self, job_id: str, event: pb.OperatorEvent) -> None:
        """Keep a chunk of a collecting sink."""
        buffers = self._buffers.setdefault(job_id, {})
        buffers.setdefault(event.operator_id, CollectBuffer()).add(event)

    def fetch(
        self, job_id: str, operator_id: str, position: int, at_ms: float
    ) -> tuple[Fetched, bool] | None:
        """What a sink has brought from `position` on, and whether that is all so far.

        None where it has brought nothing yet.
        """
        self._asked_ms[job_id] = at_ms
        buffer = self._buffers.get(job_id, {}).get(operator_id)
        if buffer is None:
            return None
        fetched = buffer.fetch(position)
        return fetched, fetched.position == buffer.end

    def result_fetched(self, job_id: str, at_ms: float) -> None:
        """A client has been told how a job ended."""
        self._asked_ms[job_id] = at_ms
        self._results_fetched.add(job_id)

    def asked_ms(self, job_id: str) -> float:
        """When a client asked last for something of a job; 0 if never."""
        return self._asked_ms.get(job_id, 0.0)

    def all_fetched(self, job_id: str) -> bool:
        """Whether a client knows how a job ended, and has all that was collected."""
        buffers = self._buffers.get(job_id, {}).values()
        return job_id in self._results_fetched and all(one.fetched for one in buffers)

    def forget(self, job_id: str) -> None:
        """Nobody will ask for that job any more."""
        self._buffers.pop(job_id, None)
        self._asked_ms.pop(job_id, None)
        self._results_fetched.discard(job_id)
