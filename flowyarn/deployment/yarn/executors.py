"""Job executors for YARN session clusters and per-job clusters."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from flowyarn.client.job import build_job, ends_with_client, heartbeat_interval_s
from flowyarn.client.listener import job_listener
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.archive_store import ArchiveStore
from flowyarn.deployment.remote import submit_job
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.preparation import prepared
from flowyarn.deployment.yarn.web_proxy import PortBlockedError, connection_failure, warn_about_port
from flowyarn.deployment.yarn.yarn_job_client import YarnJobClient
from flowyarn.errors import ClusterError, ClusterUnreachableError, ConfigurationError, ProgramError
from flowyarn.hadoop.application_directory import JOB_FILE
from flowyarn.hadoop.hdfs import filesystem
from flowyarn.hadoop.job_records import JobRecords, choose_state, lost_jobs
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.uncaught import install_excepthook
from flowyarn_engine.graph import build_stream_graph
from flowyarn_engine.graph.job_file import is_recorded, write_job

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore
    from flowyarn.client.rest_client import RestClient
    from flowyarn.common.job_client import JobClient
    from flowyarn.datastream.executor import Pipeline
    from flowyarn.deployment.yarn.resource_manager import ResourceManager
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
    from flowyarn.hadoop.application_directory import JobManagerAddress
    from flowyarn_engine.graph import BuiltJob


class YarnSessionExecutor:
    """The `yarn-session` executor, which submits jobs to the session `yarn.application.id`."""

    def submit(self, pipeline: Pipeline, *, attached: bool) -> JobClient:
        """Submit the job to the session and return its client."""
        install_excepthook()
        listener = job_listener()
        listener.before(pipeline)
        cluster = _session(pipeline.configuration)
        rest = cluster.rest()
        built = build_job(pipeline, embedded=False, store=_archives(cluster))
        # A lost job is one that was still running when its YARN application ended. If the job does
        # not set this option, the JobManager applies the session's setting.
        if options.LOST_JOB.key in pipeline.configuration:
            _resume_lost_job(built, cluster.base, cluster.resource_manager)
        built.graph.cancel_on_client_exit = ends_with_client(built.graph, attached=attached)
        submit_job(rest, built)
        client = YarnJobClient(cluster, rest, built.graph.job_id)
        if built.graph.cancel_on_client_exit:
            client.start_heartbeats(heartbeat_interval_s(pipeline))
        # Register the job with the listener before printing its ID. The user may press Ctrl-C as
        # soon as the ID appears, and the interrupt handler must already know the job.
        followed = listener.follow(client, attached=attached, embedded=False)
        application_line = f"Application id: {cluster.application_id}"
        listener.submitted(str(client.get_job_id()), application_line, client.output)
        return followed

    def file_store(self, configuration: Mapping[str, str]) -> FileStore:
        """Return the store for large job files, in the user's `.flowyarn/` directory."""
        return _archives(_session(configuration))

    def plan(self, pipeline: Pipeline) -> str:
        """Return the job's execution plan as JSON."""
        return build_stream_graph(pipeline).plan_json()


def _session(configuration: Mapping[str, str]) -> YarnCluster:
    """Return the session cluster that the configuration specifies.

    Raises:
        ConfigurationError: If `yarn.application.id` is not set.
    """
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster

    application_id = configuration.get(options.YARN_APPLICATION_ID.key)
    if not application_id:
        raise ConfigurationError(
            "no YARN session is specified",
            hint=f"set {options.YARN_APPLICATION_ID.key}; `yarn-session` prints the id",
        )
    return YarnCluster(configuration, application_id)


def _archives(cluster: YarnCluster) -> FileStore:
    return ArchiveStore(filesystem(cluster.base), cluster.base, StatusLine().print_line)


class YarnPerJobExecutor:
    """The `yarn-per-job` executor, which deploys a cluster for the lifetime of each job."""

    def submit(self, pipeline: Pipeline, *, attached: bool) -> JobClient:
        """Deploy a cluster that runs the job, and return the job's client."""
        from flowyarn.deployment.yarn.cluster_descriptor import (
            PER_JOB,
            Payload,
            YarnClusterDescriptor,
        )

        install_excepthook()
        listener = job_listener()
        listener.before(pipeline)
        values = {**pipeline.configuration}
        values.setdefault(options.YARN_NAME.key, pipeline.name)
        preparation = prepared(values)
        try:
            base = preparation.base
            store = ArchiveStore(filesystem(base), base, preparation.line.print_line)
            built = build_job(pipeline, embedded=False, store=store)
            _check_size(built, pipeline)
            _resume_lost_job(built, base, preparation.resource_manager)
            built.graph.cancel_on_client_exit = ends_with_client(built.graph, attached=attached)
            with tempfile.TemporaryDirectory(prefix="flowyarn-job-") as directory:
                path = Path(directory, JOB_FILE)
                write_job(path, built.graph, built.blobs)
                payload = Payload(mode=PER_JOB, attached=attached, files={JOB_FILE: str(path)})
                descriptor = YarnClusterDescriptor(values, preparation=preparation)
                cluster = descriptor.deploy(payload)
        finally:
            preparation.close()
        address = cluster.started_address()
        rest = _per_job_rest(cluster, address, attached, built.graph.cancel_on_client_exit)
        client = YarnJobClient(cluster, rest, built.graph.job_id)
        if built.graph.cancel_on_client_exit:
            client.start_heartbeats(heartbeat_interval_s(pipeline))
        # Register the job with the listener before printing its ID. The user may press Ctrl-C as
        # soon as the ID appears, and the interrupt handler must already know the job.
        followed = listener.follow(client, attached=attached, embedded=False)
        listener.submitted(
            str(client.get_job_id()),
            f"Application id: {cluster.application_id}",
            f"JobManager Web Interface: {address.proxy or address.rest}",
            client.output,
        )
        return followed

    def plan(self, pipeline: Pipeline) -> str:
        """Return the job's execution plan as JSON."""
        return build_stream_graph(pipeline).plan_json()


def _per_job_rest(
    cluster: YarnCluster, address: JobManagerAddress, attached: bool, needs_client: bool
) -> RestClient:
    """Return a client for a new per-job cluster, whose job is already running.

    Args:
        needs_client: Whether the job needs the client's heartbeats, for example because it returns
            records to the client.

    Raises:
        PortBlockedError: If the command needs the blocked port. The cluster is then killed.
    """
    direct = cluster.rest_at(address)  # a short job may end and delete the credentials
    try:
        return cluster.reconnect() if connection_failure(address.rest) else direct
    except PortBlockedError as error:
        if needs_client or (attached and not cluster.web_proxy.has_answered):
            cluster.kill()
            error.detail = (
                f"{error.detail}\n{cluster.application_id} was killed, because the program cannot "
                "continue without this connection"
            )
            raise
        status = "is followed through YARN's web proxy" if attached else "keeps running"
        warn_about_port(error, f"the job {status}")
        return cluster.proxied_rest(address.rest, error.message)
    except ClusterUnreachableError as error:
        warn_about_port(error, "the job may still be running")
        return direct  # the job client waits for a failover
    except ClusterError:
        return direct  # the job client reads the result of the ended application


def _resume_lost_job(built: BuiltJob, base: str, yarn: ResourceManager) -> None:
    """Make the job resume from a lost job with the same name, if so configured.

    A lost job is one that was still running when its YARN application ended. The option
    `execution.state-recovery.lost-job` specifies whether the new job resumes from that job's latest
    checkpoint, starts without state or is rejected. The client applies the option before
    deployment, as the JobManager would.
    """
    graph = built.graph
    if graph.savepoint_path or not is_recorded(graph):
        return
    policy = Configuration(dict(graph.configuration)).get(options.LOST_JOB)
    lost = lost_jobs(JobRecords(base).read(name=graph.name), yarn.has_ended, policy)
    if state := choose_state(lost, policy):
        print_to_stderr(f"Resuming job {lost[0].record.job_id} from {state}")
        graph.savepoint_path = state
    elif policy == "resume":
        print_to_stderr(
            f"warning: there is no lost job named {graph.name!r}, so this job starts from scratch"
        )


def _check_size(built: BuiltJob, pipeline: Pipeline) -> None:
    """Raise `ProgramError` if the files shipped with the job exceed the REST upload limit.

    A per-job cluster does not receive its job over REST. The limit still applies because the
    JobManager holds the files in memory.
    """
    limit = Configuration(pipeline.configuration).get(options.REST_SERVER_MAX_CONTENT)
    size = sum(map(len, built.blobs.values()))
    if size > limit:
        raise ProgramError(
            f"the job ships {size} bytes, which exceeds the limit of {limit} set by "
            f"{options.REST_SERVER_MAX_CONTENT.key}",
            hint="ship large files as archives (-pyarch), which the nodes fetch from HDFS",
        )
