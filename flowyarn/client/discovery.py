"""Discovery of the standalone cluster that this user runs on this machine.

Each JobManager started by `flow cluster` keeps a file `flowyarn-<pid>-standalone.json` in the
installation's run directory (`system/run_directory.py`) while it runs.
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
    """A standalone cluster that was started on this machine.

    Attributes:
        rest: The URL of the REST server.
        rpc: The JobManager's RPC address as "host:port".
        pid: The JobManager's process ID.
    """

    rest: str
    rpc: str
    pid: int


@dataclass(frozen=True)
class Stale:
    """An unusable JobManager address file, and the reason why it cannot be used.

    A standalone JobManager publishes its address in such a file. The file is unusable if it is
    outdated, unreadable or owned by an untrusted user.
    """

    path: Path
    reason: str


def find_standalone() -> StandaloneCluster | Stale | None:
    """Return the most recently started standalone cluster that runs on this machine.

    Clusters are found through the address files that their JobManagers write. A file is trusted
    only if this user or root owns it. Another user's file could redirect programs to that user's
    cluster.

    Returns:
        The cluster. If none is running, `Stale` for the newest unusable address file, or None if
        there is no such file.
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
            pass  # the JobManager has just exited
    return [path for _, path in sorted(files, reverse=True)]


def _read(path: Path) -> StandaloneCluster | Stale | None:
    try:
        if (owner := path.lstat().st_uid) not in (os.getuid(), 0):
            return Stale(path, f"it belongs to user {owner}")
        fields = json.loads(path.read_text())
        cluster = StandaloneCluster(rest=fields["rest"], rpc=fields["rpc"], pid=int(fields["pid"]))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError) as error:
        return Stale(path, f"it cannot be read: {error}")
    if not _is_job_manager_running(cluster.pid):
        return Stale(path, f"its JobManager (process {cluster.pid}) is no longer running")
    return cluster


def _is_job_manager_running(pid: int) -> bool:
    """Return whether the process is alive and is a JobManager, since PIDs can be reused."""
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
