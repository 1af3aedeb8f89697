"""Attribution of a job's failures to hosts, and release of its slots on excluded hosts.

host_exclusions.py decides which hosts are excluded. A job releases its slots on such a host only
at a restart, and only if their replacements are free at that moment. On YARN and Kubernetes, the
replacements are requested in the background (`AvoidHosts`) while the job keeps restarting. Only the
last restart that the restart strategy allows waits for pending replacements.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, Protocol

from msgspec import Struct

from flowyarn.system.text import shortened
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import (
    EXCLUSION_TIMER,
    Exclusion,
    ExclusionDue,
    ExclusionSettings,
    HostExclusions,
    HostsFailed,
    HostsNeeded,
)
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import JobCheckpoints
from flowyarn_engine.jobmanager.jobmaster.job_failures import raised_at
from flowyarn_engine.jobmanager.jobmaster.job_messages import AvoidHosts, FailureRecord, JobCommand
from flowyarn_engine.jobmanager.jobmaster.job_slots import JobSlots
from flowyarn_engine.jobmanager.jobmaster.scheduler import SlotKey, required_slots, slot_of
from flowyarn_engine.rpc.commands import StopTimer

#: A job's last restart waits at most LAST_RESTART_WAIT_MS for TaskManagers on other hosts, and
#: checks for them every LAST_RESTART_POLL_MS. A node may have to download the environment first.
LAST_RESTART_WAIT_MS: Final = 120_000
LAST_RESTART_POLL_MS: Final = 250
#: The length to which the failure's message is shortened in the reason for an exclusion.
MESSAGE_CHARS_MAX: Final = 200


class ClusterHosts(Protocol):
    """Read-only queries about the hosts and slots of a job's cluster."""

    @property
    def detection_ms(self) -> int:
        """The time that the cluster can take to notice a partition."""
        ...

    def count(self, hosts: Collection[str]) -> int | None:
        """Return the number of hosts, including `hosts`, or None if it is unknown."""
        ...

    def free_slots(self, job_id: str, avoided: Collection[str]) -> int:
        """Return the number of further slots outside `avoided` that are free for a job."""
        ...

    def expects_slots(self, avoided: Collection[str], at_ms: int) -> bool:
        """Return whether a new TaskManager outside `avoided` can be expected soon."""
        ...


class HostPolicy(Struct, frozen=True):
    """The exclusion settings of a job, and its view of the cluster."""

    settings: ExclusionSettings
    cluster: ClusterHosts


class JobHosts:
    """Connects the host exclusions of one job with its failures and its slots."""

    def __init__(
        self,
        executions: ExecutionGraph,
        slots: JobSlots,
        checkpoints: JobCheckpoints | None,
        policy: HostPolicy | None,
    ) -> None:
        self._job_id = executions.graph.job_id
        self._executions = executions
        self._slots = slots
        self._checkpoints = checkpoints
        self._cluster = policy.cluster if policy else None
        #: The time that failing checkpoints can take to fail the job.
        self._checkpoint_ms = 0
        if checkpoints is not None:
            schedule = checkpoints.settings.schedule
            period_ms = schedule.interval_ms + schedule.min_pause_ms + schedule.timeout_ms
            self._checkpoint_ms = period_ms * (schedule.tolerable_failures + 1)
        self._exclusions = HostExclusions(
            self._job_id, policy.settings if policy else ExclusionSettings()
        )
        self._announced = AvoidHosts(self._job_id)
        #: The delay of the pending restart, whether its cause has been counted, and the time until
        #: which it may wait for other hosts.
        self._delay_ms = 0
        self._is_counted = True
        self._waits_until_ms = 0

    @property
    def exclusions(self) -> tuple[Exclusion, ...]:
        """The current exclusions, oldest first."""
        return tuple(self._exclusions.excluded.values())

    def culprit(self, attempt_ids: Iterable[str]) -> ExecutionVertex | None:
        """Return one of the subtasks that failed a checkpoint, if they all run on one host."""
        subtasks = [*filter(None, map(self._executions.current, attempt_ids))]
        return subtasks[0] if len({subtask.current.host for subtask in subtasks}) == 1 else None

    def restart_began(self, delay_ms: int, at_ms: int, *, is_last: bool) -> None:
        """Record a restart after a failure. `is_last` means that the next failure ends the job."""
        self._delay_ms, self._is_counted = delay_ms, False
        self._waits_until_ms = at_ms + delay_ms + LAST_RESTART_WAIT_MS if is_last else 0

    def tasks_ended(self, root: FailureRecord, at_ms: int) -> list[JobCommand]:
        """Count the root cause of a restart once against the hosts on which it occurred.

        Call this only after the restarting tasks have ended. Until then, a broken connection may
        turn out to be the consequence of a failure at its other end.
        """
        if self._is_counted or self._cluster is None:
            return []
        self._is_counted = True
        hosts = self._suspects(root)
        if not hosts:
            return []
        reason = root.failure
        is_checkpoint = reason.error_class == "CheckpointError"
        summary = reason.message.partition("\n")[0]
        failed = HostsFailed(
            hosts,
            cause=f"{reason.error_class} {raised_at(reason)}",
            message=shortened(f"{reason.error_class}: {summary}", MESSAGE_CHARS_MAX),
            at_ms=at_ms,
            delay_ms=self._delay_ms,
            detection_ms=self._cluster.detection_ms + (self._checkpoint_ms if is_checkpoint else 0),
            cluster_hosts=self._cluster.count({*hosts, *self._exclusions.excluded}),
            progress=self._checkpoints.history.completed if self._checkpoints else 0,
        )
        commands: list[JobCommand] = [*self._exclusions.handle(failed)]
        if needed := self._last_resort(hosts, at_ms):
            commands += self._exclusions.handle(HostsNeeded(needed, at_ms))
        return commands + self._announce(at_ms)

    def timer_fired(self, event: ExclusionDue) -> list[JobCommand]:
        """End the expired exclusions and the expired requests for replacements."""
        return [*self._exclusions.handle(event), *self._announce(event.at_ms)]

    def delays_restart(self, region: Iterable[ExecutionVertex] | None, at_ms: int) -> bool:
        """Return whether the job's last restart must wait for TaskManagers on other hosts."""
        excluded = self._exclusions.excluded
        if not excluded or at_ms >= self._waits_until_ms:
            return False
        assert self._cluster is not None
        by_host, missing = self._slots.by_host(self._keys(region))
        needed = missing + sum(len(by_host.get(host, ())) for host in excluded)
        is_short = needed > self._cluster.free_slots(self._job_id, excluded)
        return is_short and self._cluster.expects_slots(excluded, at_ms)

    def leave(self, region: Iterable[ExecutionVertex] | None, at_ms: int) -> list[JobCommand]:
        """Release the restarting slots on excluded hosts for which replacements are free.

        The slots of a host move together, because one remaining slot would fail the job again.
        """
        self._waits_until_ms = 0
        excluded = self._exclusions.excluded
        if not excluded:
            return []
        assert self._cluster is not None
        by_host, missing = self._slots.by_host(self._keys(region))
        free = self._cluster.free_slots(self._job_id, excluded) - missing
        commands = self._announce(at_ms)
        for host in reversed(excluded):
            keys = by_host.get(host, [])
            if len(keys) <= free:
                free -= len(keys)
                commands += self._slots.abandon(keys)
        return commands

    def end(self) -> list[JobCommand]:
        """Withdraw the exclusions of a job that has ended."""
        if not self._exclusions.excluded:
            return []
        self._exclusions.excluded.clear()
        return [StopTimer((EXCLUSION_TIMER, self._job_id)), *self._announce(0)]

    def _keys(self, region: Iterable[ExecutionVertex] | None) -> Collection[SlotKey]:
        if region is None:
            return required_slots(self._executions.graph)
        return sorted({slot_of(subtask) for subtask in region})

    def _suspects(self, root: FailureRecord) -> tuple[str, ...]:
        """Return the hosts that a failure counts against, the easiest to leave first."""
        if root.attempt is None or not root.host:
            return ()  # the failure did not occur in a slot
        if root.failure.error_class == "TaskManagerLost" and "preempted" in root.failure.message:
            return ()  # the scheduler's decision does not indicate a faulty host
        if not root.failure.peer:
            return (root.host,)
        attempts = (subtask.current for subtask in self._executions.subtasks())
        peer = next((a.host for a in attempts if a.resource_id == root.failure.peer), "")
        if peer in ("", root.host):
            return (peer,) if peer else ()
        by_host, _ = self._slots.by_host(self._keys(None))

        def effort(host: str) -> tuple[bool, int]:
            assert self._cluster is not None
            slots = len(by_host.get(host, ()))
            avoided = {host, *self._exclusions.excluded}
            return slots > self._cluster.free_slots(self._job_id, avoided), slots

        return tuple(sorted((peer, root.host), key=effort))

    def _last_resort(self, suspects: Iterable[str], at_ms: int) -> tuple[str, ...]:
        """Return the excluded hosts that the job needs in order to leave one that keeps failing."""
        assert self._cluster is not None
        failing = next(filter(self._exclusions.keeps_failing, suspects), None)
        avoided = set(self._exclusions.excluded)
        if failing is None or self._cluster.expects_slots(avoided, at_ms):
            return ()
        by_host, missing = self._slots.by_host(self._keys(None))
        slots = missing + len(by_host.get(failing, ()))
        unused = [host for host in self._exclusions.excluded if host not in {failing, *by_host}]
        for count in range(len(unused) + 1):
            if slots <= self._cluster.free_slots(self._job_id, avoided - {*unused[:count]}):
                return tuple(unused[:count])
        return ()

    def _announce(self, at_ms: int) -> list[JobCommand]:
        exclusions = self.exclusions
        needs_spares = any(exclusion.spare_until_ms > at_ms for exclusion in exclusions)
        avoid = AvoidHosts(
            self._job_id,
            frozenset(exclusion.host for exclusion in exclusions),
            len(self._keys(None)) if needs_spares else 0,
        )
        previous, self._announced = self._announced, avoid
        return [] if avoid == previous else [avoid]
