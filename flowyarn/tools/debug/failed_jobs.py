"""Retrieval of a job's program and failed calls for `flow debug`.

A failed call is the recorded arguments of a user function that raised.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from flowyarn.errors import ClusterError, UsageError
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.tools.options import ClusterOptions, YarnOptions


def is_path(job: str) -> bool:
    """Return whether the JOB argument of `flow debug` is a directory or URL, not a job name.

    A slash alone is not enough, because job names may contain slashes.
    """
    return "://" in job or ("/" in job and Path(job).is_dir())


def names_cluster(cluster: ClusterOptions, yarn: YarnOptions) -> bool:
    """Return whether the command line specifies a cluster."""
    return bool(cluster.jobmanager or cluster.target or yarn.application_id)


def directory_of(
    job: str | None, cluster: ClusterOptions, yarn: YarnOptions, temporary: Path
) -> Path:
    """Copy a job's failed calls, dead-letter records and program into `temporary`.

    A failed call is the recorded arguments of a user function that raised.

    Args:
        job: The job's ID or name, or the directory of its checkpoints or dead-letter records. None
            selects the job that failed most recently on this machine.

    Returns:
        The directory of the copy.

    Raises:
        FlowyarnError: If there is no such job.
    """
    from flowyarn_engine.entrypoint.job_state import namesakes_with_dead_letters

    directory = _fetch(job, cluster, yarn, temporary)
    for path in namesakes_with_dead_letters(directory):
        print_to_stderr(f"note: another job of this name has dead-letter records too: {path}")
    return directory


def _fetch(job: str | None, cluster: ClusterOptions, yarn: YarnOptions, temporary: Path) -> Path:
    from flowyarn.client.failed_calls import find_local, unpack
    from flowyarn_engine.entrypoint.job_state import local_failed_calls, stored_failed_calls

    if job is not None and is_path(job):
        return unpack(stored_failed_calls(job), temporary / "job")
    directory = None if names_cluster(cluster, yarn) else find_local(job)
    if directory is not None and (archive := local_failed_calls(directory.name)) is not None:
        return unpack(archive, temporary / "job")
    if job is None:
        raise UsageError(
            "no function has failed on this machine",
            hint="specify the job with `flow debug JOB`; `flow list -a` lists a cluster's jobs",
        )
    return _fetch_remote(job, cluster, yarn, temporary / "job")


def _fetch_remote(job: str, cluster: ClusterOptions, yarn: YarnOptions, directory: Path) -> Path:
    """Download a job's program and its recorded user function failures into `directory`.

    The cluster is tried first, then HDFS and the dead-letter directories.

    Raises:
        FlowyarnError: If the files are not found in any of these places.
    """
    from flowyarn.client.failed_calls import fetch, unpack
    from flowyarn.tools.targets import LOCAL, cluster_client, find_target

    try:
        return fetch(cluster_client(cluster, yarn), job, directory)
    except (ClusterError, UsageError) as error:
        if (archive := _from_storage(job, cluster)) is not None:
            return unpack(archive, directory)
        is_local = not names_cluster(cluster, yarn) and find_target(cluster, yarn).name == LOCAL
        if isinstance(error, ClusterError) and is_local:
            raise ClusterError(
                f"no job {job} has failed on this machine, and no cluster is specified",
                hint="specify its cluster with -m host:port, or pass its checkpoint or "
                "dead-letter directory",
            ) from error
        raise


def _from_storage(job: str, cluster: ClusterOptions) -> bytes | None:
    """Return a zip archive of a job's program and recorded function failures, or None.

    The files are looked up on HDFS and in the dead-letter directories.
    """
    from flowyarn.common.configuration import Configuration
    from flowyarn.deployment.yarn.yarn_cluster import failed_calls_of_ended, staging_directory
    from flowyarn.tools.targets import find_target
    from flowyarn_engine.entrypoint.job_state import search_dead_letters

    values = find_target(replace(cluster, target="local", jobmanager=None)).configuration
    if (archive := failed_calls_of_ended(values, job)) is not None:
        return archive
    on_hdfs = [f"{base}/dead-letters"] if (base := staging_directory(values)) else []
    return search_dead_letters(job, Configuration(values), on_hdfs)
