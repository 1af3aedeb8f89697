"""The slow parts of a YARN deployment, which run in the background.

In per-job mode, `begin` starts this work before the user's program runs, and the results are used
when the program submits its job. In the other modes, `YarnClusterDescriptor` starts the work.

This module imports the flowyarn modules that its threads need in advance, to avoid an import
deadlock. Two threads can deadlock if one imports a package while the other imports a submodule of
that package.
"""

from __future__ import annotations

import hashlib
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import TypeVar

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.deployment.archive_store import ArchiveStore
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.application_options import ApplicationOptions
from flowyarn.deployment.yarn.application_tokens import application_tokens, check_handed_over_tokens
from flowyarn.deployment.yarn.environment import ShippedEnvironment, ship_environment
from flowyarn.deployment.yarn.environment.published import PublishedEnvironment, find_published
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration, check_tools
from flowyarn.deployment.yarn.kerberos_files import check_keytab_of_proxy_user
from flowyarn.deployment.yarn.resource_manager import ResourceManager
from flowyarn.deployment.yarn.rest_submission import RestSubmitter
from flowyarn.deployment.yarn.skein_client import SkeinDriver, classes, new_security
from flowyarn.deployment.yarn.skein_patch import check_skein_version
from flowyarn.deployment.yarn.virtual_memory import find_check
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

#: Seconds that `Preparation.close` waits for the background threads to end. It must exceed the time
#: in which all their requests to an unavailable NameNode fail, including the retries.
CLOSE_TIMEOUT_S = 30.0
#: The retention time for the results of terminated jobs, in milliseconds (one week).
RESULT_RETENTION_MS = 7 * 86_400_000

_early: Preparation | None = None


class Preparation:
    """The background work that prepares a YARN deployment.

    It starts the helper JVM for submission if one is needed, finds a published Python environment
    or uploads the client's, and deletes obsolete files on HDFS.

    Args:
        configuration: The client's effective configuration.
        line: The status line that shows what the deployment is waiting for.

    Raises:
        ConfigurationError: If Hadoop is not configured or its tools are missing.
        ClusterError: If YARN is unreachable.
    """

    def __init__(self, configuration: Mapping[str, str], *, line: StatusLine | None = None) -> None:
        self._configuration = Configuration(configuration)
        ApplicationOptions.of(self._configuration)  # fail before anything is uploaded
        check_skein_version()
        check_keytab_of_proxy_user(self._configuration)
        self.line = line or StatusLine()
        self.hadoop = HadoopConfiguration.load(configuration=configuration)
        check_handed_over_tokens(self.hadoop)
        self.base = flowyarn_directory(self._configuration, self.hadoop)
        self._files = filesystem(self.base)
        self.resource_manager = ResourceManager(self.hadoop)
        self._container_mib_max, self.container_vcores_max = self._container_limits()
        self._aborted = False
        self._threads: list[threading.Thread] = []
        self.driver = self._start_driver()
        self.published = self._begin(self._find_published, "flowyarn-published-environment")
        self.environment = self._begin(self._ship_environment, "flowyarn-environment")
        self.skein_classes = self._begin(self._ship_skein, "flowyarn-skein-classes")
        self.virtual_memory_check = self._begin(
            lambda: find_check(self.hadoop, self.resource_manager), "flowyarn-memory-check"
        )
        self._begin(self._sweep, "flowyarn-sweep")

    def close(self) -> None:
        """Stop the helper JVM, abort the background threads and wait for them to end.

        The wait is limited to `CLOSE_TIMEOUT_S`. It is necessary because the process crashes if a
        thread returns from the HDFS library while the interpreter exits. This method is idempotent.
        """
        self._aborted = True
        self.driver.close()
        deadline_s = time.monotonic() + CLOSE_TIMEOUT_S
        while self._threads:
            self._threads.pop().join(max(0, deadline_s - time.monotonic()))

    def has_environment_of(self, configuration: Mapping[str, str]) -> bool:
        """Return whether `configuration` selects the Python environment that is being prepared."""
        option = options.YARN_PROVIDED_DIRECTORIES
        return Configuration(configuration).get(option) == self._configuration.get(option)

    def largest_container_mib(self) -> int:
        """Return the most memory, in MiB, that a container in the queue can get on a live node."""
        largest = max(
            running_node.used_mib + running_node.free_mib
            for running_node in self.resource_manager.running_nodes()
        )
        return min(largest, self._container_mib_max or largest)

    def _start_driver(self) -> SkeinDriver | RestSubmitter:
        """Create the object that submits the application to YARN.

        YARN's REST API is used if it authenticates the user. Otherwise, the Java driver of the
        skein library is started.
        """
        tokens: list[Token] = []
        try:
            can_use_rest = self.resource_manager.authenticates_user()
            if can_use_rest and self.hadoop.kerberos:
                others = self._configuration.get(options.KERBEROS_FILE_SYSTEMS) or ()
                tokens = application_tokens(self.hadoop, self.resource_manager, others)
        except ClusterUnreachableError:
            raise
        except ClusterError:
            can_use_rest = False
        if not can_use_rest:
            check_tools()
            hadoop = self.hadoop
            return SkeinDriver.start(
                kerberos=hadoop.kerberos, tokens=hadoop.tokens, user=hadoop.user
            )
        security = self._begin(new_security, "flowyarn-skein")
        return RestSubmitter(self.hadoop, self.resource_manager, security, tokens)

    def _container_limits(self) -> tuple[int, int]:
        """Return the maximum memory in MiB and the maximum vcores of a container, or 0 if unknown.

        A missing or stopped queue is not an error yet. YARN may create the queue, or place the
        application in another queue, and does not report the rules for either.
        """
        manager = self.resource_manager
        queue = manager.queue(self._configuration.get(options.YARN_QUEUE))
        if queue is not None:
            return queue.container_mib_max, queue.container_vcores_max
        memory, vcores = (
            manager.setting(f"yarn.scheduler.maximum-allocation-{unit}") or ""
            for unit in ("mb", "vcores")
        )
        return int(memory) if memory.isdecimal() else 0, int(vcores) if vcores.isdecimal() else 0

    def _find_published(self) -> PublishedEnvironment | None:
        uses_jvm = not isinstance(self.driver, RestSubmitter)
        return find_published(self._configuration, self.hadoop, self.line.warn, uses_jvm=uses_jvm)

    def _ship_environment(self) -> ShippedEnvironment:
        if published := self.published.result():
            # The user's directory must be private even without archives, as it holds checkpoints.
            ArchiveStore(self._files, self.base, self._report_progress).make_directory()
            return published.environment
        return ship_environment(self._files, self.base, self._configuration, self._report_progress)

    def _ship_skein(self) -> str:
        """Upload the jar with skein's ApplicationMaster if necessary, and return its URL."""
        if (published := self.published.result()) and published.skein_url:
            return published.skein_url
        path = classes()
        with path.open("rb") as file:
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        store = ArchiveStore(self._files, self.base, self._report_progress)
        return store.keep(sha256, ".jar", path, "skein")

    def _sweep(self) -> None:
        """Delete old job results, unused archives and directories left by killed applications."""
        remove_results(self._files, self.base, SystemClock().now_ms() - RESULT_RETENTION_MS)
        skein_base = skein_directory(self.hadoop)
        for application_id in application_directories(self._files, self.base):
            if self._aborted:
                return
            # Keep the directory if this ResourceManager does not know the application. The
            # application may be running on another YARN cluster that shares the file system.
            report = self.resource_manager.application(application_id)
            if report is not None and report.ended:
                # Delete the application's `.skein` directory too. Other programs also use `.skein`,
                # but this application belongs to flowyarn because it has a flowyarn directory.
                ApplicationDirectory(filesystem(skein_base), skein_base, application_id).remove()
                ApplicationDirectory(self._files, self.base, application_id).remove()
        # Wait until this submission has uploaded its archives or marked them as used, so that they
        # are not deleted below.
        self.environment.result()
        self.skein_classes.result()
        retention_ms = self._configuration.get(options.YARN_ARCHIVE_RETENTION).to_millis()
        store = ArchiveStore(self._files, self.base, self._report_progress)
        if not self._aborted:
            store.remove_unused(SystemClock().now_ms() - retention_ms)

    def _report_progress(self, text: str) -> None:
        """Show a progress message, or raise `ClusterError` if the deployment was aborted."""
        if self._aborted:
            raise ClusterError("the deployment was aborted")
        self.line.print_line(text)

    def _begin(self, work: Callable[[], T], name: str) -> Future[T]:
        """Run `work` on a daemon thread and return a future for its result."""
        future: Future[T] = Future()

        def run() -> None:
            try:
                future.set_result(work())
            # Store every exception in the future, so that it is raised in the thread that calls
            # `result()`.
            except BaseException as error:
                future.set_exception(error)

        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        self._threads.append(thread)
        return future


def begin(configuration: Mapping[str, str]) -> None:
    """Start the background work for a YARN deployment before the user's program runs.

    Errors are ignored here and reported when the program submits its job.
    """
    global _early
    with suppress(FlowyarnError):
        _early = Preparation(configuration)


def prepared(configuration: Mapping[str, str]) -> Preparation:
    """Return the `Preparation` that `begin` started, or a new one if there is none.

    The caller must close it.

    Raises:
        FlowyarnError: If a new `Preparation` cannot be created.
    """
    global _early
    if _early is not None and not _early.has_environment_of(configuration):
        abandon()  # the program has set the option
    preparation, _early = _early, None
    return preparation or Preparation(configuration)


def abandon() -> None:
    """Stop the background work that `begin` started, unless a job submission has used it."""
    global _early
    preparation, _early = _early, None
    if preparation is not None:
        preparation.line.clear()
        preparation.close()
