"""Planning of the actions that make a cluster's jobs match a `jobs.yaml` manifest.

Planning has no side effects.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence

from msgspec import Struct

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError
from flowyarn.tools.apply.manifest import STATELESS, SUSPENDED, JobSpec
from flowyarn.tools.apply.versions import Version


class DesiredJob(Struct, frozen=True):
    """A job as declared in the `jobs.yaml` manifest, with the version that should run."""

    spec: JobSpec
    version: Version


class ObservedJob(Struct, frozen=True):
    """A running or terminated job that `flow apply` started from a `jobs.yaml` manifest.

    Attributes:
        state_path: For a terminated job, the savepoint or checkpoint to resume from. None if the
            job is running or left no state to resume from.
        is_lost: Whether the job ended because its YARN application ended.
    """

    name: str
    job_id: str
    version: Version
    status: JobStatus
    start_ms: int
    state_path: str | None = None
    is_lost: bool = False


class Action(enum.Enum):
    """The action that `flow apply` takes for a job."""

    KEEP = "keep"
    START = "start"
    UPGRADE = "upgrade"
    STOP = "stop"


class Change(Struct, frozen=True):
    """The planned change for one job.

    Attributes:
        reason: The explanation shown in the plan table.
        job: The currently running job, if any.
        restore_path: The savepoint or checkpoint to restore when starting the job.
    """

    name: str
    action: Action
    reason: str
    job: ObservedJob | None = None
    restore_path: str | None = None


def decide(
    desired: Iterable[DesiredJob], observed: Sequence[ObservedJob], *, prune: bool = False
) -> list[Change]:
    """Return the changes that make the cluster's jobs match the `jobs.yaml` manifest.

    The changes for the manifest's jobs are listed first, in manifest order.

    Args:
        desired: The jobs in the manifest.
        observed: The cluster's jobs that were started from this manifest, including terminated
            jobs.
        prune: Whether to stop jobs that are no longer in the manifest.

    Raises:
        ClusterError: If more than one job is running for the same name in the manifest.
    """
    changes = []
    names = set()
    for entry in desired:
        names.add(entry.spec.name)
        jobs = [job for job in observed if job.name == entry.spec.name]
        changes.append(_change(entry, _running(jobs), max(jobs, key=_start_ms, default=None)))
    for name in dict.fromkeys(job.name for job in observed if job.name not in names):
        job = _running([entry for entry in observed if entry.name == name])
        if job is not None and prune:
            changes.append(Change(name, Action.STOP, "not in the directory any more", job))
        elif job is not None:
            reason = "not in the directory any more; --prune stops it with a savepoint"
            changes.append(Change(name, Action.KEEP, reason, job))
    return changes


def _start_ms(job: ObservedJob) -> int:
    return job.start_ms


def _running(jobs: Sequence[ObservedJob]) -> ObservedJob | None:
    running = [job for job in jobs if not job.status.is_terminal_state()]
    if len(running) > 1:
        raise ClusterError(
            f"{len(running)} jobs are running for {running[0].name}",
            detail=", ".join(job.job_id for job in running),
            hint="stop the extra jobs with `flow stop ID`",
        )
    return running[0] if running else None


def _change(desired: DesiredJob, running: ObservedJob | None, last: ObservedJob | None) -> Change:
    """Decide whether to keep, start, upgrade or stop one job declared in `jobs.yaml`.

    Args:
        running: The job that is currently running under the declared name, if any.
        last: The job that was most recently started under the declared name, if any.
    """
    spec = desired.spec
    if spec.state == SUSPENDED:
        if running is None:
            return Change(spec.name, Action.KEEP, "suspended")
        return Change(spec.name, Action.STOP, "to be suspended", running)
    if running is not None:
        parts = desired.version.changed_since(running.version)
        if not parts:
            return Change(spec.name, Action.KEEP, "unchanged", running)
        verb = "has" if len(parts) == 1 and parts[0] != "options" else "have"
        return Change(spec.name, Action.UPGRADE, f"{' and '.join(parts)} {verb} changed", running)
    if last is None:
        return Change(spec.name, Action.START, "new", restore_path=spec.initial_savepoint_path)
    if last.status is JobStatus.FINISHED and last.state_path is None:
        if not desired.version.changed_since(last.version):
            return Change(spec.name, Action.KEEP, "finished")
        return Change(spec.name, Action.START, "finished, and changed since then")
    restore_path = None if spec.upgrade_mode == STATELESS else last.state_path
    last_status = "stopped" if last.status is JobStatus.FINISHED else last.status.value.lower()
    last_status = "lost with its application" if last.is_lost else last_status
    next_action = "resuming" if restore_path else "starting without state"
    return Change(
        spec.name, Action.START, f"was {last_status}; {next_action}", restore_path=restore_path
    )
