"""Where the failed calls of the job are that a command line names, and its program."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from flowyarn.cli.options import ClusterOptions
from flowyarn.cli.yarn_options import YarnOptions
from flowyarn.errors import ClusterError, UsageError


def is_path(job: str) -> bool:
    """Whether a job is named by the folder of its checkpoints; a name may have a slash, too."""
    return "://" in job or ("/" in job and Path(job).is_dir())


def names_cluster(cluster: ClusterOptions, yarn: YarnOptions) -> bool:
    """Whether a command line names a cluster."""
    return bool(cluster.jobmanager or cluster.target or yarn.application_id)


def folder_of(job: str | None, cluster: ClusterOptions, yarn: YarnOptions, temporary: Path) -> Path:
    """The folder with a job's calls and program, on this machine or brought into `temporary`.

    Args:
        job: its id or name, or the folder of its checkpoints; None: the one that failed last.

    Raises:
        FlowyarnError: there is none.
    """
    from flowyarn.client.failed_calls import find_local, unpack

    if job is not None and is_path(job):
        from flowyarn_engine.entrypoint.job_state import failed_calls_beside

        return unpack(failed_calls_beside(job), temporary / "job")
    folder = None if names_cluster(cluster, yarn) else find_local(job)
    if folder is None:
        if job is None:
            raise UsageError(
                "no function has failed on this machine",
                hint="name the job: flow debug JOB; `flow list -a` shows those of a cluster",
            )
        folder = _bring(job, cluster, yarn, temporary / "job")
    return folder


def _bring(job: str, cluster: ClusterOptions, yarn: YarnOptions, folder: Path) -> Path:
    """Have a job's calls and program in a folder: from its cluster, or what that has left on HDFS.

    Raises:
        FlowyarnError: neither has them.
    """
    from flowyarn.cli.targets import LOCAL, cluster_client, find_target
    from flowyarn.client.failed_calls import fetch, unpack

    try:
        return fetch(cluster_client(cluster, yarn), job, folder)
    except ClusterError as error:
        from flowyarn.deployment.yarn.yarn_cluster import failed_calls_of_ended

        values = find_target(replace(cluster, target="local", jobmanager=None)).configuration
        if (archive := failed_calls_of_ended(values, job)) is not None:
            return unpack(archive, folder)
        if not names_cluster(cluster, yarn) and find_target(cluster, yarn).name == LOCAL:
            raise ClusterError(
                f"no job {job} has failed on this machine, and no cluster is named",
                hint="name its cluster with -m host:port, or the folder of its checkpoints",
            ) from error
        raise
