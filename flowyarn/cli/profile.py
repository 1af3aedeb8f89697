"""`flow profile`: sample where a running job spends its time."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from flowyarn.cli.completion import job_argument
from flowyarn.cli.options import FlowCommand, cluster_options, directory_and_job, json_option
from flowyarn.cli.yarn_options import application_options
from flowyarn.errors import FlowyarnError, UsageError
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client, resolve_job_id

if TYPE_CHECKING:
    from flowyarn.client.rest_client import RestClient

_PICTURE, _STACKS = (".svg",), (".txt", ".folded")


@click.command(
    "profile",
    cls=FlowCommand,
    examples={
        "Print the functions that take the most time": "flow profile fd72014d",
        "Sample for a minute and write a flame graph": (
            "flow profile --seconds 60 -o profile.svg fd72014d"
        ),
    },
)
@job_argument
@click.option(
    "--vertex",
    metavar="NAME",
    help="Profile only this job vertex (operator chain), specified by its ID or a part of its "
    "name.",
)
@click.option(
    "--seconds",
    type=click.IntRange(1, 600),
    default=30,
    show_default=True,
    help="Sampling duration in seconds.",
)
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    help="Write a flame graph to an .svg file, or the sampled stack traces to a .txt or .folded "
    "file.",
)
@json_option
@cluster_options
@application_options
def profile(
    job_id: str | None,
    vertex: str | None,
    seconds: int,
    output: str | None,
    as_json: bool,
    cluster: ClusterOptions,
    yarn: YarnOptions,
) -> None:
    """Shows in which functions a running job spends its time.

    The job's tasks are sampled 100 times per second, which adds about 1% overhead.
    """
    from flowyarn.client.operations import run_operation
    from flowyarn.tools import flame_graph

    if output is not None:
        _check(output, as_json)
    _, job_id = directory_and_job(None, job_id, "profile a job")
    client = cluster_client(cluster, yarn)
    job_id = resolve_job_id(client, job_id)
    body = {"seconds": seconds, "vertex": vertex and _vertex_id(client, job_id, vertex)}
    if not as_json:
        click.echo(f"Profiling job {job_id} for {seconds} s.\nWaiting for response...")
    result = run_operation(client, f"/jobs/{job_id}/profiles", body)
    if as_json:
        click.echo(json.dumps(result, indent=2))
    elif output is None:
        click.echo(flame_graph.table(result["profile"]))
    else:
        picture = output.endswith(_PICTURE)
        text = flame_graph.folded(result["profile"])
        if picture:
            text = flame_graph.svg(result["profile"], result["duration"])
        try:
            Path(output).write_text(text, encoding="utf-8")
        except OSError as error:
            raise FlowyarnError(f"cannot write {output}: {error.strerror}") from error
        click.echo(f"{'Flame graph' if picture else 'Stacks'} stored in {output}.")
    if not as_json and (advice := flame_graph.json_advice(result["profile"])):
        click.echo(f"\n{advice}")


def _check(output: str, as_json: bool) -> None:
    """Validate the output path before profiling starts.

    Raises:
        UsageError: If `--json` is also set, the extension is unsupported, or the directory does not
            exist.
    """
    if as_json:
        raise UsageError("--json and -o are mutually exclusive")
    if not output.endswith((*_PICTURE, *_STACKS)):
        raise UsageError(
            f"cannot infer the output format from {output!r}",
            hint=f"use one of the extensions {', '.join((*_PICTURE, *_STACKS))}",
        )
    if not Path(output).absolute().parent.is_dir():
        raise UsageError(f"the parent directory of {output} does not exist")


def _vertex_id(client: RestClient, job_id: str, id_or_name: str) -> str:
    """Return the ID of the vertex whose ID equals, or whose name contains, `id_or_name`.

    Raises:
        UsageError: If no vertex or several vertices match.
    """
    vertices = client.get(f"/jobs/{job_id}")["vertices"]
    matching = [vertex for vertex in vertices if vertex["id"] == id_or_name]
    matching = matching or [
        vertex for vertex in vertices if id_or_name.lower() in vertex["name"].lower()
    ]
    if len(matching) == 1:
        return str(matching[0]["id"])
    raise UsageError(
        f"{len(matching) or 'no'} vertices of the job have {id_or_name!r} in their name",
        detail="\n".join(vertex["name"] for vertex in matching or vertices),
    )
