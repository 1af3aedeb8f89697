"""Submits YARN applications with the skein library, which runs a JVM on the client.

This short-lived JVM is called the driver. It takes seconds to start, so `SkeinDriver.start`
launches it in the background and `submit` waits for it. This module also converts skein's
exceptions to flowyarn errors.

skein normally uploads its 8 MB jar with every application. To avoid this upload, flowyarn passes
skein a stub jar of a few hundred bytes, whose `MANIFEST.MF` points to the real jar. The submitted
application uses a copy of the real jar on the cluster's file system, which the nodes cache.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import os
import re
import subprocess
import tempfile
import threading
import warnings
import zipfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

from flowyarn.deployment.yarn.application_options import Acl
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.container_variables import (
    LIGHTWEIGHT_JAVA_OPTIONS,
    SERIAL_GC,
    master_variables,
    python_variables,
    script_start,
)
from flowyarn.deployment.yarn.resource_manager import queue_error
from flowyarn.errors import ClusterError, ConfigurationError, FlowyarnError
from flowyarn.hadoop.container_failures import JAVA_TOO_NEW
from flowyarn.hadoop.security.gssapi import GssError, copy_ticket
from flowyarn.hadoop.security.identity import IMPERSONATION_DENIED, impersonation_error
from flowyarn.hadoop.security.kerberos import to_authentication_error
from flowyarn.hadoop.security.tokens import FILE_VARIABLE, Credentials, Token, write_private
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.user import PROXY_USER_VARIABLE, proxy_user

_JAVA_OPTIONS = f"{LIGHTWEIGHT_JAVA_OPTIONS} {SERIAL_GC} -Xmx256m"
#: How long to wait for skein's driver JVM to exit after its standard input is closed, in seconds.
#: The JVM is then killed. It does not exit by itself if a forked process still holds that pipe
#: open.
CLOSE_TIMEOUT_S = 5.0
#: The number of lines from the end of the skein driver's log to include in an error message.
_LOG_LINES = 5

TASK_MANAGER_SERVICE = "taskmanager"

#: The name of skein's jar in the JobManager's container, whose class path includes `./*`.
CLASSES_FILE = "skein.jar"

#: The maximum line length in a jar manifest, excluding the line terminator.
_MANIFEST_LINE_BYTES = 70


@dataclass(frozen=True, kw_only=True)
class ApplicationRequest:
    """The description of a YARN application to submit.

    Attributes:
        files: The local path or URL of each file, by its name in the JobManager's container.
        task_manager_files: The same mapping for TaskManager containers.
        master_script, task_manager_script: The shell scripts that the containers run.
        environ: The environment variables of all containers.
        master_environ, task_manager_environ: The user's additional environment variables.
        validity_interval_ms: How long a failed attempt counts toward `max_attempts`. It applies
            only to submissions through YARN's REST API.
        view_acl, modify_acl: The ACLs. If both are None, every user has access.
        special: Fields of YARN's submission context that skein cannot set, by their names in YARN's
            REST API.
        archives: The names of the files that YARN unpacks, even if their path or URL has no archive
            suffix.
        public_urls: The URLs of world-readable files that a node caches once for all users.
        queue_names: The existing queues, which the error for an unknown queue lists.
    """

    name: str
    queue: str
    user: str
    specification: ClusterSpecification
    files: Mapping[str, str]
    task_manager_files: Mapping[str, str]
    master_script: str
    task_manager_script: str
    environ: Mapping[str, str]
    archives: frozenset[str] = frozenset()
    public_urls: frozenset[str] = frozenset()
    queue_names: tuple[str, ...] = ()
    tags: frozenset[str] = frozenset()
    node_label: str = ""
    task_manager_node_label: str = ""
    gpus: int = 0
    master_environ: Mapping[str, str] = field(default_factory=dict)
    task_manager_environ: Mapping[str, str] = field(default_factory=dict)
    max_attempts: int = 1
    validity_interval_ms: int = -1
    view_acl: Acl | None = None
    modify_acl: Acl | None = None
    file_systems: tuple[str, ...] = ()
    special: Mapping[str, Any] = field(default_factory=dict)

    def visibility(self, source: str) -> str:
        """Return YARN's visibility for a path or URL, which determines who shares a cached copy."""
        if source in self.public_urls:
            return "PUBLIC"
        # A node shares a file that is already on HDFS among all applications of this user.
        return "PRIVATE" if "://" in source and not source.startswith("file:") else "APPLICATION"


class SkeinDriver:
    """The helper JVM (skein's "driver") that submits applications to YARN.

    The JVM starts in the background. Use this class as a context manager or call `close`. Otherwise
    the JVM runs until this process exits.
    """

    def __init__(
        self, kerberos: bool = False, tokens: Sequence[Token] = (), user: str = ""
    ) -> None:
        self._kerberos, self._tokens, self._user = kerberos, tokens, user
        self._client: Future[Any] = Future()
        self._directory = tempfile.TemporaryDirectory(prefix="flowyarn-skein-")
        self._log = Path(self._directory.name, "driver.log")
        self._closed = False

    @classmethod
    def start(
        cls, *, kerberos: bool = False, tokens: Sequence[Token] = (), user: str = ""
    ) -> SkeinDriver:
        """Start the JVM in the background. See `hadoop.check_tools` for the prerequisites.

        Args:
            kerberos: Whether the JVM must authenticate with Kerberos.
            tokens: The delegation tokens that the JVM uses instead of a Kerberos ticket.
            user: The owner of the tokens.
        """
        if os.environ.get("LC_ALL") in ("C", "POSIX"):
            # In the C or POSIX locale, Java cannot find files with non-ASCII names, so switch to
            # UTF-8. An unset LC_ALL needs no fix, because Python then sets LC_CTYPE to UTF-8
            # itself.
            os.environ["LC_ALL"] = "C.UTF-8"
        driver = cls(kerberos, tokens, user)
        threading.Thread(target=driver._start, name="flowyarn-skein", daemon=True).start()
        return driver

    def _start(self) -> None:
        try:
            with _quiet():
                import skein
                import skein.core

                skein.core._SKEIN_JAR = str(_stub_jar(Path(self._directory.name)))

                class Client(skein.Client):  # type: ignore[misc]
                    def __del__(self) -> None:
                        """Disable skein's finalizer, which raises if the JVM did not start.

                        The client is closed explicitly by `_end` instead.
                        """

                java_options = os.environ.get("SKEIN_DRIVER_JAVA_OPTIONS", _JAVA_OPTIONS)
                self._provide_credentials(skein.core)
                # Java ignores KRB5_CONFIG.
                if self._kerberos and (conf := os.environ.get("KRB5_CONFIG")):
                    java_options += f" -Djava.security.krb5.conf={conf}"
                security = skein.Security.new_credentials()
                client = Client(
                    security=security,
                    log=str(self._log),
                    log_level="WARN",
                    java_options=java_options,
                )
            self._client.set_result(client)
        # Store any exception in the future, so that `started()` reports it in the thread that waits
        # for the JVM.
        except BaseException as error:
            self._client.set_exception(error)

    def _provide_credentials(self, core: Any) -> None:
        """Make the Kerberos ticket or the delegation tokens available to the JVM."""
        path = Path(self._directory.name, "credentials")
        variables = {}
        if self._tokens:
            write_private(path, Credentials(tuple(self._tokens)).to_bytes())
            # Java takes the home directory from the ticket or this name, never from a token.
            variables = {FILE_VARIABLE: str(path), PROXY_USER_VARIABLE: self._user}
            variables["KRB5CCNAME"] = f"FILE:{path}.none"
        elif self._kerberos:
            try:
                copy_ticket(str(path))  # Java reads only file-based credential caches
            except GssError as error:
                raise to_authentication_error(error) from error
            variables["KRB5CCNAME"] = f"FILE:{path}"
        # skein passes all of the JVM's tokens on to the application. With a ticket, it rejects a
        # JVM that logs in as a proxy user, and impersonates the specification's user instead.
        omitted = (FILE_VARIABLE, PROXY_USER_VARIABLE)

        def start(command: list[str], *, env: Mapping[str, str], **kwargs: Any) -> Any:
            inherited = {name: value for name, value in env.items() if name not in omitted}
            return subprocess.Popen(command, env=inherited | variables, **kwargs)

        # skein has no argument for environment variables, so monkeypatch the `Popen` that it uses.
        core.subprocess = SimpleNamespace(**{**vars(subprocess), "Popen": start})

    def submit(self, request: ApplicationRequest) -> str:
        """Submit an application and return its ID.

        Raises:
            ConfigurationError: If the `yarn` command or Java is missing, `yarn classpath` fails, or
                `request.special` is not empty.
            ClusterError: If the JVM fails to start for another reason, or YARN or HDFS rejects the
                application.
        """
        if request.special:
            raise ConfigurationError(
                f"this cluster does not support setting the {' and the '.join(request.special)} "
                "of an application",
                detail="this requires the ResourceManager's REST API, which does not "
                "authenticate users on this cluster",
                hint="unset yarn.application.type, .priority and "
                "yarn.application-attempt-failures-validity-interval",
            )
        if request.max_attempts > 1:
            print_to_stderr(
                "warning: this cluster does not accept submissions over REST, so failures of the "
                "ApplicationMaster's JVM never expire. The application ends when they reach YARN's "
                "limit (2 by default). JobManager crashes do not count."
            )
        client = self.started()
        try:
            with _quiet():
                application = specification(request, client.security, _file(request))
                if proxy_user() and not self._tokens:
                    application.user = request.user
                application_id: str = client.submit(application)
                return application_id
        except Exception as error:
            raise submission_error(str(error).strip() or self._log_tail(), request) from error

    def close(self) -> None:
        """Stop the JVM, without waiting for it if it is still starting. Idempotent."""
        if not self._closed:
            self._closed = True
            self._client.add_done_callback(self._end)

    def _end(self, started: Future[Any]) -> None:
        try:
            if started.exception() is None:
                _end(started.result())
        finally:
            self._directory.cleanup()

    def __enter__(self) -> SkeinDriver:
        return self

    def __exit__(self, *raised: object) -> None:
        self.close()

    # ------------------------------------------------------------------------------ startup errors

    def started(self) -> Any:
        """Wait until the JVM has started, which takes seconds, and return its skein client.

        Raises:
            ConfigurationError, ClusterError: If the JVM cannot be started.
        """
        try:
            return self._client.result()
        except FlowyarnError:
            raise
        except FileNotFoundError as error:
            raise ConfigurationError(
                f"{error.filename} was not found",
                detail="flowyarn submits applications through Hadoop's `yarn` command and Java",
                hint="put the bin directory of the Hadoop installation on the PATH",
            ) from error
        except subprocess.CalledProcessError as error:
            raise ConfigurationError(
                "`yarn classpath --glob` failed",
                detail=f"the command exited with status {error.returncode}",
            ) from error
        except Exception as error:
            detail = self._log_tail() or str(error)
            if re.search(JAVA_TOO_NEW, detail):
                hint = (
                    "this Java is too new for Hadoop's libraries; set JAVA_HOME to the Java that "
                    "the `yarn` command uses (see hadoop-env.sh)"
                )
            else:
                hint = (
                    "the JVM needs Java 8 or later and a temporary directory that is not "
                    "mounted noexec"
                )
            raise ClusterError(
                "the JVM that submits to YARN cannot be started", detail=detail, hint=hint
            ) from error

    def _log_tail(self) -> str:
        """Return the last lines of the JVM's log, without the frames of stack traces."""
        try:
            lines = self._log.read_text(errors="replace").strip().splitlines()
        except OSError:
            return ""
        messages = [line for line in lines if line and not line.startswith("\t")]
        return "\n".join(messages[-_LOG_LINES:])


def new_security() -> Any:
    """Return a `skein.Security` with a new key and certificate for one application."""
    with _quiet():
        import skein

        return skein.Security.new_credentials()


def submission_error(text: str, request: ApplicationRequest) -> ClusterError:
    """Convert a rejection message from YARN or HDFS into an actionable error."""
    first = _informative_line(text)
    if IMPERSONATION_DENIED.search(text):
        return impersonation_error("Hadoop", first)
    if "queue" in text.lower():
        return queue_error(request.queue, first, request.queue_names)
    if "safe mode" in text.lower() or "SafeMode" in text:
        return ClusterError("HDFS is in safe mode", detail=first)
    if "maximum" in text and ("memory" in text or "resource" in text.lower()):
        return ClusterError(
            "the requested container size exceeds YARN's maximum",
            detail=first,
            hint="request less memory with -jm and -tm; `yarn-session -q` shows the nodes' "
            "resources",
        )
    return ClusterError("YARN rejected the application", detail=first or None)


def classes() -> Path:
    """Return the local path of skein's jar, which is shipped to YARN as `CLASSES_FILE`."""
    spec = importlib.util.find_spec("skein")
    assert spec is not None and spec.submodule_search_locations
    return Path(spec.submodule_search_locations[0], "java", "skein.jar")


def _stub_jar(directory: Path) -> Path:
    """Create a stub jar whose manifest puts the local skein jar on the class path."""
    line = f"Class-Path: {classes().as_uri()}"
    size = _MANIFEST_LINE_BYTES
    lines = [line[:size]]
    lines += [" " + line[at : at + size - 1] for at in range(size, len(line), size - 1)]
    path = directory / "leads-to-skein.jar"
    with zipfile.ZipFile(path, "w") as jar:
        jar.writestr("META-INF/MANIFEST.MF", "\n".join(["Manifest-Version: 1.0", *lines, ""]))
    return path


def _informative_line(text: str) -> str:
    """Return the first informative line of a skein error with a Java stack trace."""
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("\t")]
    return next((line for line in lines if not line.endswith(":")), "".join(lines[:1]))[:500]


def _file(request: ApplicationRequest) -> Callable[[str, str], Any]:
    """Return a function that creates a `skein.File` from a file's name and source.

    The function is the `file` argument of `specification`. skein uploads local files itself.
    """

    def file(name: str, source: str) -> Any:
        resource_type = "ARCHIVE" if name in request.archives else "FILE"
        return file_class()(source, type=resource_type, visibility=request.visibility(source))

    return file


@functools.cache
def file_class() -> type[Any]:
    """Return a subclass of `skein.File` that does not convert its URL's host to lower case.

    The host may be the name of a nameservice or of a ViewFS mount table, which is case-sensitive.
    """
    import skein

    class File(skein.File):  # type: ignore[misc]
        def to_protobuf(self) -> Any:
            """Return the message for skein's driver."""
            message, url = super().to_protobuf(), urlsplit(self.source)
            if url.port is None:
                message.source.host = url.netloc
            return message

    return File


def specification(
    request: ApplicationRequest, security: Any, file: Callable[[str, str], Any]
) -> Any:
    """Convert a request to a `skein.ApplicationSpec`.

    Args:
        security: The `skein.Security` with the application's key.
        file: Creates a `skein.File` from a name in the container and its source.
    """
    import skein

    cluster_spec = request.specification
    service = skein.Service(
        resources=skein.Resources(
            memory=cluster_spec.task_manager_mib,
            vcores=cluster_spec.task_manager_vcores,
            gpus=request.gpus,
        ),
        script=script_start(request.task_manager_environ, is_master=False)
        + request.task_manager_script,
        instances=0,
        max_restarts=0,
        allow_failures=True,
        files={name: file(name, source) for name, source in request.task_manager_files.items()},
        env={**request.environ, **python_variables(request.task_manager_environ)},
        node_label=request.task_manager_node_label,
    )
    master = skein.Master(
        resources=skein.Resources(
            memory=cluster_spec.job_manager_mib, vcores=cluster_spec.job_manager_vcores
        ),
        script=script_start(request.master_environ, is_master=True) + request.master_script,
        files={name: file(name, source) for name, source in request.files.items()},
        env={**request.environ, **master_variables(request.master_environ)},
        security=security,
    )
    acls = None
    if request.view_acl or request.modify_acl:
        view, modify = request.view_acl or Acl(), request.modify_acl or Acl()
        acls = skein.ACLs(
            enable=True,
            view_users=list(view.users),
            view_groups=list(view.groups),
            modify_users=list(modify.users),
            modify_groups=list(modify.groups),
            # The web UI can cancel jobs, so it is closed to users who may only view.
            ui_users=[request.user, *modify.users],
        )
    return skein.ApplicationSpec(
        services={TASK_MANAGER_SERVICE: service},
        master=master,
        name=request.name,
        queue=request.queue,
        node_label=request.node_label,
        tags=set(request.tags),
        file_systems=list(request.file_systems),
        acls=acls,
        max_attempts=request.max_attempts,
    )


def _end(client: Any) -> None:
    """Close a skein client's connection and stop its JVM."""
    process, client._proc = client._proc, None
    client.close()
    if process is not None:
        process.stdin.close()
        try:
            process.wait(CLOSE_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


@contextlib.contextmanager
def _quiet() -> Iterator[None]:
    """Suppress warnings from skein and its dependencies, which users cannot act on."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        yield
