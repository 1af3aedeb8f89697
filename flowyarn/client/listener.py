"""Who hears of the jobs that this process submits: what `flow run` put here, or hardly anybody.

Executors ask for the listener, so that it hears of every job of a program, however the program
made its environment.
"""

from __future__ import annotations

import os
import shlex
import sys
from typing import TYPE_CHECKING, Protocol

from flowyarn.system.standard_streams import say

if TYPE_CHECKING:
    from collections.abc import Sequence

    from flowyarn.common.job_client import JobClient
    from flowyarn.datastream.executor import Pipeline


class JobListener(Protocol):
    """Hears of a job three times, `before` first, on the thread that submits it."""

    def before(self, pipeline: Pipeline) -> None:
        """It is about to be built. May raise, which ends the submission."""
        ...

    def submitted(self, job_id: str, *cluster: str) -> None:
        """It is accepted; none of it runs on this thread yet.

        Args:
            cluster: lines that say where it runs, where that was brought up for it.
        """
        ...

    def follow(self, client: JobClient, *, attached: bool, embedded: bool) -> JobClient:
        """The client that the program gets in place of `client`."""
        ...

    def suspended(self, job_id: str, directory: str) -> None:
        """An embedded job has ended with its program, and nobody wanted that.

        Args:
            directory: of its checkpoints.
        """
        ...


class _NoListener:
    def before(self, pipeline: Pipeline) -> None:
        """Nobody wants to know."""

    def submitted(self, job_id: str, *cluster: str) -> None:
        """Nobody wants to know."""

    def follow(self, client: JobClient, *, attached: bool, embedded: bool) -> JobClient:
        """The client itself."""
        return client

    def suspended(self, job_id: str, directory: str) -> None:
        """Say how the job can go on: `python job.py` has the arguments of `flow run job.py`."""
        main_file = getattr(sys.modules["__main__"], "__file__", None)
        is_program = main_file is not None and os.path.abspath(sys.argv[0]) == main_file
        say_how_it_goes_on(
            job_id, directory, ("-t", "local", *sys.argv) if is_program else ("...",)
        )


def say_how_it_goes_on(job_id: str, directory: str, command: Sequence[str]) -> None:
    """Tell who has run a job with `flow run` and `command`, or could have, what to run now."""
    line = shlex.join(("flow", "run", "-s", directory, *command))
    say(f"job {job_id} is suspended, its last checkpoint stays; so it goes on:\n    {line}")


_listener: JobListener = _NoListener()


def set_listener(listener: JobListener | None) -> None:
    """Let `listener` hear of all jobs from now on; None: nobody."""
    global _listener
    _listener = listener or _NoListener()


def job_listener() -> JobListener:
    """Who hears of jobs."""
    return _listener
