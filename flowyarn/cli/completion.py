"""Shell completion of job IDs."""

from __future__ import annotations

import contextlib
import io
from dataclasses import fields
from typing import TYPE_CHECKING, Any, Final

import click

from flowyarn.errors import FlowyarnError
from flowyarn.system.text import printable
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


def jobs_of_cluster(
    ctx: click.Context, parameter: click.Parameter | None, incomplete: str
) -> list[CompletionItem]:
    """Return shell completions for the IDs of the selected cluster's jobs.

    The list is empty if the cluster is unreachable.
    """
    from click.shell_completion import CompletionItem

    names = {field.name for field in fields(ClusterOptions)}
    values: dict[str, Any] = {name: ctx.params[name] for name in names if ctx.params.get(name)}
    yarn = YarnOptions(application_id=ctx.params.get("application_id"))
    try:
        # Discard stderr, because error messages would garble the command line that the user is
        # typing.
        with contextlib.redirect_stderr(io.StringIO()):
            client = cluster_client(ClusterOptions(**values), yarn, read_only=True)
            jobs = client.get("/jobs/overview")["jobs"]
    except FlowyarnError:
        return []
    return [
        CompletionItem(job["jid"], help=printable(f"{job['name']} ({job['state']})"))
        for job in jobs
        if job["jid"].startswith(incomplete)
    ]


#: The `job_id` argument, with shell completion.
job_argument: Final = click.argument(
    "job_id", required=False, metavar="JOBID", shell_complete=jobs_of_cluster
)
