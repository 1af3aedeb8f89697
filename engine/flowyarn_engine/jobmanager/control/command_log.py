"""Logging of the commands that a JobManager executes."""

from __future__ import annotations

import logging
from collections.abc import Callable

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.control import dispatcher as dispatching
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import ExclusionEnded, HostExcluded
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.jobmanager.resourcemanager.resource_manager import TaskManagersRequired
from flowyarn_engine.rpc import control_pb2 as pb

logger = logging.getLogger(__name__)


def log_command(command: cp.Command, job: Callable[[str], JobMaster | None]) -> None:
    """Log a command before it is executed, if it is relevant to users.

    Args:
        command: Any control plane command.
        job: Returns the JobMaster for a job ID, or None if the job does not exist.
    """
    match command:
        case cp.ClientLost():
            text = "suspending job after client heartbeat timeout job=%s"
            logger.warning(text, command.job_id)
        case cp.TaskManagerLost():
            level = logging.INFO if command.expected else logging.WARNING
            logger.log(level, "TaskManager lost reason=%s", _with_advice(command.reason))
        case cp.LossExplained():
            logger.warning("TaskManager loss explained reason=%s", _with_advice(command.reason))
        case TaskManagersRequired() if command.slots:
            logger.info("slots missing count=%d", command.slots)
        case working.RequestWorker():
            logger.info("TaskManager requested id=%s", command.worker_id)
        case working.ReleaseWorker():
            logger.info("TaskManager released id=%s reason=%s", command.worker_id, command.reason)
        case HostExcluded(job_id, exclusion):
            text = "host excluded job=%s host=%s reason=%s"
            logger.warning(text, job_id, exclusion.host, exclusion.reason)
        case ExclusionEnded(job_id, host, reason):
            logger.info("host no longer excluded job=%s host=%s reason=%s", job_id, host, reason)
        case dispatching.Accept() if command.recovered is None:
            logger.info("job accepted job=%s name=%r", command.graph.job_id, command.graph.name)
            if reason := command.graph.pipelined_reason:
                logger.info("job is pipelined job=%s reason=%s", command.graph.job_id, reason)
        case jm.TasksFailed():
            _log_cause("tasks failed", command.job_id, command.record)
        case jm.StatusChanged():
            logger.info("job is %s job=%s", command.status.name, command.job_id)
            if command.status is JobStatus.RESTARTING and (master := job(command.job_id)):
                _log_cause("job restarting", command.job_id, master.failures.restart_causes[-1])
        case jm.JobEnded():
            master = job(command.job_id)
            if master and master.status in (JobStatus.FAILED, JobStatus.SUSPENDED):
                assert master.failures.root is not None, (
                    "a failed or suspended job must have a root cause"
                )
                event = f"job {master.status.name.lower()}"
                _log_cause(event, command.job_id, master.failures.root)


def _with_advice(reason: pb.Failure) -> str:
    return "\n".join(filter(None, (reason.message, reason.detail, reason.hint)))


def _log_cause(event: str, job_id: str, record: jm.FailureRecord) -> None:
    cause = record.failure
    logger.warning(
        "%s job=%s task=%s host=%s cause=%s: %s\n%s%s",
        event,
        job_id,
        record.task or "-",
        record.host or "-",
        cause.error_class,
        cause.message,
        cause.traceback,
        cause.hint,
    )
