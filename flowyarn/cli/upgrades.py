"""What `flow apply` and `flow rehearse --promote` share: both put a job in another's place."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from flowyarn.cli.options import DETACHED, ClusterOptions, ProgramOptions
from flowyarn.cli.yarn_options import YarnOptions
from flowyarn.errors import ProgramError, UsageError

if TYPE_CHECKING:
    from flowyarn.deployment.upgrades import Submission

F = TypeVar("F", bound=Callable[..., Any])


def timeout_option(function: F) -> F:
    """How long a job may take to come up: `timeout_s`."""
    return click.option(
        "--timeout",
        "timeout_s",
        type=click.IntRange(min=1),
        default=300,
        show_default=True,
        metavar="SECONDS",
        help="How long a job may take until its first checkpoint is complete.",
    )(function)


def refuse_clusters_of_one_job(cluster: ClusterOptions, yarn: YarnOptions, command: str) -> None:
    """Refuse what has no cluster that outlives its jobs, for a command that puts one in the place
    of another.

    Raises:
        UsageError: the target is none.
    """
    from flowyarn.cli.targets import KUBERNETES_SESSION, REMOTE, YARN_SESSION, find_target

    found = find_target(cluster, yarn)
    if found.name not in (REMOTE, YARN_SESSION, KUBERNETES_SESSION):
        raise UsageError(
            f"{command} needs a cluster that runs",
            detail=f"the target is {found.name}",
            hint="start one (`flow cluster start`, `yarn-session -d`), or name it with -m or -t",
        )


def build_submission(
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    path: Path,
    allowed: Sequence[str] | None = None,
) -> Submission:
    """Run a program for its job alone.

    Args:
        path: a file that is written on the way.
        allowed: The targets that are exempt from read-only mode. None turns the mode off.

    Raises:
        ProgramError: the program has given none.
    """
    from flowyarn.cli.launch import launch
    from flowyarn.deployment.upgrades import Submission
    from flowyarn_engine.graph.job_file import read_job

    cluster = replace(cluster, properties={**cluster.properties, **DETACHED})
    code = launch(program, cluster, yarn, job_file=str(path), allowed=allowed)
    if code or not path.exists():
        raise ProgramError("the program has given no job", detail="its own error stands above")
    return Submission(*read_job(path))
