"""Maintains the job records (`flowyarn.hadoop.job_records`) of a JobManager on YARN."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.hadoop.job_records import (
    RESUMABLE,
    JobRecord,
    JobRecords,
    LostJob,
    choose_state,
    entry_of,
    latest_state,
    lost_jobs,
)
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.store import CheckpointStore, NotLeaderError
from flowyarn_engine.graph.job_file import APPLIED, is_recorded
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster

logger = logging.getLogger(__name__)

#: A leader epoch that is higher than that of every JobManager.
_FENCING_EPOCH: Final = 1 << 62


class Ending(Struct, frozen=True):
    """The outcome of a terminated job.

    Attributes:
        has_checkpointed: Whether the job has ever completed a checkpoint of its own.
        state: The path of the savepoint or checkpoint that remains after the job, or "".
    """

    name: str
    job_id: str
    status: JobStatus
    has_checkpointed: bool = False
    state: str = ""


def ending_of(master: JobMaster, retained: bool) -> Ending | None:
    """Return a terminated job's outcome, or None if it has no record or is lost with its cluster.

    Args:
        master: The job's master.
        retained: Whether the job's last checkpoint is retained.
    """
    graph, checkpoints, cause = master.graph, master.checkpoints, master.failures.root
    has_lost_client = cause is not None and cause.failure.error_class == "ClientLost"
    if not is_recorded(graph) or (master.status is JobStatus.SUSPENDED and not has_lost_client):
        return None
    if checkpoints is None:
        return Ending(graph.name, graph.job_id, master.status)
    history = checkpoints.history
    savepoint = history.last_savepoint and history.last_savepoint.savepoint
    # A recovered job that ends before it has opened its storage may have checkpoints too.
    is_periodic = checkpoints.settings.schedule.interval_ms > 0
    is_unknown = is_periodic and master.recovered is not None and not checkpoints.was_opened
    has_checkpointed = bool(history.completed or checkpoints.restored_id or is_unknown)
    if master.status is JobStatus.FINISHED:
        state = savepoint.directory if savepoint and savepoint.stop else ""
    elif not has_checkpointed:
        state = graph.savepoint_path
    elif retained:
        state = checkpoints.settings.directory
    else:
        state = savepoint.directory if savepoint else ""
    return Ending(graph.name, graph.job_id, master.status, has_checkpointed, state)


class JobRegistry:
    """Writes the records of an application's jobs. All methods block.

    Args:
        records: The user's job records.
        application_id: This application.
        has_ended: Returns whether another application has ended, or None if YARN does not answer.
        configuration: The cluster's options.
    """

    def __init__(
        self,
        records: JobRecords,
        application_id: str,
        has_ended: Callable[[str], bool | None],
        configuration: Configuration,
    ) -> None:
        self._records = records
        self._application_id = application_id
        self._has_ended = has_ended
        self._configuration = configuration

    def admit(self, graph: JobGraph, checkpoints: str, now_ms: int) -> None:
        """Write the record of a new job. If it resumes a lost job, set its savepoint path.

        Args:
            graph: The job.
            checkpoints: Its checkpoint directory, or "".
            now_ms: The time.

        Raises:
            StateError: If the job would start from scratch although a job of its name was lost.
        """
        if not is_recorded(graph):
            return
        applied = graph.configuration.get(APPLIED, "")
        entry = entry_of(applied)
        records = self._records.read(name=graph.name, entry=entry)
        # Entries of different manifests may have the same job name.
        records = [record for record in records if not entry or record.entry in ("", entry)]
        job_options = Configuration({**self._configuration.to_dict(), **graph.configuration})
        policy = job_options.get(options.LOST_JOB)
        lost = lost_jobs(records, self._may_have_ended, policy)
        if not graph.savepoint_path:
            # `flow apply` has already decided on the entry's own jobs, and may want a fresh start.
            undecided = [job for job in lost if not (entry and job.record.entry)]
            graph.savepoint_path = choose_state(undecided, policy)
        resumed = [job for job in lost if _is_resumed(job, graph.savepoint_path)]
        for record in (job.record for job in resumed):
            logger.info("Resuming job %s from %s", record.job_id, graph.savepoint_path)
            if self._has_ended(record.application_id):
                _fence(record)
        # If the savepoint matches none of several lost jobs, none of them is replaced.
        is_ambiguous = bool(graph.savepoint_path) and len(lost) > 1
        replaced = [job.record for job in (resumed if is_ambiguous else lost)]
        replaces = {job_id for old in replaced for job_id in (old.job_id, *old.replaces)}
        self._records.write(
            JobRecord(
                name=graph.name,
                job_id=graph.job_id,
                application_id=self._application_id,
                started_ms=now_ms,
                checkpoints=checkpoints,
                applied=applied,
                restored_from=graph.savepoint_path,
                replaces=tuple(sorted(replaces)),
            )
        )
        obsolete = {old.job_id for old in records if old.entry == entry and self._is_obsolete(old)}
        # Replaced records are needed until a resumed job has a checkpoint of its own. The record of
        # a manifest entry is retained, so it supersedes them however the job ends.
        is_settled = applied or not graph.savepoint_path
        self._records.remove(obsolete | replaces if is_settled else obsolete - replaces)

    def ended(self, ending: Ending) -> None:
        """Update or delete the record of a job that has ended."""
        status = ending.status.name
        for record in self._records.read(name=ending.name):
            if record.job_id != ending.job_id:
                continue
            if ending.has_checkpointed or ending.status is JobStatus.FINISHED:
                self._records.remove(record.replaces)
            if record.applied or (status in RESUMABLE and ending.has_checkpointed and ending.state):
                self._records.write(replace(record, status=status, final_state=ending.state))
            else:
                self._records.remove([record.job_id])

    def _may_have_ended(self, application_id: str) -> bool:
        """Return whether another application has ended. Assume so if YARN does not respond.

        Rejecting a job is safer than starting it without state.
        """
        is_other = application_id != self._application_id
        return is_other and self._has_ended(application_id) is not False

    def _is_obsolete(self, record: JobRecord) -> bool:
        """Return whether a record belongs to a job that has ended or was lost without state."""
        if record.status:
            return True
        is_gone = record.application_id != self._application_id
        return is_gone and bool(self._has_ended(record.application_id)) and not latest_state(record)


def _is_resumed(job: LostJob, path: str) -> bool:
    return path == job.state or f"{path}/".startswith(f"{job.record.checkpoints}/")


def _fence(record: JobRecord) -> None:
    """Prevent a lost job's JobManager, which may survive a network partition, from publishing."""
    try:
        directory = record.checkpoints
        CheckpointStore(files_of(directory), directory, _FENCING_EPOCH).take_over()
    except NotLeaderError:
        pass  # the job was suspended, and has no leader
