"""The `flow savepoint`, `flow stop`, `flow checkpoint` and `flow rescale` commands."""

from __future__ import annotations

import click

from flowyarn.cli.completion import job_argument
from flowyarn.cli.options import (
    FlowCommand,
    cluster_options,
    directory_and_job,
    json_option,
    optional_directory,
)
from flowyarn.cli.yarn_options import application_options
from flowyarn.errors import UsageError
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client, resolve_job_id

_RESUME = "You can resume your program from this {} with the run command."

_detached = click.option(
    "-detached",
    "detached",
    is_flag=True,
    help="Print the ID of the savepoint request (the trigger ID) and return without waiting for "
    "the savepoint.",
)


_format = click.option(
    "-type",
    "--type",
    "format_type",
    metavar="FORMAT",
    type=click.Choice(["canonical", "native"], case_sensitive=False),
    callback=lambda _context, _parameter, value: value and value.upper(),
    help="The savepoint's format: `canonical` (the default) or `native`. Every state backend "
    "restores a canonical savepoint. A native savepoint contains RocksDB's files and is faster, "
    "but only the rocksdb backend restores it.",
)


@click.command(
    "savepoint",
    cls=FlowCommand,
    examples={
        "Take a savepoint": "flow savepoint fd72014d hdfs:///savepoints",
        "List the operators and states in a savepoint": (
            "flow savepoint inspect hdfs:///savepoints/savepoint-fd7201-5b1c9e0a77d3"
        ),
        "Delete a savepoint": "flow savepoint -d hdfs:///savepoints/savepoint-fd7201-5b1c9e0a77d3",
    },
)
@job_argument
@click.argument("directory", required=False, metavar="[DIR]")
@click.option(
    "-d",
    "--dispose",
    "disposed",
    metavar="PATH",
    help="Delete the savepoint at PATH instead of taking one.",
)
@_detached
@click.option("--operator", metavar="UID", help="With `inspect`, print the state of this operator.")
@click.option("--state", metavar="NAME", help="With `inspect`, print the rows of this state.")
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    help="With `inspect`, write the state to a .parquet, .csv or .json file.",
)
@_format
@json_option
@cluster_options
@application_options
def savepoint(
    job_id: str | None,
    directory: str | None,
    disposed: str | None,
    detached: bool,
    operator: str | None,
    state: str | None,
    output: str | None,
    format_type: str | None,
    as_json: bool,
    cluster: ClusterOptions,
    yarn: YarnOptions,
) -> None:
    """Takes, inspects or deletes a savepoint.

    A savepoint is a snapshot of a running job's state that is retained until you delete it. The
    savepoint is written to a new subdirectory of DIR. DIR defaults to the value of
    execution.checkpointing.savepoint-dir.

    `flow savepoint inspect PATH` shows the contents and state of a savepoint or checkpoint.
    """
    if job_id == "inspect":
        from flowyarn.cli.savepoint_content import show

        show(directory, operator, state, output, as_json)
        return
    if as_json or (operator, state, output) != (None, None, None):
        raise UsageError("--json, --operator, --state and -o are for `flow savepoint inspect PATH`")
    from flowyarn.client.operations import begin, run_operation
    from flowyarn.io.filesystems import absolute

    if disposed is not None:
        client = cluster_client(cluster, yarn)
        path = absolute(disposed)
        click.echo(f"Disposing savepoint '{path}'.\nWaiting for response...")
        run_operation(client, "/savepoint-disposal", {"savepoint-path": path})
        click.echo(f"Savepoint '{path}' disposed.")
        return
    directory, job_id = directory_and_job(directory, job_id, "trigger a savepoint")
    client = cluster_client(cluster, yarn)
    job_id = resolve_job_id(client, job_id)
    path = f"/jobs/{job_id}/savepoints"
    body = {"target-directory": directory, "formatType": format_type}
    if detached:
        click.echo(f"Triggering savepoint in detached mode for job {job_id}.")
        trigger_id = begin(client, path, body)
        click.echo(f"Successfully trigger manual savepoint, triggerId: {trigger_id}")
        return
    click.echo(f"Triggering savepoint for job {job_id}.\nWaiting for response...")
    click.echo(f"Savepoint completed. Path: {run_operation(client, path, body)['location']}")
    click.echo(_RESUME.format("savepoint"))


@click.command(
    "stop",
    cls=FlowCommand,
    examples={
        "Stop a job so that it can be resumed later": "flow stop -p hdfs:///savepoints fd72014d",
        "Stop a job permanently and emit its open windows": (
            "flow stop --drain -p hdfs:///savepoints fd72014d"
        ),
    },
)
@job_argument
@optional_directory(
    "-p",
    "--savepointPath",
    help="The directory in which to create the savepoint. Defaults to "
    "execution.checkpointing.savepoint-dir.",
)
@click.option(
    "-d", "--drain", is_flag=True, help="Fire all event-time windows and timers before stopping."
)
@_detached
@_format
@cluster_options
@application_options
def stop(
    job_id: str | None,
    directory: str | None,
    drain: bool,
    detached: bool,
    format_type: str | None,
    cluster: ClusterOptions,
    yarn: YarnOptions,
) -> None:
    """Stops a running job with a savepoint.

    The job's sinks commit all results up to the savepoint, and the job emits nothing after it. To
    resume the job later, pass the savepoint's path to `flow run -s`.
    """
    from flowyarn.client.operations import begin, run_operation

    directory, job_id = directory_and_job(directory, job_id, "stop a job")
    client = cluster_client(cluster, yarn)
    job_id = resolve_job_id(client, job_id)
    verb = "Draining" if drain else "Suspending"
    shown_type = format_type or "CANONICAL"
    click.echo(f'{verb} job "{job_id}" with a {shown_type} savepoint.')
    path = f"/jobs/{job_id}/stop"
    body = {"targetDirectory": directory, "drain": drain, "formatType": format_type}
    if detached:
        click.echo(f"Triggering stop-with-savepoint in detached mode for job {job_id}.")
        trigger_id = begin(client, path, body)
        click.echo(f"Successfully trigger stop-with-savepoint, triggerId: {trigger_id}")
        return
    click.echo(f"Triggering stop-with-savepoint for job {job_id}.\nWaiting for response...")
    result = run_operation(client, path, body, f"/jobs/{job_id}/savepoints")
    click.echo(f"Savepoint completed. Path: {result['location']}")


@click.command(
    "checkpoint",
    cls=FlowCommand,
    examples={
        "Take a checkpoint and wait until it completes": "flow checkpoint fd72014d",
    },
)
@job_argument
@click.option(
    "-full",
    "--full",
    is_flag=True,
    help="Store all state, even if the job's checkpoints are incremental.",
)
@cluster_options
@application_options
def checkpoint(job_id: str | None, full: bool, cluster: ClusterOptions, yarn: YarnOptions) -> None:
    """Takes a checkpoint of a running job now."""
    from flowyarn.client.operations import run_operation

    _, job_id = directory_and_job(None, job_id, "trigger a checkpoint")
    client = cluster_client(cluster, yarn)
    job_id = resolve_job_id(client, job_id)
    click.echo(f"Triggering checkpoint for job {job_id}.\nWaiting for response...")
    body = {"checkpointType": "FULL"} if full else {}
    result = run_operation(client, f"/jobs/{job_id}/checkpoints", body)
    click.echo(f"Checkpoint {result['checkpointId']} for job {job_id} completed.")
    click.echo(_RESUME.format("checkpoint"))


@click.command(
    "rescale",
    cls=FlowCommand,
    examples={
        "Change a job's parallelism to 8": "flow rescale -p 8 fd72014d",
    },
)
@job_argument
@click.option(
    "-p",
    "--parallelism",
    type=click.IntRange(min=1),
    metavar="N",
    required=True,
    help="The new parallelism of operators that do not set their own.",
)
@cluster_options
@application_options
def rescale(
    job_id: str | None, parallelism: int, cluster: ClusterOptions, yarn: YarnOptions
) -> None:
    """Changes the parallelism of a running job.

    The job takes a checkpoint and restarts from it with the new parallelism. The job ID does not
    change, and a `flow run` command that is waiting for the job keeps waiting. If the job cannot
    run with the new parallelism, it keeps its current parallelism.
    """
    from flowyarn.client.operations import wait_done

    _, job_id = directory_and_job(None, job_id, "rescale a job")
    client = cluster_client(cluster, yarn)
    job_id = resolve_job_id(client, job_id)
    click.echo(f"Rescaling job {job_id} to parallelism {parallelism}.\nWaiting for response...")
    path = f"/jobs/{job_id}/rescaling"
    trigger = client.patch(f"{path}?parallelism={parallelism}")
    wait_done(client, f"{path}/{trigger['request-id']}")
    click.echo(f"Job {job_id} runs with parallelism {parallelism}.")
