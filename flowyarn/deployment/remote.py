"""Job submission to a running cluster through its REST API.

Used when `execution.target` is `remote` or `kubernetes-session`.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from flowyarn.client.connect import connect
from flowyarn.client.job import build_job, ends_with_client, heartbeat_interval_s
from flowyarn.client.listener import job_listener
from flowyarn.common.completable_future import run_async
from flowyarn.errors import FlowyarnError
from flowyarn.system.uncaught import install_excepthook
from flowyarn_engine.graph import build_stream_graph

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore
    from flowyarn.client.rest_client import RestClient
    from flowyarn.common.job_client import JobClient
    from flowyarn.datastream.executor import Pipeline
    from flowyarn_engine.graph.job_graph import BuiltJob


def submit_job(rest: RestClient, built: BuiltJob) -> str:
    """Submit a job and return its REST path. Cancel the job if the submission is interrupted.

    The cluster may accept the job even if the request is aborted. The request therefore runs on
    another thread, and only a second interrupt stops waiting for the response.
    """
    submission = run_async(partial(rest.submit, built.graph.SerializeToString(), built.blobs))
    try:
        return submission.result()
    except KeyboardInterrupt:
        with suppress(FlowyarnError):
            rest.patch(f"{submission.result()}?mode=cancel")
        raise


class RemoteExecutor:
    """An executor that submits jobs to the cluster specified in the configuration."""

    def submit(self, pipeline: Pipeline, *, attached: bool) -> JobClient:
        """Submit a job through the REST API and return its client."""
        from flowyarn.client.job_client import RestJobClient

        install_excepthook()
        listener = job_listener()
        listener.before(pipeline)
        built = build_job(pipeline, embedded=False, store=self.file_store(pipeline.configuration))
        built.graph.cancel_on_client_exit = ends_with_client(built.graph, attached=attached)
        rest = connect(pipeline.configuration)
        path = submit_job(rest, built)
        client = RestJobClient(rest, path.rsplit("/", 1)[-1])
        if built.graph.cancel_on_client_exit:
            client.start_heartbeats(heartbeat_interval_s(pipeline))
        # Register the job with the listener before printing its ID. The user may press Ctrl-C as
        # soon as the ID appears, and the interrupt handler must already know the job.
        followed = listener.follow(client, attached=attached, embedded=False)
        web_ui_line = f"JobManager Web Interface: {rest.page}" if rest.is_direct else ""
        listener.submitted(str(client.get_job_id()), *filter(None, (web_ui_line, client.output)))
        return followed

    def file_store(self, configuration: Mapping[str, str]) -> FileStore | None:
        """Return a store to which large job files are uploaded for the cluster to read.

        None means that there is no such store, so the files are sent with the job submission.
        """
        return None

    def plan(self, pipeline: Pipeline) -> str:
        """Return the execution plan as JSON."""
        return build_stream_graph(pipeline).plan_json()
