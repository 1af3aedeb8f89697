"""What is to be done so that a cluster runs the jobs of a directory. Pure: it decides, no more."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence

from msgspec import Struct

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError
from flowyarn.tools.apply.manifest import STATELESS, SUSPENDED, JobSpec
from flowyarn.tools.apply.versions import Version


class DesiredJob(Struct, frozen=True):
    """A job as the directory has it."""

    spec: JobSpec
    version: Version


class ObservedJob(Struct, frozen=True):
    """A job that the cluster runs, or has run, for an entry of the directory.

    Attributes:
        kept: where its state is, of one that is over: the savepoint it was stopped with, or the
            last checkpoint; None: nothing is left of it.
        is_lost: Whether the job ended because its YARN application did.
    """

    name: str
    job_id: str
    version: Version
    status: JobStatus
    start_ms: int
    kept: str | None = None
    is_lost: bool = False


class Action(enum.Enum):
    """What `flow apply` does with a job."""

    KEEP = "keep"
    START = "start"
    UPGRADE = "upgrade"
    STOP = "stop"


class Change(Struct, frozen=True):
    """What is to be done with one job.

    Attributes:
        why: in words, for the table.
        job: the one that runs now, if any.
        begins_from: the savepoint or checkpoint that a job which starts begins from.
    """

    name: str
    action: Action
    why: str
    job: ObservedJob | None = None
    begins_from: str | None = None


def decide(
    wanted: Iterable[DesiredJob], found: Sequence[ObservedJob], *, prune: bool = False
) -> list[Change]:
    """The changes that make of what is found what is wanted: the directory's jobs first, in its
    order.

    Args:
        wanted: the directory's jobs.
        found: those of the cluster that were started for this directory, also ended ones.
        prune: jobs that are not in the directory any more are stopped.

    Raises:
        ClusterError: two jobs run for one entry.
    """
    changes = []
    names = set()
    for one in wanted:
        names.add(one.spec.name)
        jobs = [job for job in found if job.name == one.spec.name]
        changes.append(_change(one, _running(jobs), max(jobs, key=_start_ms, default=None)))
    for name in dict.fromkeys(job.name for job in found if job.name not in names):
        job = _running([one for one in found if one.name == name])
        if job is not None and prune:
            changes.append(Change(name, Action.STOP, "not in the directory any more", job))
        elif job is not None:
            why = "not in the directory any more; --prune stops it with a savepoint"
            changes.append(Change(name, Action.KEEP, why, job))
    return changes


def _start_ms(job: ObservedJob) -> int:
    return job.start_ms


def _running(jobs: Sequence[ObservedJob]) -> ObservedJob | None:
    running = [job for job in jobs if not job.status.is_terminal_state()]
    if len(running) > 1:
        raise ClusterError(
            f"{len(running)} jobs run for {running[0].name}",
            detail=", ".join(job.job_id for job in running),
            hint="stop those that are too many: flow stop ID",
        )
    return running[0] if running else None


def _change(wanted: DesiredJob, running: ObservedJob | None, last: ObservedJob | None) -> Change:
    """What becomes of one entry.

    Args:
        running: its job.
        last: the newest of all that it ever had.
    """
    spec = wanted.spec
    if spec.state == SUSPENDED:
        if running is None:
            return Change(spec.name, Action.KEEP, "suspended")
        return Change(spec.name, Action.STOP, "to be suspended", running)
    if running is not None:
        parts = wanted.version.changed_since(running.version)
        if not parts:
            return Change(spec.name, Action.KEEP, "unchanged", running)
        verb = "has" if len(parts) == 1 and parts[0] != "options" else "have"
        return Change(spec.name, Action.UPGRADE, f"{' and '.join(parts)} {verb} changed", running)
    if last is None:
        return Change(spec.name, Action.START, "new", begins_from=spec.initial_savepoint_path)
    if last.status is JobStatus.FINISHED and last.kept is None:
        if not wanted.version.changed_since(last.version):
            return Change(spec.name, Action.KEEP, "finished")
        return Change(spec.name, Action.START, "finished, and changed since then")
    kept = None if spec.upgrade_mode == STATELESS else last.kept
    was = "stopped" if last.status is JobStatus.FINISHED else last.status.value.lower()
    was = "lost with its application" if last.is_lost else was
    place = "it goes on" if kept else "it begins anew"
    return Change(spec.name, Action.START, f"was {was}; {place}", begins_from=kept)
