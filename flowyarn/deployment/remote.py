"""A cluster that runs already, reached through its REST server (`execution.target`: `remote`, or
`kubernetes-session`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from flowyarn.client.connect import connect
from flowyarn.client.job import build_job, ends_with_client, heartbeat_interval_s
from flowyarn.client.listener import job_listener
from flowyarn.system.uncaught import show_errors_of_ours
from flowyarn_engine.graph import build_stream_graph

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore
    from flowyarn.common.job_client import JobClient
    from flowyarn.datastream.executor import Pipeline


class RemoteExecutor:
    """Submits jobs to the cluster that the configuration names."""

    def submit(self, pipeline: Pipeline, *, attached: bool) -> JobClient:
        """See JobExecutor."""
        from flowyarn.client.job_client import RestJobClient

        show_errors_of_ours()
        listener = job_listener()
        listener.before(pipeline)
        built = build_job(pipeline, embedded=False, store=self.file_store(pipeline.configuration))
        built.graph.cancel_on_client_exit = ends_with_client(built.graph, attached=attached)
        rest = connect(pipeline.configuration)
        path = rest.submit(built.graph.SerializeToString(), built.blobs)
        client = RestJobClient(rest, path.rsplit("/", 1)[-1])
        if built.graph.cancel_on_client_exit:
            client.stay_in_touch(heartbeat_interval_s(pipeline))
        # The job is followed before its id is shown: a person who sees the id may press Ctrl-C at
        # once.
        followed = listener.follow(client, attached=attached, embedded=False)
        where = f"JobManager Web Interface: {rest.page}" if rest.is_direct else ""
        listener.submitted(str(client.get_job_id()), *filter(None, (where, client.output)))
        return followed

    def file_store(self, configuration: Mapping[str, str]) -> FileStore | None:
        """Where large files go that the cluster's machines can read; None: they go with the job."""
        return None

    def plan(self, pipeline: Pipeline) -> str:
        """See JobExecutor."""
        return build_stream_graph(pipeline).plan_json()
