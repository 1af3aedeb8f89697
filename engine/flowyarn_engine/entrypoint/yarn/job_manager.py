"""The JobManager in YARN's ApplicationMaster container, started by the `supervisor` module.

In addition to the usual JobManager duties, it requests TaskManagers (`jobmanager.drivers`),
publishes its address on HDFS, and ends the application. It runs a session, a single job, or the
user's program (`modes`). It controls the application through skein, a library that provides the
ApplicationMaster.

The process can end in three ways:

- It ends the application through skein, with a final status, and deletes the application's files.
- It crashes, or it hangs and is killed. The supervisor starts another JobManager, which adopts the
  TaskManagers and recovers the jobs.
- YARN ends the application attempt. The files remain for the next attempt. If there is no next
  attempt, the user's next submission deletes them.
"""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
import shutil
import socket
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.memory import SKEIN_BYTES
from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn.hadoop.application_directory import (
    SECRET_FILE,
    ApplicationDirectory,
    JobManagerAddress,
)
from flowyarn.hadoop.archive_leases import renew_lease
from flowyarn.hadoop.hdfs import filesystem
from flowyarn.hadoop.job_records import JobRecords
from flowyarn.system.addresses import is_loopback, is_wildcard
from flowyarn.system.run_directory import FAILED_CALLS_VARIABLE
from flowyarn.version import __version__
from flowyarn_engine.entrypoint.assembly import coordinator_sinks, create_job_manager, new_epoch
from flowyarn_engine.entrypoint.encryption import (
    ANYWHERE,
    internal_certificates,
    rest_encryption,
)
from flowyarn_engine.entrypoint.high_availability import take_over
from flowyarn_engine.entrypoint.listening import rest_sockets
from flowyarn_engine.entrypoint.memory_watch import watching_memory
from flowyarn_engine.entrypoint.modes import (
    Outcome,
    mode_of,
    outcome_of_result,
    result_of,
    result_of_program,
)
from flowyarn_engine.entrypoint.process import log_file, run_process
from flowyarn_engine.entrypoint.specification import VIRTUAL_MEMORY_VARIABLE, Specification
from flowyarn_engine.entrypoint.yarn.address_space import AddressSpace
from flowyarn_engine.entrypoint.yarn.container import YarnContainer
from flowyarn_engine.entrypoint.yarn.supervisor import (
    HANG_VARIABLE,
    RESTARTS_VARIABLE,
    write_outcome,
)
from flowyarn_engine.entrypoint.yarn.supervisor_heartbeat import SupervisorHeartbeat
from flowyarn_engine.entrypoint.yarn.tokens import DelegationTokenManager, managed_tokens
from flowyarn_engine.jobmanager.drivers import yarn_rest
from flowyarn_engine.jobmanager.drivers.yarn import YarnApplication, YarnDriver
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import DEAD_LETTERS, DefaultStorage
from flowyarn_engine.jobmanager.monitoring.views import JobView
from flowyarn_engine.jobmanager.settings import worker_settings
from flowyarn_engine.jobmanager.storage.failed_call_store import archive_of
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_registry import JobRegistry
from flowyarn_engine.rest.listener import RestServer
from flowyarn_engine.rest.server import SKEIN_ROUTE, create_app, create_proxied_app
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.auth import read_secret, rest_token
from flowyarn_engine.rpc.commands import failure
from flowyarn_engine.rpc.grpc_link import ControlServer
from flowyarn_engine.rpc.link import Acceptor
from flowyarn_engine.rpc.routes import JOB_MANAGER_IP_VARIABLE, find_route
from flowyarn_engine.taskmanager.process.slot_launcher import ProcessLauncher

logger = logging.getLogger("flowyarn_engine.entrypoint.yarn.job_manager")

#: Grace period for canceling jobs at shutdown, in seconds. It does not apply if the process is
#: killed.
END_GRACE_S = 2.0
#: The key of the JobManager's address in skein's key-value store, which skein's web UI shows.
ADDRESS_KEY = "flow.jobmanager"
#: The file that stores the RPC port for the next JobManager in the same container.
_PORT_FILE = "rpc-port"
#: A file that the container has only if skein's Java driver has submitted the application.
_DRIVER_JAR = ".skein.jar"
#: Seconds between checks of the leases on shared archives. A lease marks an uploaded archive as in
#: use, so that cleanup does not delete it.
_LEASE_CHECK_S = 3600.0


async def serve(configuration: Configuration, stop: asyncio.Event) -> None:
    """Run the JobManager until the application or the current attempt ends."""
    timeouts = (options.YARN_DEPLOYMENT_TIMEOUT, options.YARN_HDFS_RETRY_TIMEOUT)
    heartbeat = SupervisorHeartbeat(sum(configuration.get(key).to_seconds() for key in timeouts))
    container = YarnContainer.current()
    if hang := _predecessor_hang(container):
        logger.warning("Replacing a hung JobManager: %s", hang.message)
    _end_with_master(stop)
    yarn = YarnApplication()
    try:
        async with managed_tokens(configuration, container) as tokens:
            attempt = _Attempt(configuration, container, yarn, stop, tokens, heartbeat.started)
            outcome = await attempt.run()
    except FlowyarnError as error:
        if _is_successor(container):
            raise  # let the supervisor retry; failing the application could lose jobs
        logger.exception("The JobManager failed with a fatal error")
        outcome = Outcome("FAILED", str(error))
    if outcome is not None:
        logger.info("Ending the application status=%s", outcome.status)
        write_outcome(container.directory, outcome.status, outcome.diagnostics)
        await asyncio.to_thread(_remove_files, container)
        await yarn.end(outcome.status, outcome.diagnostics)
    yarn.close()


def _restarts_in_place() -> int:
    return int(os.environ.get(RESTARTS_VARIABLE, "0"))


def _predecessor_hang(container: YarnContainer) -> pb.Failure | None:
    """Return the failure of the previous JobManager if the supervisor killed it for hanging."""
    if not (hang := os.environ.get(HANG_VARIABLE)):
        return None
    return failure(
        "JobManagerLost",
        f"the JobManager on {container.host} {hang}",
        hint="jobmanager.err shows where it hung, unless the process was stopped: "
        f"flow logs -yid {container.application_id}",
        location=container.host,
    )


def _is_successor(container: YarnContainer) -> bool:
    """Return whether the application has had a JobManager before this one."""
    return container.attempt > 1 or _restarts_in_place() > 0


def _remove_files(container: YarnContainer) -> None:
    """Delete the application's uploaded files, and then its application directory.

    Clients use the application directory to locate the uploaded files, so it is deleted last.
    """
    try:
        specification = Specification.read(container.directory)
        for base in (specification.staging_url, specification.base_url):
            ApplicationDirectory(filesystem(base), base, container.application_id).remove()
    except FlowyarnError as error:
        logger.warning("Cannot delete the application's files: %s", error)


def _logs(container: YarnContainer) -> dict[str, str]:
    """Return the command and, if known, the URL for reading logs after the application ends."""
    application_id = container.application_id
    logs = {"command": f"flow logs -yid {application_id}"}
    if addresses := yarn_rest.resource_managers():
        logs["url"] = f"{addresses[0]}/cluster/app/{application_id}"
    return logs


def _end_with_master(stop: asyncio.Event) -> None:
    """Set `stop` as soon as the YARN ApplicationMaster (skein's JVM) exits.

    The ApplicationMaster holds the other end of this process's stdin, so its exit is visible
    immediately. YARN detects the exit later, and then deletes the container's files while it
    terminates the processes. Jobs that were still running at that point would fail permanently
    because of the missing files.
    """
    loop, stdin = asyncio.get_running_loop(), sys.stdin.fileno()

    # The ApplicationMaster (skein) never writes to this process's stdin, so stdin becomes readable
    # only at EOF, when skein has exited.
    def ended() -> None:
        loop.remove_reader(stdin)
        stop.set()

    loop.add_reader(stdin, ended)


class _Attempt:
    """One run of the JobManager within an attempt of the YARN application.

    Args:
        configuration: The cluster configuration as shipped by the client.
        container: The container that this process runs in.
        yarn: The client that controls the application.
        killed: Set when this process is asked to terminate or the ApplicationMaster exits.
        tokens: Refreshes the HDFS delegation tokens. If None, they are not replaced.
        on_started: Called once the JobManager has recovered its jobs and published its address.
    """

    def __init__(
        self,
        configuration: Configuration,
        container: YarnContainer,
        yarn: YarnApplication,
        killed: asyncio.Event,
        tokens: DelegationTokenManager | None,
        on_started: Callable[[], None],
    ) -> None:
        self._on_started = on_started
        self._container = container
        self._tokens = tokens
        self._configuration = in_container(configuration, container)
        self._yarn = yarn
        self._killed = killed
        self._stop_requested = asyncio.Event()
        self._specification = Specification.read(container.directory)
        self._secret = read_secret((container.directory / SECRET_FILE).resolve())
        self._token = configuration.get(options.REST_TOKEN) or rest_token(self._secret)
        self._encryption = rest_encryption(self._configuration, self._secret, ANYWHERE)
        self._mode = mode_of(self._specification, container.directory, container.application_id)
        self._files = asyncio.ensure_future(asyncio.to_thread(self._open_directory))

    async def run(self) -> Outcome | None:
        """Run the JobManager for this YARN attempt and return the application's outcome.

        Return None if only the attempt has ended. YARN then decides whether to start another
        attempt.
        """
        if _is_successor(self._container):
            directory = await self._files
            result_id = self._mode.job_id or self._container.application_id
            result = await asyncio.to_thread(directory.read_result, result_id)
            if result is not None:
                logger.info("The job already terminated in an earlier attempt")
                return outcome_of_result(result)
        # A killed JobManager in this container leaves its blobs and its coordinators' files behind.
        scratch = self._container.directory / "jobmanager-tmp"
        await asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True)
        scratch.mkdir(mode=0o700, exist_ok=True)
        launcher = ProcessLauncher(sys.executable, coordinator_sinks, str(scratch))
        try:
            with tempfile.TemporaryDirectory(prefix="blobs-", dir=scratch) as blobs:
                return await self._serve(launcher, Path(blobs))
        finally:
            await launcher.close()

    async def _serve(self, launcher: ProcessLauncher, blobs: Path) -> Outcome | None:
        """Start the servers and the JobManager, run the deployment mode, and shut down."""
        container, configuration = self._container, self._configuration
        persistence = await self._take_over()
        epoch = new_epoch(persistence)
        control = ControlServer(
            secret=self._secret,
            epoch=epoch,
            accept=lambda link: accept(link),
            blobs=lambda digest: job_manager.blob(digest),
            rest_url=lambda: rest_url,
        )
        port, has_previous_port = self._listen(control)
        rpc = f"{container.host}:{port}"
        survivors = await self._yarn.call(partial(self._yarn.survivors, has_previous_port))
        driver = await self._create_driver(rpc, survivors)
        job_manager = create_job_manager(
            configuration,
            epoch=epoch,
            restarts=persistence.epoch - 1,
            launcher=launcher,
            blob_directory=blobs,
            checkpoints=DefaultStorage(
                f"{self._specification.base_url}/checkpoints",
                shared=True,
                savepoints=f"{self._specification.base_url}/savepoints",
                dead_letters=f"{self._specification.base_url}/{DEAD_LETTERS}",
                shuffle=(await self._files).url,
            ),
            persistence=persistence,
            driver=driver,
            admit=AddressSpace(self._specification.master_virtual_memory_mib).admit,
            workers=worker_settings(
                configuration,
                minimum=self._specification.minimum_workers(configuration),
                prefix=f"taskmanager-{persistence.epoch}-",
                adopted=survivors,
            ),
            logs=_logs(container),
        )
        listeners = rest_sockets(configuration)
        rest_port = listeners[0].getsockname()[1]
        proxy_listener = socket.create_server(("127.0.0.1", 0))
        proxied_port = proxy_listener.getsockname()[1]
        direct, proxied = self._rest_servers(job_manager, listeners, proxy_listener)
        scheme = "https" if self._encryption else "http"
        rest_url = f"{scheme}://{container.host}:{rest_port}"
        accept: Acceptor = job_manager.connections.accept
        if self._tokens:
            accept = self._tokens.wrap_acceptor(accept)
        job_manager.start()
        await job_manager.recover(is_failure=True, cause=_predecessor_hang(container))
        await control.start()
        for server in (direct, proxied):
            server.start()
        log_format = "JobManager is up version=%s epoch=%s rpc=%s rest=%s"
        logger.info(log_format, __version__, job_manager.epoch, rpc, rest_url)
        address = JobManagerAddress(
            application_id=container.application_id,
            attempt=container.attempt,
            epoch=job_manager.epoch,
            mode=self._specification.mode,
            rest=rest_url,
            rpc=rpc,
            job_id=self._mode.job_id,
        )
        leases = asyncio.ensure_future(self._renew_leases(job_manager))
        outcome = None
        try:
            with watching_memory(configuration, SKEIN_BYTES):
                outcome = await self._wait_for_outcome(
                    job_manager, persistence, address, proxied_port
                )
            if outcome is not None:
                write_outcome(container.directory, outcome.status, outcome.diagnostics)
            return outcome
        finally:
            leases.cancel()
            killed = self._killed.is_set()
            logger.info("Shutting down the JobManager%s", " immediately" if killed else "")
            if outcome is None:
                job_manager.abandon()  # the next JobManager recovers the jobs
            await job_manager.close(
                "the application is shutting down", 0.0 if killed else END_GRACE_S
            )
            await driver.close()
            if not killed:
                await control.stop()
                await asyncio.gather(direct.close(), proxied.close())

    async def _create_driver(self, rpc: str, survivors: dict[str, str]) -> YarnDriver:
        """Create the driver, and adopt the TaskManagers of the previous JobManager."""
        container, configuration = self._container, self._configuration
        if survivors:
            logger.info("Adopting TaskManagers %s", ", ".join(survivors))
        own_ip = await asyncio.to_thread(_own_ip, configuration, container)
        job_manager_mib = self._specification.master_memory_mib
        checks_queue = configuration.get(options.YARN_QUEUE_CHECK)
        driver = YarnDriver(
            self._yarn,
            {
                "FLOW_JOBMANAGER": rpc,
                JOB_MANAGER_IP_VARIABLE: own_ip,
                VIRTUAL_MEMORY_VARIABLE: str(self._specification.worker_virtual_memory_mib),
            },
            memory_mib=self._specification.worker_memory_mib,
            application_id=container.application_id,
            resource_managers=yarn_rest.resource_managers(),
            job_manager_mib=job_manager_mib if checks_queue else None,
            directory=await self._files,
        )
        driver.adopt(survivors)
        return driver

    def _listen(self, control: ControlServer) -> tuple[int, bool]:
        """Bind the RPC port. Return it and whether the previous JobManager used the same port."""
        configuration, port_file = self._configuration, self._container.directory / _PORT_FILE
        ports = configuration.get(options.YARN_MASTER_PORT)
        if configuration.contains(options.HA_PORT):
            ports = [configuration.get(options.HA_PORT)]
        # Try the previous JobManager's port first, because its TaskManagers keep reconnecting to
        # that port.
        previous = (
            [int(text) for text in port_file.read_text().split()] if port_file.exists() else []
        )
        host = configuration.get(options.JOBMANAGER_BIND_HOST)
        certificates = internal_certificates(configuration, self._secret, ANYWHERE)
        for candidate in (*previous, *ports):
            with suppress(ClusterError):
                port = control.listen(host, candidate, certificates)
                port_file.write_text(str(port))
                return port, port in previous
        raise ClusterError(
            f"no port in {options.YARN_MASTER_PORT.key} is available on {self._container.host}",
            hint="configure a larger range, such as 50100-50200",
        )

    async def _take_over(self) -> JobPersistence:
        """Become the leader of the application's job store."""
        directory, storage_dir = await self._files, self._configuration.get(options.HA_STORAGE_DIR)
        registry = JobRegistry(
            JobRecords(self._specification.base_url),
            self._container.application_id,
            partial(yarn_rest.has_ended, yarn_rest.resource_managers()),
            self._configuration,
        )
        url = await asyncio.to_thread(directory.job_store, storage_dir)
        is_awaited = self._configuration.get(options.YARN_ATTEMPTS) > 1
        return await take_over(url, is_awaited, registry)

    async def _renew_leases(self, job_manager: JobManager) -> None:
        """Periodically mark the shared archives as in use, so that cleanup does not delete them.

        New containers and slots still need these archives.
        """
        while True:
            await asyncio.sleep(_LEASE_CHECK_S)
            for url in {*self._specification.archives, *job_manager.stored_archives()}:
                try:
                    now_ms = job_manager.now_ms()
                    await asyncio.to_thread(renew_lease, filesystem(url), url, now_ms)
                except (FlowyarnError, OSError) as error:
                    logger.warning("Cannot renew the lease of %s; retrying later: %s", url, error)

    def _rest_servers(
        self,
        job_manager: JobManager,
        listeners: list[socket.socket],
        proxy_listener: socket.socket,
    ) -> tuple[RestServer, RestServer]:
        """Create the token-protected REST server and the loopback server for YARN's proxies."""
        configuration, stop = self._configuration, self._stop_requested.set
        log = log_file(configuration, "jobmanager")
        app = create_app(
            job_manager,
            configuration,
            token=self._token,
            token_for_all=True,  # the token is required even if the address is bound to loopback
            log_file=log,
            shut_down=stop,
        )
        direct = RestServer(app, listeners, self._encryption and self._encryption.context)
        self._prefix = secrets.token_hex(16)
        proxied_app = create_proxied_app(
            job_manager, configuration, prefix=self._prefix, log_file=log, shut_down=stop
        )
        return direct, RestServer(proxied_app, [proxy_listener])

    async def _wait_for_outcome(
        self,
        job_manager: JobManager,
        persistence: JobPersistence,
        address: JobManagerAddress,
        proxied_port: int,
    ) -> Outcome | None:
        announced = asyncio.ensure_future(self._announce(address, proxied_port))
        work = asyncio.ensure_future(
            self._mode.run(job_manager, address.rest, self._store_job_result)
        )
        killed = asyncio.ensure_future(self._killed.wait())
        stopped = asyncio.ensure_future(self._stop_requested.wait())
        waiting: set[asyncio.Future[Any]] = {work, killed, stopped, announced, persistence.deposed}
        try:
            while True:
                done, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
                if killed in done or persistence.deposed in done:
                    job_manager.abandon()  # another attempt has taken over, or will
                    return None
                if announced in done:
                    # Raise any error from publishing the JobManager's address, because clients
                    # cannot find the cluster without it.
                    announced.result()
                    waiting.discard(announced)
                if work in done:
                    await announced
                    return await self._store_outcome(work.result())
                if stopped in done:
                    return await self._stopped(work)
        finally:
            for future in waiting:
                future.cancel()

    async def _store_outcome(self, outcome: Outcome) -> Outcome:
        """Return the outcome, after storing it on HDFS if the user's program did not succeed.

        If YARN misses the outcome and starts another attempt, that attempt reads the stored
        outcome.
        """
        if outcome.status != "SUCCEEDED" and not self._mode.job_id:
            name, application_id = self._specification.name, self._container.application_id
            result = result_of_program(outcome, application_id, name)
            await asyncio.to_thread((await self._files).write_result, result)
        return outcome

    async def _stopped(self, work: asyncio.Future[Outcome]) -> Outcome:
        """Handle a shutdown request by canceling `work`, and return the outcome."""
        work.cancel()
        await asyncio.wait([work], timeout=END_GRACE_S)
        if work.done() and not work.cancelled():
            return work.result()
        return Outcome("SUCCEEDED", "stopped on request")

    # ----------------------------------------------------------------------- published information

    def _open_directory(self) -> ApplicationDirectory:
        """Create and return the application's directory on HDFS. This call blocks."""
        base = self._specification.base_url
        directory = ApplicationDirectory(filesystem(base), base, self._container.application_id)
        directory.create()
        if (self._container.directory / _DRIVER_JAR).exists():
            # skein's driver makes the ApplicationMaster delete the uploads when it exits. An
            # ApplicationMaster that YARN has replaced would delete its successor's files.
            staging = self._specification.staging_url
            ApplicationDirectory(filesystem(staging), staging, directory.application_id).protect()
        return directory

    async def _announce(self, address: JobManagerAddress, proxied_port: int) -> None:
        """Publish the JobManager's address on HDFS, to skein's clients, and to YARN's proxies."""
        # Omit the trailing slash from the proxy target. The server can then tell whether the
        # browser's URL ends with a slash, and redirect the browser if it does not.
        target = f"http://127.0.0.1:{proxied_port}/{self._prefix}"
        proxy = await self._yarn.add_page(SKEIN_ROUTE, target, "flowyarn")
        address = replace(address, proxy=f"{proxy}/")
        directory = await self._files
        await self._mode.wait_until_ready()
        await asyncio.to_thread(self._write_address, directory, address)
        await self._yarn.publish(ADDRESS_KEY, address.to_json())
        self._on_started()
        logger.info("Published the JobManager address proxy=%s directory=%s", proxy, directory.url)

    def _write_address(self, directory: ApplicationDirectory, address: JobManagerAddress) -> None:
        authority = self._encryption.authority if self._encryption else b""
        directory.write_credentials(self._token, authority)
        directory.write_address(address)

    async def _store_job_result(self, job: JobView) -> None:
        result = result_of(job, self._container.application_id)
        directory = await self._files
        if (failed_calls := await asyncio.to_thread(archive_of, job.id)) is not None:
            await asyncio.to_thread(directory.write_failed_calls, job.id, failed_calls)
        await asyncio.to_thread(directory.write_result, result)


def _own_ip(configuration: Configuration, container: YarnContainer) -> str:
    """Return this node's IP address for nodes that cannot resolve its name, or "" if unknown."""
    bind_host = configuration.get(options.JOBMANAGER_BIND_HOST)
    servers = [(container.host if is_wildcard(bind_host) else bind_host, 1)]
    # The node's own name may resolve to a loopback address, such as 127.0.1.1 on Debian.
    for url in map(urlsplit, yarn_rest.resource_managers()):
        servers.append((url.hostname or "", url.port or 1))
    for host, port in servers:
        with suppress(OSError):
            if not is_loopback(address := find_route(host, port).local):
                return address
    return ""


def in_container(configuration: Configuration, container: YarnContainer) -> Configuration:
    """Return the configuration with this container's JobManager addresses and secret file."""
    overrides = {
        options.JOBMANAGER_ADDRESS.key: container.host,
        options.JOBMANAGER_PORT.key: "0",
        options.REST_ADDRESS.key: container.host,
        options.SECRET_FILE.key: str((container.directory / SECRET_FILE).resolve()),
    }
    for option, value in (
        (options.JOBMANAGER_BIND_HOST, ANYWHERE),
        (options.REST_BIND_ADDRESS, ANYWHERE),
        (options.REST_BIND_PORT, "0"),
    ):
        if not configuration.contains(option):
            overrides[option.key] = value
    return Configuration({**configuration.to_dict(), **overrides})


def main() -> int:
    """Run the JobManager process and return its exit code."""
    container = YarnContainer.current()
    container.set_up_process("jobmanager")
    # Store failed calls (the recorded arguments of user functions that raised) in the container's
    # directory. YARN deletes these local copies with the container, so clients read them from HDFS.
    os.environ[FAILED_CALLS_VARIABLE] = str(container.directory / "failed-calls")
    return run_process("jobmanager", serve)


if __name__ == "__main__":
    sys.exit(main())
