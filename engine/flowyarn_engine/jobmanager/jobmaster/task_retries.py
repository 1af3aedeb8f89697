"""The state machine that decides whether the failed tasks of a batch job run again.

| Failure | No restart strategy is configured | A restart strategy is configured |
|---|---|---|
| Preemption | Retry | Retry, without asking the strategy |
| Other loss | Retry, `LOSSES_MAX` times per task | The strategy decides |
| Exception | The job fails | The strategy decides |

YARN reports a preemption seconds after the TaskManager is lost. If the cause of a loss matters, the
decision therefore waits for the container's exit status.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from flowyarn.errors import ClusterUnreachableError, ShuffleReadError
from flowyarn_engine.jobmanager.jobmaster.job_failures import SAME_EXIT_MS
from flowyarn_engine.jobmanager.jobmaster.job_messages import FailureRecord
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import (
    Decision,
    Restart,
    RestartLimitReached,
    RestartStrategy,
    TaskFailed,
)
from flowyarn_engine.jobmanager.jobmaster.stage_scheduler import StageTask

#: The number of times that a lost task is repeated by default. A task that kills its own process,
#: for example by using too much memory, must not be repeated indefinitely.
LOSSES_MAX: Final = 3

#: The error classes of failures that the job's own code has probably not caused.
_LOSSES: Final = frozenset(
    {
        "TaskManagerLost",
        "SlotLost",
        "TaskCancelled",
        ShuffleReadError.__name__,
        ClusterUnreachableError.__name__,
    }
)


class Incident(Struct, eq=False):
    """A failure of the tasks in some slots of one TaskManager.

    Attributes:
        due_ms: The time of the retry, or the end of the wait for the container's exit status.
        is_decided: Whether the tasks will run again at `due_ms`.
    """

    record: FailureRecord
    tasks: tuple[StageTask, ...]
    due_ms: int = 0
    is_decided: bool = False

    @property
    def is_loss(self) -> bool:
        """Whether the cause is a lost process or unreachable storage, and not an exception."""
        return self.record.failure.error_class in _LOSSES and not self.record.failure.traceback


class TaskRetries:
    """Decides about the incidents of one run of a job.

    Args:
        strategy: The configured restart strategy, or None if there is none.
        has_containers: Whether YARN or Kubernetes reports why a TaskManager has ended.
    """

    def __init__(self, strategy: RestartStrategy | None, *, has_containers: bool) -> None:
        self._strategy = strategy
        self._has_containers = has_containers
        #: For each TaskManager whose container has ended, whether it was preempted.
        self._exits: dict[str, bool] = {}
        #: For each task, the TaskManagers on which it was lost.
        self._losses: dict[StageTask, list[str]] = {}
        self._pending: list[Incident] = []

    @property
    def deadline_ms(self) -> int | None:
        """The time of the next retry or decision, or None if nothing is pending."""
        return min((incident.due_ms for incident in self._pending), default=None)

    def add(self, incident: Incident) -> RestartLimitReached | None:
        """Record an incident, and return the reason if it fails the job at once."""
        for task in incident.tasks if incident.is_loss else ():
            self._losses.setdefault(task, []).append(incident.record.resource_id)
        incident.due_ms = incident.record.at_ms + SAME_EXIT_MS
        self._pending.append(incident)
        return self._try_to_decide(incident, incident.record.at_ms)

    def container_ended(self, resource_id: str, *, is_preempted: bool) -> None:
        """Record the exit of a TaskManager's container."""
        self._exits[resource_id] = is_preempted or self._exits.get(resource_id, False)

    def settle(self, at_ms: int) -> list[StageTask] | tuple[Incident, RestartLimitReached]:
        """Return the tasks to run again now, or the incident that fails the job and the reason."""
        for incident in self._pending:
            if not incident.is_decided and (limit := self._try_to_decide(incident, at_ms)):
                return incident, limit
        due = [incident for incident in self._pending if incident.due_ms <= at_ms]
        self._pending = [incident for incident in self._pending if incident not in due]
        return [task for incident in due for task in incident.tasks]

    def _try_to_decide(self, incident: Incident, at_ms: int) -> RestartLimitReached | None:
        decision = self._decision(incident, at_ms)
        if isinstance(decision, Restart):
            incident.is_decided, incident.due_ms = True, at_ms + decision.delay_ms
            return None
        return decision

    def _decision(self, incident: Incident, at_ms: int) -> Decision | None:
        """Return the decision, or None to wait for the container's exit status."""
        if incident.is_loss:
            is_preempted = self._exits.get(incident.record.resource_id)
            if is_preempted or (self._strategy is None and self._count(incident) <= LOSSES_MAX):
                return Restart(0)
            if self._has_containers and is_preempted is None and at_ms < incident.due_ms:
                return None
        if self._strategy is not None:
            return self._strategy.handle(TaskFailed(at_ms))
        if incident.is_loss:
            return RestartLimitReached(f"the task was lost {self._count(incident)} times")
        return RestartLimitReached("")

    def _count(self, incident: Incident) -> int:
        """Return the most losses of one of the incident's tasks, without preemptions."""
        return max(
            sum(not self._exits.get(resource_id) for resource_id in self._losses[task])
            for task in incident.tasks
        )
