"""Where this user's processes on this machine find each other: sockets, pid files, addresses.

$FLOW_RUN_DIR, or `~/.flowyarn/run/<host>`: homes may be shared by machines. It is its owner's
alone. (`$XDG_RUNTIME_DIR` would end with the user's last login, which a cluster outlives.) Whoever
is in this directory is this user, or root: the kernel sees to it, and sockets there need no further
proof.
"""

from __future__ import annotations

import hashlib
import os
import socket
import stat
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError
from flowyarn.system.user import is_safe_place

#: The longest path of the directory. Linux accepts 107 bytes for the path of a Unix socket, which
#: includes a name like `rest-65535.sock`.
_PATH_BYTES_MAX: Final = 90

#: Names another place for `failed_calls_directory`: on YARN, one that goes with the application.
FAILED_CALLS_VARIABLE: Final = "FLOW_FAILED_CALLS_DIR"

#: The pattern of files in `installation_directory` that contain a JobManager's address.
ADDRESS_FILES: Final = "flowyarn-*-standalone.json"


def run_directory(*, make: bool = True) -> Path:
    """The directory, made where it is missing unless `make` is false, for who only looks.

    `~/.flowyarn` is made in either case: whether it can be tells where the directory is.

    It lies among the temporary files where there is no home, or one that cannot be written, that
    others could write, or whose path is too long for sockets.

    Raises:
        ClusterError: somebody else has taken its place, or may write there.
    """
    if named := os.environ.get("FLOW_RUN_DIR"):
        return own_directory(Path(named), make=make)
    try:
        home, host = Path.home() / ".flowyarn", socket.gethostname()
        if len(os.fsencode(home / "run" / host)) <= _PATH_BYTES_MAX:
            home.mkdir(mode=0o700, exist_ok=True)
            if is_safe_place(home):
                return own_directory(own_directory(home / "run", make=make) / host, make=make)
    except (OSError, RuntimeError):  # Path.home raises RuntimeError for a user without a home
        pass
    return own_directory(Path("/tmp", f"flowyarn-run-{os.getuid()}"), make=make)


def installation_directory(*, make: bool = True) -> Path:
    """The directory of this installation's clusters, or $FLOW_PID_DIR: two checkouts do not meet.

    Args:
        make: see `run_directory`.

    Raises:
        ClusterError: see `run_directory`.
    """
    named = os.environ.get("FLOW_PID_DIR")
    if named:
        return Path(named)
    home = Path(__file__).resolve().parents[2]
    digest = hashlib.sha256(os.fsencode(home)).hexdigest()[:8]
    return own_directory(run_directory(make=make) / f"{home.name}-{digest}", make=make)


def failed_calls_directory(*, make: bool = True) -> Path:
    """Where the calls of functions that failed are kept, a directory for each job.

    Args:
        make: see `run_directory`.

    Raises:
        ClusterError: see `run_directory`.
    """
    named = os.environ.get(FAILED_CALLS_VARIABLE)
    directory = Path(named) if named else run_directory(make=make) / "failed-calls"
    return own_directory(directory, make=make)


def socket_path(kind: str, port: int, *, make: bool = True) -> Path:
    """Where a server of this user's listens that is known by a port of this machine.

    Args:
        kind: "rest" or "rpc".
        port: which the server holds too, so that no two have the same path.
        make: its directory, see `run_directory`.

    Raises:
        ClusterError: see `run_directory`.
    """
    return run_directory(make=make) / f"{kind}-{port}.sock"


def page_file(port: int) -> Path:
    """What this user's REST server at a port of this machine tells his commands.

    It is JSON: the `token` for everything, and the `page` for his browser.

    Raises:
        ClusterError: see `run_directory`.
    """
    return socket_path("rest", port).with_suffix(".json")


def own_directory(directory: Path, *, make: bool = True) -> Path:
    """A directory that is this user's alone, made where it is missing unless `make` is false.

    Raises:
        ClusterError: somebody else has taken its place.
    """
    if make:
        directory.mkdir(mode=0o700, exist_ok=True)
    try:
        status = directory.lstat()
    except FileNotFoundError:
        return directory
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid():
        raise ClusterError(
            f"{directory} is not a directory of this user's",
            detail="others could change what is kept there",
            hint=f"remove it (rm -r {directory})",
        )
    if status.st_mode & 0o077:
        directory.chmod(0o700)
    return directory
