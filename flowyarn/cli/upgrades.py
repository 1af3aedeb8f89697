"""What `flow apply` and `flow rehearse --promote` share: both put a job in another's place."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

from flowyarn.errors import UsageError
from flowyarn.tools.options import ClusterOptions, YarnOptions

if TYPE_CHECKING:
    pass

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
    from flowyarn.tools.targets import KUBERNETES_SESSION, REMOTE, YARN_SESSION, find_target

    found = find_target(cluster, yarn)
    if found.name not in (REMOTE, YARN_SESSION, KUBERNETES_SESSION):
        raise UsageError(
            f"{command} needs a cluster that runs",
            detail=f"the target is {found.name}",
            hint="start one (`flow cluster start`, `yarn-session -d`), or name it with -m or -t",
        )
