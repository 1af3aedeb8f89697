"""What a deployment needs and takes seconds: begun early, waited for when it is needed.

`begin` is called before a program's main() runs; the deployment of its job takes what is ready.
What the threads here need is imported by this module: a package that two threads import at once,
one of them by a part of it, is a deadlock.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import TypeVar

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.archive_store import ArchiveStore
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.application_options import ApplicationOptions
from flowyarn.deployment.yarn.application_tokens import application_tokens
from flowyarn.deployment.yarn.environment import ShippedEnvironment, ship_environment
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration, check_tools
from flowyarn.deployment.yarn.resource_manager import Queue, ResourceManager
from flowyarn.deployment.yarn.rest_submission import RestSubmitter
from flowyarn.deployment.yarn.skein_client import SkeinDriver, classes, new_security
from flowyarn.deployment.yarn.yarn_cluster import flowyarn_directory, skein_directory
from flowyarn.errors import ClusterError, ClusterUnreachableError, FlowyarnError
from flowyarn.hadoop.application_directory import (
    ApplicationDirectory,
    application_directories,
    remove_results,
)
from flowyarn.hadoop.hdfs import filesystem
from flowyarn.hadoop.security.tokens import Token
from flowyarn.system.clock import SystemClock

T = TypeVar("T")

#: After an interrupt, how long background work may take to notice that it was given up (s).
CLOSE_TIMEOUT_S = 5.0
#: The results of ended jobs are deleted after this long (ms): a week.
RESULTS_KEPT_MS = 7 * 86_400_000

_early: Preparation | None = None


class Preparation:
    """A JVM that starts, an environment on its way to HDFS, and old directories being swept.

    Args:
        configuration: the effective one of the client.
        line: where the wait and its reason are shown.

    Raises:
        ConfigurationError: no Hadoop is configured here, or its tools are missing.
        ClusterError: YARN cannot be reached, or does not take applications into that queue.
    """

    def __init__(self, configuration: Mapping[str, str], *, line: StatusLine | None = None) -> None:
        self._configuration = Configuration(configuration)
        ApplicationOptions.of(self._configuration)  # fail before anything is uploaded
        self.line = line or StatusLine()
        self.hadoop = HadoopConfiguration.load(configuration=configuration)
        self.base = flowyarn_directory(self._configuration, self.hadoop)
        self._files = filesystem(self.base)
        self.resource_manager = ResourceManager(self.hadoop)
        self.queue = self._find_queue()
        self._given_up = False
        self._threads: list[threading.Thread] = []
        self.driver = self._start_driver()
        self.environment = self._begin(self._ship_environment, "flowyarn-environment")
        self.skein_classes = self._begin(self._ship_skein, "flowyarn-skein-classes")
        self._begin(self._sweep, "flowyarn-sweep")

    def close(self) -> None:
        """End the JVM, and give up what goes on. Idempotent.

        A thread that is inside HDFS's library when Python ends aborts the process.
        """
        self._given_up = True
        self.driver.close()
        for thread in self._threads:
            thread.join(CLOSE_TIMEOUT_S)

    def largest_container_mib(self) -> int:
        """The most memory that a container of the queue can have on a node that is up."""
        largest = max(
            running_node.used_mib + running_node.free_mib
            for running_node in self.resource_manager.running_nodes()
        )
        return min(largest, self.queue.container_mib_max or largest)

    def _start_driver(self) -> SkeinDriver | RestSubmitter:
        """What submits the application: without a JVM, where web servers believe this user."""
        tokens: list[Token] = []
        try:
            possible = self.resource_manager.believes()
            if possible and self.hadoop.kerberos:
                others = self._configuration.get(options.KERBEROS_FILE_SYSTEMS) or ()
                tokens = application_tokens(self.hadoop, self.resource_manager, others)
        except ClusterUnreachableError:
            raise
        except ClusterError:
            possible = False
        if not possible:
            check_tools()
            return SkeinDriver.start(kerberos=self.hadoop.kerberos)
        security = self._begin(new_security, "flowyarn-skein")
        return RestSubmitter(self.hadoop, self.resource_manager, security, tokens)

    def _find_queue(self) -> Queue:
        name = self._configuration.get(options.YARN_QUEUE)
        queue = self.resource_manager.queue(name)
        if queue is None:
            known = ", ".join(one.name for one in self.resource_manager.queues())
            raise ClusterError(
                f"YARN has no queue {name}", detail=f"it has: {known}", hint="name one with -qu"
            )
        if queue.state != "RUNNING":
            raise ClusterError(f"queue {name} takes no applications: it is {queue.state}")
        return queue

    def _ship_environment(self) -> ShippedEnvironment:
        return ship_environment(self._files, self.base, self._configuration, self._say)

    def _ship_skein(self) -> str:
        """The URL of skein's jar on the cluster."""
        path = classes()
        with path.open("rb") as file:
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        store = ArchiveStore(self._files, self.base, self._say)
        return store.keep(sha256, ".jar", path, "skein")

    def _sweep(self) -> None:
        """Delete old results and archives, and the directories of killed applications."""
        remove_results(self._files, self.base, SystemClock().now_ms() - RESULTS_KEPT_MS)
        skein_base = skein_directory(self.hadoop)
        for application_id in application_directories(self._files, self.base):
            if self._given_up:
                return
            # An application that this ResourceManager does not know may run on another YARN
            # cluster that shares the file system.
            report = self.resource_manager.application(application_id)
            if report is not None and report.ended:
                # Other programs use skein too. Our own directory proves whose application this is.
                ApplicationDirectory(filesystem(skein_base), skein_base, application_id).remove()
                ApplicationDirectory(self._files, self.base, application_id).remove()
        # The archives of this submission have fresh leases by then.
        self.environment.result()
        self.skein_classes.result()
        retention_ms = self._configuration.get(options.YARN_ARCHIVE_RETENTION).to_millis()
        store = ArchiveStore(self._files, self.base, self._say)
        if not self._given_up:
            store.remove_unused(SystemClock().now_ms() - retention_ms)

    def _say(self, text: str) -> None:
        """Show how something goes that somebody still waits for."""
        if self._given_up:
            raise ClusterError("the deployment was given up")
        self.line.say(text)

    def _begin(self, work: Callable[[], T], name: str) -> Future[T]:
        """What `work` gives, done on a thread that dies with the process."""
        future: Future[T] = Future()

        def run() -> None:
            try:
                future.set_result(work())
            # Any exception is raised where the result is needed.
            except BaseException as error:
                future.set_exception(error)

        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        self._threads.append(thread)
        return future


def begin(configuration: Mapping[str, str]) -> None:
    """Begin to prepare for the job that a program will submit; what fails is told when it does."""
    global _early
    with suppress(FlowyarnError):
        _early = Preparation(configuration)


def prepared(configuration: Mapping[str, str]) -> Preparation:
    """What `begin` has begun, once; a new one where there is none. The caller closes it.

    Raises:
        FlowyarnError: see Preparation.
    """
    global _early
    preparation, _early = _early, None
    return preparation or Preparation(configuration)


def abandon() -> None:
    """Give up what `begin` has begun, where no job was submitted."""
    global _early
    preparation, _early = _early, None
    if preparation is not None:
        preparation.line.clear()
        preparation.close()
