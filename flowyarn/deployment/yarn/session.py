"""Runs `yarn-session` in attached mode: reads user commands and stops the session."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time
from collections.abc import Callable, Iterator
from types import FrameType

from flowyarn.deployment.program.interrupts import termination_signals
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.web_proxy import warn_about_port
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.errors import ClusterError, ClusterUnreachableError, FlowyarnError
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.termination import detach_from_terminal

HELP = "Available commands:\nhelp - show these commands\nstop - stop the YARN session"

#: Interval for polling YARN for the application's status, in seconds.
WATCH_S = 2.0
#: How long to wait for a graceful shutdown before killing the cluster, in seconds.
STOP_TIMEOUT_S = 30.0
_STOP_POLL_S = 0.2


class _Interrupted(BaseException):
    """Raised when the process receives SIGINT, SIGTERM or SIGHUP."""


def run_attached(cluster: YarnCluster, announce: Callable[[], None]) -> int:
    """Execute commands from standard input until the session ends, and return the exit code.

    `stop`, Ctrl-C, SIGTERM and closing the terminal stop the cluster. At the end of input, the
    session keeps running.

    Args:
        cluster: The session cluster.
        announce: Reports that the session is up. Called after the signal handlers are installed,
            because the user may stop the session right away.

    Raises:
        ClusterError: If the application fails or is killed.
    """
    with _interrupts():
        try:
            announce()
            _run_commands(cluster)
        except _Interrupted:
            pass
    line = StatusLine()
    line.print_line("stopping the session")
    try:
        stop_cluster(cluster)
    finally:
        line.clear()
    print_to_stderr(f"The YARN session {cluster.application_id} has been stopped.")
    return 0


def stop_cluster(cluster: YarnCluster) -> None:
    """Stop a cluster gracefully, and kill it if that fails or times out.

    Raises:
        ClusterError: If the cluster cannot be killed either.
    """
    try:
        cluster.stop()
        if _ended_within(cluster, STOP_TIMEOUT_S):
            return
    except FlowyarnError as error:
        report = cluster.report()
        if report is None or report.ended:
            return
        if isinstance(error, ClusterUnreachableError):
            warn_about_port(error, f"killing {cluster.application_id}")
    cluster.kill()


def _run_commands(cluster: YarnCluster) -> None:
    """Execute commands until a stop is requested. Raise if the application ends first."""
    reading, warned = True, False
    pending = b""
    if os.isatty(0):
        print_to_stderr("`stop` or Ctrl-C ends the session and its jobs")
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
                    print_to_stderr(f"Unknown command '{command}'. Showing help:")
                if command:
                    print_to_stderr(HELP)
            continue
        if not reading:
            time.sleep(WATCH_S)
        try:
            report = cluster.report()
        except ClusterError as error:
            # The status query can fail while the session is healthy, for example if the
            # ResourceManager is restarting or the Kerberos ticket has expired. Warn once and keep
            # polling.
            if not warned:
                print_to_stderr(
                    f"{error}\nCannot get the status of {cluster.application_id}; retrying"
                )
            warned = True
            continue
        warned = False
        if report is None or report.ended:
            raise cluster.gone_error(report)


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
    """Make SIGINT, SIGTERM and SIGHUP raise `_Interrupted` inside the `with` block.

    A second SIGINT or SIGTERM terminates the process.
    """

    def handle(signum: int, frame: FrameType | None) -> None:
        detach_from_terminal(signum)
        for ending_signal in previous_handlers:
            # Ignore further SIGHUP signals, because closing a terminal often sends two (from the
            # kernel and from the shell).
            signal.signal(
                ending_signal, signal.SIG_IGN if ending_signal == signal.SIGHUP else signal.SIG_DFL
            )
        raise _Interrupted

    previous_handlers = {
        ending_signal: signal.getsignal(ending_signal) for ending_signal in termination_signals()
    }
    for ending_signal in previous_handlers:
        signal.signal(ending_signal, handle)
    try:
        yield
    finally:
        for ending_signal, handler in previous_handlers.items():
            signal.signal(ending_signal, handler)
