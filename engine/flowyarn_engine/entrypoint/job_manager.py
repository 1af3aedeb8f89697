"""The JobManager process.

The JobManager, the gRPC server for TaskManagers and the REST server share one asyncio event loop.
Run the process with:

    python -m flowyarn_engine.entrypoint.job_manager [--configDir F] [-D k=v]
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import (
    ClusterError,
    ConfigurationError,
    FlowyarnError,
    OutputError,
)
from flowyarn.system.addresses import host_and_port, is_loopback
from flowyarn.system.run_directory import ADDRESS_FILES, socket_path
from flowyarn.system.text import printable
from flowyarn.version import __version__
from flowyarn_engine.checkpoint.store import NotLeaderError
from flowyarn_engine.entrypoint.assembly import coordinator_sinks, create_job_manager, new_epoch
from flowyarn_engine.entrypoint.encryption import internal_certificates
from flowyarn_engine.entrypoint.high_availability import (
    cluster_directory,
    default_checkpoint_storage,
    default_directory,
    lock_cluster_directory,
    take_over,
)
from flowyarn_engine.entrypoint.leader_election import (
    RETRY_S,
    Leadership,
    zookeeper_election,
)
from flowyarn_engine.entrypoint.listening import reserve_port, rest_sockets
from flowyarn_engine.entrypoint.memory_watch import watching_memory
from flowyarn_engine.entrypoint.process import (
    announce_ready,
    cancel_exit_deadline,
    end_within,
    log_file,
    run_process,
    secret_file,
)
from flowyarn_engine.entrypoint.rest_servers import (
    advertised_host,
    advertised_url,
    private_json_file,
    rest_servers,
)
from flowyarn_engine.jobmanager.drivers.driver import WorkerDriver
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import temporary_storage
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerSettings
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.rest.server import create_app
from flowyarn_engine.rpc.auth import read_or_create_secret
from flowyarn_engine.rpc.grpc_link import ControlServer
from flowyarn_engine.rpc.zookeeper import LeaderAddress, is_elected
from flowyarn_engine.taskmanager.process.slot_launcher import ProcessLauncher

logger = logging.getLogger("flowyarn_engine.entrypoint.job_manager")

#: Timeout for a JobManager to shut down or return to standby, in seconds. It includes 2 s for jobs
#: to commit their last results. It must be shorter than the time that
#: `flowyarn/deployment/standalone.py` waits for the process to exit.
END_S: Final = 12.0


class LeaderContext(NamedTuple):
    """The resources that a deployment framework provides to the leading JobManager.

    Attributes:
        driver: Starts TaskManagers.
        workers: The settings for requesting TaskManagers.
        listener: A socket that only the cluster's owner can reach.
    """

    driver: WorkerDriver
    workers: WorkerSettings
    listener: socket.socket


class Framework(Protocol):
    """A deployment framework, such as Kubernetes, that manages cluster processes.

    A standalone cluster uses the start scripts instead, and YARN has its own entry point.

    Attributes:
        election: Opens a leader election session. If None, the framework provides no election.
    """

    election: Callable[[], AbstractAsyncContextManager[Leadership]] | None

    async def lead(self) -> LeaderContext:
        """Return the leader's resources. Called when this process becomes the leader."""
        ...

    async def run(self, job_manager: JobManager) -> None:
        """Run the cluster's workload. The cluster shuts down when this method returns."""
        ...

    async def end(self) -> None:
        """Shut down the cluster. This process remains the leader until then."""
        ...


async def serve(
    configuration: Configuration, stop: asyncio.Event, framework: Framework | None = None
) -> None:
    """Run a JobManager until `stop` is set or its cluster shuts down.

    With leader election, the JobManager is on standby until it is elected, and returns to standby
    when it loses leadership. An unreachable service, such as ZooKeeper, is fatal only at startup.
    Once the JobManager has been on standby or has been the leader, it retries instead.

    Args:
        configuration: The cluster configuration.
        stop: Set this event to stop the process.
        framework: Provides TaskManagers. If None, they are started externally.

    Raises:
        ClusterError: If a port is in use, ZooKeeper does not respond, or another cluster has taken
            over the jobs.
        AuthenticationError: If the secret file cannot be trusted.
        ConfigurationError: If the high availability options are invalid, for example if leader
            election is enabled without a storage directory.
    """
    election = framework.election if framework else None
    if is_elected(configuration):
        election = partial(zookeeper_election, configuration)
    elif election is None and configuration.get(options.HA_TYPE) == "kubernetes":
        raise ConfigurationError(
            f"{options.HA_TYPE.key}: kubernetes requires a JobManager in a Kubernetes pod",
            hint="use `zookeeper` to elect a leader among standalone processes",
        )
    if election is None:
        await _lead(configuration, stop, framework=framework)
        return
    if cluster_directory(configuration) is None:
        raise ConfigurationError(
            f"{options.HA_STORAGE_DIR.key} is not set",
            detail="standby JobManagers need this directory to recover the leader's jobs",
            hint="use a directory that all JobManagers can access: hdfs://... or a shared disk",
        )
    if configuration.get(options.HA_SKIP_JOB_RECOVERY):
        raise ConfigurationError(
            f"{options.HA_SKIP_JOB_RECOVERY.key} is not supported with leader election",
            detail="each new leader would suspend the jobs of its predecessor",
        )
    stopping = asyncio.ensure_future(stop.wait())
    has_started = is_another_cluster = False
    while not stop.is_set():
        # Cancel the forced exit that guards against a hanging shutdown. The resources of this
        # process's previous term as leader are closed by now.
        cancel_exit_deadline()
        try:
            async with election() as leadership:
                announce_ready()
                winning = asyncio.ensure_future(leadership.win())
                await asyncio.wait((winning, stopping), return_when=asyncio.FIRST_COMPLETED)
                if stop.is_set():
                    winning.cancel()
                    return
                has_started |= await winning
                try:
                    await _lead(configuration, stop, leadership, framework)
                except NotLeaderError:
                    # If this process still leads its own election, the leader of another cluster
                    # has taken over the jobs. Do not retry in that case, because the two leaders
                    # would keep taking the jobs from each other.
                    is_another_cluster = await leadership.is_still_leader()
                    raise
                has_started = True
        except NotLeaderError as error:
            if is_another_cluster:
                raise
            has_started = True
            logger.warning("%s", error)
        except (
            ClusterError,
            OutputError,
        ) as error:  # errors from ZooKeeper or the job directory
            if not has_started:
                raise
            logger.warning("%s", error)
            await asyncio.wait((stopping,), timeout=RETRY_S)


async def _lead(
    configuration: Configuration,
    stop: asyncio.Event,
    leadership: Leadership | None = None,
    framework: Framework | None = None,
) -> None:
    """Run as the leading JobManager until `stop` is set or leadership is lost."""
    secret = read_or_create_secret(secret_file(configuration))
    on_one_machine = is_loopback(configuration.get(options.JOBMANAGER_BIND_HOST))
    checkpoints = temporary_storage(configuration, shared=on_one_machine)
    directory, persistence = cluster_directory(configuration), None
    is_configured = directory is not None
    if not (is_configured or framework):
        directory = default_directory(configuration)
    with contextlib.ExitStack() as resources:
        blobs = resources.enter_context(tempfile.TemporaryDirectory(prefix="flowyarn-blobs-"))
        # Open the REST ports first. If another JobManager uses one of them, this process must fail
        # before it takes over the jobs.
        listeners = [resources.enter_context(listener) for listener in rest_sockets(configuration)]
        if directory is not None:
            try:
                resources.enter_context(lock_cluster_directory(directory, leadership is not None))
                persistence = await take_over(directory, awaited=is_configured)
                checkpoints = default_checkpoint_storage(directory, on_one_machine)
            except FlowyarnError as error:
                if is_configured:
                    raise
                logger.warning("Jobs will not outlive this JobManager: %s", error)
        leader_context = await framework.lead() if framework else None
        launcher = ProcessLauncher(sys.executable, coordinator_sinks)
        launcher.warm_up()  # makes the first job start faster
        # The launcher's zygote (the template process that it forks from) removes the blob
        # directory, even if this process is killed.
        launcher.remove_at_end(Path(blobs))
        job_manager = create_job_manager(
            configuration,
            epoch=new_epoch(persistence),
            launcher=launcher,
            blob_directory=Path(blobs),
            checkpoints=checkpoints,
            persistence=persistence,
            driver=leader_context and leader_context.driver,
            workers=leader_context and leader_context.workers,
        )
        owners = [resources.enter_context(leader_context.listener)] if leader_context else []
        work = partial(framework.run, job_manager) if framework else None
        serving = _serve(
            job_manager,
            configuration,
            secret,
            listeners,
            owners,
            persistence,
            leadership,
            work,
            stop,
        )
        try:
            shutdown_requested = await serving
        except FlowyarnError:
            job_manager.abandon()
            await job_manager.close()
            raise
        finally:
            await launcher.close()
            if leader_context is not None:
                await leader_context.driver.close()
        if shutdown_requested and framework is not None:
            await framework.end()


async def _serve(
    job_manager: JobManager,
    configuration: Configuration,
    secret: bytes,
    listeners: list[socket.socket],
    owners: list[socket.socket],
    persistence: JobPersistence | None,
    leadership: Leadership | None,
    work: Callable[[], Coroutine[Any, Any, None]] | None,
    stop: asyncio.Event,
) -> bool:
    """Recover the jobs, open the ports, announce readiness and serve until stopped.

    Returns:
        Whether the whole cluster must shut down.
    """
    bind_host = configuration.get(options.JOBMANAGER_BIND_HOST)
    certificates = internal_certificates(configuration, secret, bind_host)
    with contextlib.ExitStack() as sockets:
        rest_url = advertised_url(configuration, secret, listeners)
        control = ControlServer(
            secret=secret,
            epoch=job_manager.epoch,
            accept=job_manager.connections.accept,
            blobs=job_manager.blob,
            rest_url=lambda: rest_url,
        )
        job_manager.start()
        await job_manager.recover(begins_empty=configuration.get(options.HA_SKIP_JOB_RECOVERY))
        port = configuration.get(options.HA_PORT if leadership else options.JOBMANAGER_PORT)
        if certificates is None and is_loopback(bind_host):
            # Local connections use a Unix socket whose name contains the port number. Bind the TCP
            # port without listening on it, so that no other server can choose the same name.
            port = sockets.enter_context(reserve_port(bind_host, port)).getsockname()[1]
        else:
            port = control.listen(bind_host, port, certificates)
        control.listen_at(socket_path("rpc", port))
        await control.start()
        shutdown_requested = asyncio.Event()  # set to shut down the whole cluster and its jobs

        def end_cluster() -> None:
            shutdown_requested.set()
            stop.set()

        app = partial(
            create_app,
            job_manager,
            configuration,
            log_file=log_file(configuration, "jobmanager"),
            shut_down=end_cluster,
        )
        servers = rest_servers(app, configuration, secret, listeners, sockets, owners)
        serving = [item.start() for item in servers.both]
        rpc = host_and_port(advertised_host(configuration, options.JOBMANAGER_ADDRESS), port)
        logger.info(
            "JobManager is up version=%s epoch=%s rpc=%s rest=%s",
            __version__,
            job_manager.epoch,
            rpc,
            rest_url,
        )
        try:
            with _address_file(rest_url, rpc), watching_memory(configuration):
                announce_ready()
                waiting: list[asyncio.Future[Any]] = [asyncio.ensure_future(stop.wait())]
                ends: list[asyncio.Future[Any]] = [*waiting, *serving]
                if leadership is not None:
                    waiting.append(asyncio.ensure_future(leadership.lost.wait()))
                    ends.append(waiting[-1])
                    # Publish the leader's address in the background, so that this process can stop
                    # even if ZooKeeper is unavailable.
                    address = LeaderAddress(rest_url, rpc)
                    waiting.append(asyncio.ensure_future(leadership.announce(address)))
                if persistence is not None:
                    ends.append(persistence.deposed)
                if work is not None:
                    waiting.append(asyncio.ensure_future(work()))
                    ends.append(waiting[-1])
                done, _ = await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
                if work is not None and waiting[-1] in done:
                    waiting[-1].result()
                    shutdown_requested.set()
                for item in waiting:
                    item.cancel()
        finally:
            logger.info("JobManager is shutting down")
            end_within(END_S)
            if persistence is not None and not (stop.is_set() or shutdown_requested.is_set()):
                job_manager.abandon()  # leave the jobs to the next leading JobManager
            await job_manager.close(will_restart=not shutdown_requested.is_set())
            _record_suspended_jobs(job_manager)
            await control.stop()
            await asyncio.gather(*(item.close() for item in servers.both))
        if persistence is not None and persistence.deposed.done():
            raise persistence.deposed.result()
        return shutdown_requested.is_set()


@contextlib.contextmanager
def _address_file(rest_url: str, rpc: str) -> Iterator[None]:
    """Write the cluster's address to a file, so that this user's clients can discover it.

    See client/discovery.py.
    """
    directory = os.environ.get("FLOW_PID_DIR")
    if not directory:
        yield
        return
    address = {"rest": rest_url, "rpc": rpc, "pid": os.getpid()}
    with private_json_file(Path(directory, ADDRESS_FILES.replace("*", str(os.getpid()))), address):
        yield


def _record_suspended_jobs(job_manager: JobManager) -> None:
    """Write a file that lists the suspended jobs that the next JobManager will resume.

    `flow cluster stop` reads this file.
    """
    directory = os.environ.get("FLOW_PID_DIR")
    waiting = [job for job in job_manager.jobs() if job_manager.ends.outlives_us(job.id)]
    if not directory or not waiting:
        return
    lines = []
    for job in waiting:
        checkpoints = job.checkpoints
        checkpoint_directory = (
            checkpoints.directory if checkpoints and checkpoints.resumable else ""
        )
        resume_hint = (
            f"; to resume it elsewhere, use `flow run -s {checkpoint_directory} ...`"
            if checkpoint_directory
            else ""
        )
        lines.append(f"Job {job.id} ({job.name}) is suspended.")
        lines.append(f"  It resumes at the next cluster start{resume_hint}.")
    with contextlib.suppress(OSError):
        path = Path(directory, f"flowyarn-{os.getpid()}-standalone.left")
        path.write_text(printable("\n".join(lines), lines=True) + "\n")


def main() -> int:
    """Run the JobManager process and return its exit code."""
    return run_process("jobmanager", serve, end_s=END_S)


if __name__ == "__main__":
    sys.exit(main())
