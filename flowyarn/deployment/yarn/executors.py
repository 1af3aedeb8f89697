"""Job executors for YARN session clusters and per-job clusters."""

from __future__ import annotations

import tempfile
import time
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
from flowyarn.deployment.yarn.start_up import POLL_S, UNREACHABLE_S
from flowyarn.deployment.yarn.web_proxy import (
    PortBlockedError,
    UnexplainedConnectionError,
    connection_failure,
    warn_about_port,
)
from flowyarn.deployment.yarn.yarn_cluster import ApplicationGoneError, YarnCluster
from flowyarn.deployment.yarn.yarn_job_client import LOST_LIMIT_S, YarnJobClient
from flowyarn.errors import ClusterError, ClusterUnreachableError, ConfigurationError, ProgramError
from flowyarn.hadoop.application_directory import JOB_FILE
from flowyarn.hadoop.hdfs import filesystem
from flowyarn.hadoop.job_records import JobRecords, choose_state, lost_jobs
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.termination import is_user_interrupt
from flowyarn.system.uncaught import install_excepthook
from flowyarn_engine.graph import build_stream_graph
from flowyarn_engine.graph.job_file import is_recorded, write_job

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore
    from flowyarn.client.rest_client import RestClient
    from flowyarn.common.job_client import JobClient
    from flowyarn.datastream.executor import Pipeline
    from flowyarn.deployment.yarn.resource_manager import ResourceManager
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
        needs_client = built.graph.cancel_on_client_exit
        rest = _per_job_rest(cluster, address, built.graph.job_id, attached, needs_client)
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
    cluster: YarnCluster,
    address: JobManagerAddress,
    job_id: str,
    attached: bool,
    needs_client: bool,
) -> RestClient:
    """Return a client for a new per-job cluster, whose job is already running.

    Args:
        needs_client: Whether the job needs the client's heartbeats, for example because it returns
            records to the client.

    Raises:
        ClusterUnreachableError: If the command needs a connection and cannot get one. The cluster
            is then killed, unless its JobManager is failing over or YARN cannot be queried. The
            error's detail reports whether the cluster was killed.
    """
    direct = cluster.rest_at(address)  # a short job may end and delete the credentials
    must_connect = attached or needs_client
    try:
        if not connection_failure(address.rest):
            return direct
        return _await_connection(cluster) if must_connect else cluster.reconnect()
    except ApplicationGoneError as error:
        # The job client reads the stored result after its first request has failed. Behind a
        # firewall, a direct request would fail only after `client.timeout`.
        return cluster.proxied_rest(address.rest, error.message, error.hint)
    except (PortBlockedError, UnexplainedConnectionError) as error:
        is_usable = not needs_client and cluster.web_proxy.has_answered
        if must_connect and not is_usable and cluster.result(job_id) is None:
            cluster.kill()
            error.detail = (
                f"{error.detail}\n{cluster.application_id} was killed, because the program cannot "
                "continue without this connection"
            )
            raise
        if not must_connect:
            warn_about_port(error, "the job keeps running")
        elif is_usable:
            warn_about_port(error, "the job is followed through YARN's web proxy")
        return cluster.proxied_rest(address.rest, error.message, error.hint)
    except ClusterError as error:
        if must_connect:
            state = f"{cluster.application_id} was not killed, so the job may still be running"
            error.detail = "\n".join(filter(None, (error.detail, state)))
            raise
        if isinstance(error, ClusterUnreachableError):
            warn_about_port(error, "the job may still be running")
        return direct
    except KeyboardInterrupt as interrupt:
        # No interrupt handler knows the job yet, and its IDs have not been printed.
        if needs_client and is_user_interrupt(interrupt):
            cluster.kill()
            print_to_stderr(f"{cluster.application_id} was killed")
        else:
            print_to_stderr(
                f"job {job_id} may still be running: end it with "
                f"`yarn application -kill {cluster.application_id}`"
            )
        raise


def _await_connection(cluster: YarnCluster) -> RestClient:
    """Retry `cluster.reconnect()`, for longer if there is evidence of a failover."""
    started_s = explained_s = time.monotonic()
    has_warned = False
    while True:
        try:
            return cluster.reconnect()
        except (PortBlockedError, ApplicationGoneError):
            raise
        except ClusterError as error:
            now_s = time.monotonic()
            if isinstance(error, UnexplainedConnectionError):
                if now_s - explained_s >= UNREACHABLE_S:
                    raise
            elif now_s - started_s >= LOST_LIMIT_S:
                raise
            else:
                explained_s = now_s
            if isinstance(error, ClusterUnreachableError) and not has_warned:
                warn_about_port(error, f"waiting for {cluster.application_id}")
                has_warned = True
        time.sleep(POLL_S)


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
