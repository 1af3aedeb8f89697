"""The per-user, per-host run directory for sockets, PID files and address files.

The directory is $FLOW_RUN_DIR or `~/.flowyarn/run/<host>`. The path includes the host because
machines may share home directories. `$XDG_RUNTIME_DIR` is unsuitable because it is removed when the
user's last login session ends, and a cluster runs longer than that.

Only the owner and root can access the directory. The kernel enforces this, so its sockets need no
further authentication.
"""

from __future__ import annotations

import hashlib
import os
import socket
import stat
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError
from flowyarn.system.user import is_secure_directory

#: The maximum length of the directory's path. Linux limits the path of a Unix socket to 107 bytes,
#: including a file name such as `rest-65535.sock`.
_PATH_BYTES_MAX: Final = 90

#: The environment variable that overrides the directory for failed calls (the recorded arguments of
#: user functions that raised). On YARN, it points to a directory that is removed with the
#: application.
FAILED_CALLS_VARIABLE: Final = "FLOW_FAILED_CALLS_DIR"

#: The glob pattern for the JobManager address files in `installation_directory`.
ADDRESS_FILES: Final = "flowyarn-*-standalone.json"


def run_directory(*, make: bool = True) -> Path:
    """Return the per-user, per-host directory for sockets, PID files and address files.

    The default is under `~/.flowyarn`. Fall back to a directory in /tmp if the home directory is
    missing, is not writable, is writable by other users, or has a path that is too long for
    sockets.

    Args:
        make: Whether to create the directory if it is missing. `~/.flowyarn` is always created,
            because a failure to create it selects the /tmp fallback.

    Raises:
        ClusterError: If the path exists but is not a directory owned by the current user.
    """
    if override := os.environ.get("FLOW_RUN_DIR"):
        return private_directory(Path(override), make=make)
    try:
        home, host = Path.home() / ".flowyarn", socket.gethostname()
        if len(os.fsencode(home / "run" / host)) <= _PATH_BYTES_MAX:
            home.mkdir(mode=0o700, exist_ok=True)
            if is_secure_directory(home):
                return private_directory(
                    private_directory(home / "run", make=make) / host, make=make
                )
    except (OSError, RuntimeError):  # Path.home raises RuntimeError for a user without a home
        pass
    return private_directory(Path("/tmp", f"flowyarn-run-{os.getuid()}"), make=make)


def installation_directory(*, make: bool = True) -> Path:
    """Return the directory for the PID and address files of this installation's clusters.

    $FLOW_PID_DIR overrides the default. Each flowyarn installation has a separate default
    directory, so that two checkouts do not interfere.

    Args:
        make: Whether to create the default directory if it is missing.

    Raises:
        ClusterError: If the path exists but is not a directory owned by the current user.
    """
    override = os.environ.get("FLOW_PID_DIR")
    if override:
        return Path(override)
    home = Path(__file__).resolve().parents[2]
    digest = hashlib.sha256(os.fsencode(home)).hexdigest()[:8]
    return private_directory(run_directory(make=make) / f"{home.name}-{digest}", make=make)


def failed_calls_directory(*, make: bool = True) -> Path:
    """Return the directory that stores failed calls, in one subdirectory per job.

    A failed call is the recorded arguments of a user function that raised. `flow debug` replays it.

    Args:
        make: Whether to create the directory if it is missing.

    Raises:
        ClusterError: If the path exists but is not a directory owned by the current user.
    """
    override = os.environ.get(FAILED_CALLS_VARIABLE)
    directory = Path(override) if override else run_directory(make=make) / "failed-calls"
    return private_directory(directory, make=make)


def socket_path(kind: str, port: int, *, make: bool = True) -> Path:
    """Return the Unix socket path of a local REST or RPC server of the current user.

    Args:
        kind: "rest" or "rpc".
        port: The server's TCP port, which is part of the file name. Only one server can bind the
            port, so the path is unique.
        make: Whether to create the socket's parent directory (`run_directory`) if it is missing.

    Raises:
        ClusterError: If the parent directory is not a directory owned by the current user.
    """
    return run_directory(make=make) / f"{kind}-{port}.sock"


def web_ui_access_file(port: int) -> Path:
    """Return the path of the file that gives CLI commands access to a local REST server.

    The file is a JSON object. `token` is a full-access token, and `page` is the web UI URL to open
    in the user's browser.

    Raises:
        ClusterError: If the run directory is not a directory owned by the current user.
    """
    return socket_path("rest", port).with_suffix(".json")


def private_directory(directory: Path, *, make: bool = True) -> Path:
    """Restrict a directory to the current user and return its path.

    Create the directory if it is missing and `make` is true.

    Raises:
        ClusterError: If the path exists but is not a directory owned by the current user.
    """
    if make:
        directory.mkdir(mode=0o700, exist_ok=True)
    try:
        status = directory.lstat()
    except FileNotFoundError:
        return directory
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid():
        raise ClusterError(
            f"{directory} is not a directory owned by the current user",
            detail="other users could modify its contents",
            hint=f"remove it (rm -r {directory})",
        )
    if status.st_mode & 0o077:
        directory.chmod(0o700)
    return directory
