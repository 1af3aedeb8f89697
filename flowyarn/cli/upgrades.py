"""Job upgrade helpers shared by `flow apply` and `flow rehearse --promote`."""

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
    """Add the `--timeout` option for job startup, passed to the command as `timeout_s`."""
    return click.option(
        "--timeout",
        "timeout_s",
        type=click.IntRange(min=1),
        default=300,
        show_default=True,
        metavar="SECONDS",
        help="Maximum time in seconds to wait for a newly deployed job to complete its first "
        "checkpoint.",
    )(function)


def require_session_cluster(cluster: ClusterOptions, yarn: YarnOptions, command: str) -> None:
    """Check that the target is a session cluster, which outlives the jobs that run on it.

    Raises:
        UsageError: If the target is not a standalone, YARN or Kubernetes session cluster.
    """
    from flowyarn.tools.targets import KUBERNETES_SESSION, REMOTE, YARN_SESSION, find_target

    target = find_target(cluster, yarn)
    if target.name not in (REMOTE, YARN_SESSION, KUBERNETES_SESSION):
        raise UsageError(
            f"{command} requires a running cluster",
            detail=f"the target is {target.name}",
            hint="start a cluster (`flow cluster start`, `yarn-session -d`), or specify one with "
            "-m or -t",
        )
