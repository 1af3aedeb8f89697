"""A JobManager in a pod: `python -m flowyarn_engine.entrypoint.kubernetes.job_manager`.

This is the standard JobManager, which additionally requests TaskManagers from Kubernetes. When the
cluster shuts down, the JobManager deletes its Deployment, and with it all of the cluster's
resources.

If the pod dies, the Deployment replaces it. If jobs are persisted (`high-availability.storageDir`),
the new JobManager resumes them on new TaskManagers.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import signal
import socket
import sys
import time
import zipfile
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError, ClusterUnreachableError, FlowyarnError
from flowyarn.io.filesystems import open_input, remove
from flowyarn.kubernetes.api import KubernetesApi
from flowyarn.kubernetes.layout import (
    APPLICATION,
    OWNER_PORT,
    PROGRAM_DIRECTORY,
    PROGRAM_FILE,
    PROGRAM_URL_FILE,
    REST_PORT,
    RPC_PORT,
    TASK_MANAGER_FILE,
    owner_of,
    selector_of,
)
from flowyarn.kubernetes.pods import is_ready
from flowyarn.system.addresses import host_and_port
from flowyarn.system.clock import SystemClock
from flowyarn_engine.entrypoint import job_manager as entry
from flowyarn_engine.entrypoint.encryption import ANYWHERE
from flowyarn_engine.entrypoint.kubernetes.lease import lease_election
from flowyarn_engine.entrypoint.kubernetes.pod import KubernetesPod
from flowyarn_engine.entrypoint.leader_election import Leadership
from flowyarn_engine.entrypoint.modes import Outcome, mode_of
from flowyarn_engine.entrypoint.process import cancel_exit_deadline, run_process
from flowyarn_engine.entrypoint.specification import Specification
from flowyarn_engine.jobmanager.drivers.kubernetes import KubernetesDriver
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import JobView
from flowyarn_engine.jobmanager.settings import worker_settings

Election = Callable[[], AbstractAsyncContextManager[Leadership]]

logger = logging.getLogger("flowyarn_engine.entrypoint.kubernetes.job_manager")

#: `CONNECT_ATTEMPTS` is the number of attempts to reach the Kubernetes API server at startup.
#: `RETRY_S` is the delay between attempts, in seconds.
CONNECT_ATTEMPTS: Final = 30
RETRY_S: Final = 2.0
#: Seconds to wait for Kubernetes to report this pod as ready.
POD_READY_TIMEOUT_S: Final = 15
#: Seconds between attempts to delete the cluster's Deployment at shutdown. The attempts continue
#: until this pod receives SIGTERM.
DELETE_S: Final = 10.0
#: Maximum length of a Kubernetes event message.
_MESSAGE_CHARS_MAX: Final = 1024


async def serve(configuration: Configuration, stop: asyncio.Event) -> None:
    """Run the JobManager until `stop` is set or the cluster shuts down."""
    pod = KubernetesPod.current()
    cluster = await asyncio.to_thread(_Cluster, configuration, pod)
    overrides = {
        options.JOBMANAGER_ADDRESS.key: pod.ip,
        options.JOBMANAGER_BIND_HOST.key: ANYWHERE,
        options.JOBMANAGER_PORT.key: str(RPC_PORT),
        options.HA_PORT.key: str(RPC_PORT),
        options.REST_ADDRESS.key: f"{cluster.id}-rest.{cluster.api.namespace}",
        options.REST_BIND_ADDRESS.key: ANYWHERE,
        options.REST_PORT.key: str(REST_PORT),
        options.REST_BIND_PORT.key: str(REST_PORT),
        options.SECRET_FILE.key: str(pod.copy_secret()),
        options.TMP_DIRS.key: configuration.get(options.TMP_DIRS) or str(pod.directory),
    }
    if not configuration.contains(options.HA_CLUSTER_ID):
        overrides[options.HA_CLUSTER_ID.key] = f"{cluster.api.namespace}-{cluster.id}"
    await entry.serve(Configuration({**configuration.to_dict(), **overrides}), stop, cluster)


class _Cluster:
    """The JobManager's integration with Kubernetes, implementing the `Framework` protocol.

    The constructor makes blocking calls to the Kubernetes API.

    Args:
        configuration: The configuration shipped by the client.
        pod: The pod of this process.

    Raises:
        ClusterError: If Kubernetes rejects a request or the cluster's Deployment no longer exists.
    """

    def __init__(self, configuration: Configuration, pod: KubernetesPod) -> None:
        self.api = KubernetesApi.of(configuration.to_dict())
        self.id = configuration.get(options.KUBERNETES_CLUSTER_ID) or ""
        deployment = self._deployment()
        if deployment is None:
            raise ClusterError(f"the Deployment {self.id} of this cluster no longer exists")
        self._owner = owner_of(deployment)
        self._pod = pod
        self._selector = selector_of(self.id, "taskmanager")
        self._outcome: Outcome | None = None
        #: The file that contains the URL of the user's packaged program. It exists only if the
        #: program is too large to ship with the configuration.
        self._program_url_file = pod.configuration / PROGRAM_URL_FILE
        self._configuration = configuration
        self.election: Election | None = None
        if configuration.get(options.HA_TYPE) == "kubernetes":
            self.election = partial(lease_election, self.api, self._owner, pod.name, configuration)
        specification = Specification.read(pod.configuration)
        if specification.mode == APPLICATION:
            self._unpack_program()
        self._mode = mode_of(specification, pod.directory, deployment["metadata"]["uid"])

    async def lead(self) -> entry.LeaderContext:
        driver = KubernetesDriver(
            self.api,
            json.loads((self._pod.configuration / TASK_MANAGER_FILE).read_text()),
            environ={"FLOW_JOBMANAGER": host_and_port(self._pod.ip, RPC_PORT)},
            owner=self._owner,
            selector=self._selector,
        )
        get = self._configuration.get
        number = await asyncio.to_thread(self._number)
        workers = worker_settings(
            self._configuration,
            minimum=-(-get(options.SLOTS_MIN) // get(options.TASK_SLOTS)),
            prefix=f"{self.id}-taskmanager-{number}-",
        )
        listener = socket.create_server(("127.0.0.1", OWNER_PORT))
        return entry.LeaderContext(driver, workers, listener)

    def _deployment(self) -> dict[str, Any] | None:
        """Fetch the Deployment with retries, because the pod's network may not be up yet."""
        for _ in range(CONNECT_ATTEMPTS - 1):
            try:
                return self.api.get("deployment", self.id)
            except ClusterUnreachableError as error:
                logger.warning("%s", error)
                time.sleep(RETRY_S)
        return self.api.get("deployment", self.id)

    async def run(self, job_manager: JobManager) -> None:
        # In application mode, the user's program runs in this pod. It derives the path of the REST
        # server's Unix socket from this localhost URL.
        self._outcome = await self._mode.run(
            job_manager, f"http://localhost:{REST_PORT}", _discard_result
        )
        await asyncio.to_thread(self._wait_until_seen)

    def _wait_until_seen(self) -> None:
        """Wait until Kubernetes reports this pod as ready.

        A short program may end before Kubernetes, and therefore the client, sees the pod as ready.
        """
        for _ in range(POD_READY_TIMEOUT_S):
            with contextlib.suppress(ClusterError):
                pod = self.api.get("pod", self._pod.name)
                if pod is None or is_ready(pod):
                    break
            time.sleep(1)
        # Allow time for the polling client to see that the pod is ready.
        time.sleep(1)

    async def end(self) -> None:
        """Delete the cluster's Deployment and wait for Kubernetes to send SIGTERM.

        If this process exited earlier, Kubernetes would restart the pod.
        """
        cancel_exit_deadline()
        killed = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, killed.set)
        if self._outcome is not None:
            logger.info("Application ended: %s", self._outcome)
            await asyncio.to_thread(self._publish, self._outcome)
        if self._program_url_file.exists():
            with contextlib.suppress(FlowyarnError):
                await asyncio.to_thread(remove, self._program_url_file.read_text())
        sigterm_wait = asyncio.ensure_future(killed.wait())
        while not killed.is_set():
            try:
                await asyncio.to_thread(self.api.delete, "deployment", self.id)
            except ClusterError as error:
                # If this process ended now, Kubernetes would start the pod again.
                logger.warning("Cannot delete the cluster's Deployment; retrying: %s", error)
            await asyncio.wait([sigterm_wait], timeout=DELETE_S)

    def _publish(self, outcome: Outcome) -> None:
        """Publish the application's outcome as a Kubernetes event, which outlives the cluster."""
        now_s = SystemClock().now_ms() / 1000
        now = datetime.fromtimestamp(now_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        event: dict[str, Any] = {
            "metadata": {"generateName": f"{self.id}."},
            "involvedObject": {**self._owner, "namespace": self.api.namespace},
            "type": "Normal" if outcome.status == "SUCCEEDED" else "Warning",
            "reason": f"Application{outcome.status.capitalize()}",
            "message": _shortened(outcome.diagnostics),
            "source": {"component": "flowyarn"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }
        try:
            self.api.create("event", event)
        except ClusterError as error:
            # The outcome is in the log, too, so an error here is only reported.
            logger.warning("Cannot publish the application's outcome: %s", error)

    def _number(self) -> int:
        """Delete the TaskManager pods of earlier JobManagers and return a new sequence number.

        Each pod's name contains the sequence number of the JobManager that started it. The result
        is one more than the highest of those numbers.
        """
        numbers = [0]
        for pod in self.api.list("pod", self._selector):
            name = pod["metadata"]["name"]
            numbers.append(int(name.rsplit("-", 2)[1]))
            self.api.delete("pod", name)
        return max(numbers) + 1

    def _unpack_program(self) -> None:
        """Extract the program packaged by `flow run` into the program directory."""
        path = str(self._pod.configuration / PROGRAM_FILE)
        if self._program_url_file.exists():
            path = self._program_url_file.read_text()
        with open_input(path) as file, zipfile.ZipFile(file) as archive:
            archive.extractall(self._pod.directory / PROGRAM_DIRECTORY)


def _shortened(text: str) -> str:
    """Truncate a message in the middle, because both ends of a traceback matter."""
    if len(text) <= _MESSAGE_CHARS_MAX:
        return text
    first = text.partition("\n")[0][:200]
    return f"{first}\n...\n{text[-(_MESSAGE_CHARS_MAX - 205) :]}"


async def _discard_result(job: JobView) -> None:
    """Discard a job's result. On Kubernetes, an event reports the application's outcome."""


def main() -> int:
    """Run the JobManager process and return its exit code."""
    return run_process("jobmanager", serve, end_s=entry.END_S)


if __name__ == "__main__":
    sys.exit(main())
