"""Finds the standalone cluster that this user runs on this machine.

Each JobManager that `flow cluster` starts leaves a file `flowyarn-<pid>-standalone.json`
in the installation's run directory (`system/run_directory.py`) while it runs.
"""

from __future__ import annotations

import json
import os
from dataclasses import dataclass
from pathlib import Path

from flowyarn.system.run_directory import ADDRESS_FILES, installation_directory

_JOB_MANAGER = b"flowyarn_engine.entrypoint.job_manager"


@dataclass(frozen=True, kw_only=True)
class StandaloneCluster:
    """A cluster that was started here.

    Attributes:
        rest: the URL of its REST server.
        rpc: "host:port" of its JobManager.
        pid: the JobManager's process.
    """

    rest: str
    rpc: str
    pid: int


@dataclass(frozen=True)
class Stale:
    """A file that names a cluster which is gone; `reason` says how that was seen."""

    path: Path
    reason: str


def find_standalone() -> StandaloneCluster | Stale | None:
    """The running cluster that was started last, None if there is none, or `Stale` for a dead one.

    A file of another user's is not believed: it could send programs to a stranger's cluster.
    """
    last: Stale | None = None
    for path in _newest_first(installation_directory(make=False)):
        cluster = _read(path)
        if isinstance(cluster, StandaloneCluster):
            return cluster
        last = last or cluster
    return last


def _newest_first(directory: Path) -> list[Path]:
    files: list[tuple[int, Path]] = []
    for path in directory.glob(ADDRESS_FILES):
        try:
            files.append((path.lstat().st_mtime_ns, path))
        except FileNotFoundError:
            pass  # the JobManager has just ended
    return [path for _, path in sorted(files, reverse=True)]


def _read(path: Path) -> StandaloneCluster | Stale | None:
    try:
        if (owner := path.lstat().st_uid) not in (os.getuid(), 0):
            return Stale(path, f"it belongs to user {owner}")
        said = json.loads(path.read_text())
        cluster = StandaloneCluster(rest=said["rest"], rpc=said["rpc"], pid=int(said["pid"]))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError) as error:
        return Stale(path, f"it cannot be read: {error}")
    if not _runs(cluster.pid):
        return Stale(path, f"its JobManager (process {cluster.pid}) does not run any more")
    return cluster


def _runs(pid: int) -> bool:
    """Whether that process lives and is a JobManager: its number may have been given to another."""
    try:
        return _JOB_MANAGER in Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        if Path("/proc/self").exists():
            return False
    try:  # some systems have no /proc
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True
