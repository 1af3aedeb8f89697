"""Archived jobs of terminated clusters, for `flow list -a`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from flowyarn.common.configuration import Configuration
from flowyarn_engine.jobmanager.monitoring.archivist import archive_directories, archived_jobs


def archived_overviews(configuration: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    """Return the overviews of the archived jobs by job ID.

    Raises:
        FlowyarnError: If an archive directory cannot be read.
    """
    directories = archive_directories(Configuration(dict(configuration)))
    jobs = [job for directory in directories for job in archived_jobs(directory, {}).values()]
    return {archive.job_id: archive.overview for archive in jobs}
