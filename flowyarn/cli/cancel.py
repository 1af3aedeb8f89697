"""`flow cancel`: ends a job now."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from flowyarn.cli.completion import job_argument
from flowyarn.cli.options import FlowCommand, cluster_options, folder_and_job, optional_folder
from flowyarn.cli.yarn_options import application_options
from flowyarn.errors import FlowyarnError
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import cluster_client, whole_id

if TYPE_CHECKING:
    from flowyarn.client.rest_client import RestClient


@click.command("cancel", cls=FlowCommand)
@job_argument
@optional_folder(
    "-s", "--withSavepoint", help="Take a savepoint first, in that folder; `flow stop` does better."
)
@cluster_options
@application_options
def cancel(
    job_id: str | None, folder: str | None, cluster: ClusterOptions, yarn: YarnOptions
) -> None:
    """Cancels a running job: its tasks end at once."""
    with_savepoint = folder is not None
    folder, job_id = folder_and_job(folder, job_id, "cancel a job")
    client = cluster_client(cluster, yarn)
    job_id = whole_id(client, job_id)
    if with_savepoint:
        _with_savepoint(client, job_id, folder)
        return
    click.echo(f"Cancelling job {job_id}.")
    client.patch(f"/jobs/{job_id}?mode=cancel")
    click.echo(f"Cancelled job {job_id}.")
    folder = _kept_checkpoints(client, f"/jobs/{job_id}/checkpoints")
    if folder:
        click.echo(f"Its last checkpoint stays in {folder}: `flow run -s` starts from it.")


def _with_savepoint(client: RestClient, job_id: str, folder: str | None) -> None:
    from flowyarn.client.operations import carry_out

    where = folder or "default savepoint directory"
    click.echo(f"Cancelling job {job_id} with savepoint to {where}.")
    body = {"target-directory": folder, "cancel-job": True}
    done = carry_out(client, f"/jobs/{job_id}/savepoints", body)
    click.echo(f"Cancelled job {job_id}. Savepoint stored in {done['location']}.")


def _kept_checkpoints(client: RestClient, path: str) -> str:
    """The folder of the job's checkpoints if they outlive it, else "".

    Which one is the last is not certain yet: one may just be being completed.
    """
    try:
        kept = client.get(f"{path}/config")["externalization"]
        if not kept["enabled"] or kept["delete_on_cancellation"]:
            return ""
        last = client.get(path)["latest"]["completed"]
    except FlowyarnError:
        return ""  # if the cluster was for this job alone, it may have ended with it
    if not last:
        return ""
    folder = str(last["external_path"])
    return folder if last.get("is_savepoint") else folder.rpartition("/")[0]
