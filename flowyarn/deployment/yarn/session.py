"""A session with somebody at its terminal: commands on standard input, and its end."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time
from collections.abc import Callable, Iterator
from types import FrameType

from flowyarn.deployment.program.interrupts import ending_signals
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn.system.standard_streams import say
from flowyarn.system.termination import let_go_of_terminal

HELP = "Available commands:\nhelp - show these commands\nstop - stop the YARN session"

#: How often YARN is asked whether the application is still running (s).
WATCH_S = 2.0
#: How long a cluster may take to shut down before it is killed (s).
STOP_TIMEOUT_S = 30.0
_STOP_POLL_S = 0.2


class _Interrupted(BaseException):
    """By one of `ending_signals`."""


def attend(cluster: YarnCluster, announce: Callable[[], None]) -> int:
    """Obey what is typed until the session ends; the exit code.

    `stop`, Ctrl-C, SIGTERM and the end of the terminal end the cluster; the end of input only ends
    the reading of it.

    Args:
        cluster: the session.
        announce: says that it is there. Whoever has heard of it may end it.

    Raises:
        ClusterError: the application failed or was killed meanwhile.
    """
    with _interrupts():
        try:
            announce()
            _obey(cluster)
        except _Interrupted:
            pass
    line = StatusLine()
    line.say("stopping the session")
    try:
        stop_cluster(cluster)
    finally:
        line.clear()
    say(f"The YARN session {cluster.application_id} has been stopped.")
    return 0


def stop_cluster(cluster: YarnCluster) -> None:
    """End a cluster in good order, or kill it where that takes too long.

    Raises:
        ClusterError: it cannot even be killed.
    """
    try:
        cluster.stop()
        if _ended_within(cluster, STOP_TIMEOUT_S):
            return
    except FlowyarnError:
        report = cluster.report()
        if report is None or report.ended:
            return
    cluster.resource_manager.kill(cluster.application_id)
    with contextlib.suppress(FlowyarnError):
        cluster.remove_files()


def _obey(cluster: YarnCluster) -> None:
    """Returns when the cluster is to be stopped; raises where it ended by itself."""
    reading, wondering = True, False
    pending = b""
    if os.isatty(0):
        say("`stop` or Ctrl-C ends the session and its jobs")
    while True:
        if reading and select.select([0], [], [], WATCH_S)[0]:
            read = os.read(0, 4096)
            reading = bool(read)
            *lines, pending = (pending + read + (b"" if read else b"\n")).split(b"\n")
            for line in lines:
                command = line.decode(errors="replace").strip()
                if command in ("stop", "quit"):
                    return
                if command and command != "help":
                    say(f"Unknown command '{command}'. Showing help:")
                if command:
                    say(HELP)
            continue
        if not reading:
            time.sleep(WATCH_S)
        try:
            report = cluster.report()
        except ClusterError as error:
            # A ResourceManager may be restarting, or a ticket may have expired; the session itself
            # still runs.
            if not wondering:
                say(f"{error}\n{cluster.application_id} is asked after again and again")
            wondering = True
            continue
        wondering = False
        if report is None or report.ended:
            raise cluster.gone(report)


def _ended_within(cluster: YarnCluster, limit_s: float) -> bool:
    deadline = time.monotonic() + limit_s
    while time.monotonic() < deadline:
        report = cluster.report()
        if report is None or report.ended:
            return True
        time.sleep(_STOP_POLL_S)
    return False


@contextlib.contextmanager
def _interrupts() -> Iterator[None]:
    """`ending_signals` raise; a second SIGINT or SIGTERM ends this process at once."""

    def handle(signum: int, frame: FrameType | None) -> None:
        let_go_of_terminal(signum)
        for one in before:
            # SIGHUP often comes twice when a terminal is closed: from the system, and from the
            # shell. So the second one is ignored.
            signal.signal(one, signal.SIG_IGN if one == signal.SIGHUP else signal.SIG_DFL)
        raise _Interrupted

    before = {one: signal.getsignal(one) for one in ending_signals()}
    for one in before:
        signal.signal(one, handle)
    try:
        yield
    finally:
        for one, handler in before.items():
            signal.signal(one, handler)
