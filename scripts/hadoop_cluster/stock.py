"""Hadoop's own defaults in place of the settings that are tuned for tests (`start --stock`).

A tuned setting can hide a fault that a newly installed Hadoop would show. The settings that still
differ from the defaults are listed in docs/deployment/tested-platforms.md.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from hadoop_cluster.home import Home

#: The prefixes of the tuned settings.
_TUNED = (
    "hadoop.http.staticuser.user",
    "yarn.application.classpath",
    "yarn.nodemanager.env-whitelist",
    "yarn.nodemanager.process-kill-wait.ms",
    "yarn.nodemanager.resource.cpu-vcores",
    "yarn.resourcemanager.nodemanagers.heartbeat-interval-ms",
    "yarn.scheduler.",
)
#: Hadoop has no built-in queue. Its distribution defines this one in capacity-scheduler.xml.
QUEUES: Mapping[str, object] = {
    "yarn.scheduler.capacity.root.queues": "default",
    "yarn.scheduler.capacity.root.default.capacity": 100,
}


def without_tuning(values: Mapping[str, object]) -> dict[str, object]:
    """Return `values` without the settings for which Hadoop's defaults apply."""
    return {key: value for key, value in values.items() if not key.startswith(_TUNED)}


def link_jars(home: Home, jars: Sequence[Path]) -> None:
    """Link the jar directories where the default of `yarn.application.classpath` expects them."""
    share = home.path / "share" / "hadoop"
    share.mkdir(parents=True, exist_ok=True)
    for part, directory in zip(("common", "yarn"), jars, strict=True):
        (share / part).unlink(missing_ok=True)
        (share / part).symlink_to(directory)


def environ(home: Home) -> dict[str, str]:
    """Return the variables that Hadoop's start scripts set, and the default class path uses."""
    return {f"HADOOP_{part}_HOME": str(home.path) for part in ("COMMON", "HDFS", "YARN")}
