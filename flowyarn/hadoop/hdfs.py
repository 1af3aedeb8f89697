"""HDFS access without a JVM, using the hdfs-native library through fsspec.

Errors of hdfs-native are translated to flowyarn errors. The NameNode addresses and the client
settings of a nameservice are read from `HADOOP_CONF_DIR`. Each process creates its own file system
instance, because the instance's threads do not survive a fork.
"""

from __future__ import annotations

import ctypes
import functools
import io
import os
import re
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, TypeVar
from urllib.parse import urlsplit

from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    ConfigurationError,
    FlowyarnError,
)
from flowyarn.hadoop import site_files, viewfs
from flowyarn.hadoop.security.gssapi import GssError
from flowyarn.hadoop.security.identity import apply_proxy_user, impersonation_error, uses_kerberos
from flowyarn.hadoop.security.kerberos import KEYTAB_KEY, to_authentication_error
from flowyarn.hadoop.security.tokens import FILE_VARIABLE, RENEWED_VARIABLE, name_nodes
from flowyarn.system.dead_connections import detect_dead_connections
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.user import proxy_user

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

T = TypeVar("T")

SCHEMES = ("hdfs", "viewfs")

#: The environment variable with the time to wait for an active NameNode, in seconds.
RETRY_TIMEOUT_VARIABLE = "FLOW_HDFS_RETRY_TIMEOUT_S"
#: The default time to wait for an active NameNode, in seconds. It is short because a user may be
#: waiting for a command to finish.
_RETRY_TIMEOUT_S = 4
#: The delay between attempts of an HDFS request, in milliseconds. It replaces the default backoff
#: of hdfs-native, which grows to minutes.
_PAUSE_MS = 1000

#: The environment variable with the time after which a connection to a silent DataNode is closed,
#: in seconds. A cluster's processes set it to `heartbeat.timeout`.
DATA_NODE_TIMEOUT_VARIABLE = "FLOW_HDFS_DATA_NODE_TIMEOUT_S"
_DATA_NODE_TIMEOUT_S = 60
#: The defaults of `dfs.datanode.address` in Hadoop 3 and Hadoop 2.
_DATA_NODE_ADDRESSES = ("0.0.0.0:9866", "0.0.0.0:50010")

#: The attempts to write a file, and the amount by which the pause between two attempts grows. The
#: NameNode avoids busy DataNodes, so it can choose the dead one until the next heartbeats arrive.
_WRITE_ATTEMPTS = 40
_WRITE_PAUSE_STEP_S = 0.03

#: The minimum time to wait for HDFS to leave safe mode, in seconds. Safe mode lasts about 30
#: seconds after startup.
SAFE_MODE_TIMEOUT_S = 60

#: Matches authentication errors: a missing Kerberos ticket, an expired token, or a NameNode that
#: accepts neither.
_AUTHENTICATION_FAILURE = re.compile(r"GSSAPI|GSS_S_|InvalidToken|No valid SASL")

#: Matches the prefix of errors in which hdfs-native forwards a NameNode response.
_RPC_ERROR = re.compile(r"^(fatal )?RPC error: [\w.$]+ ")

#: Methods of AbstractFileSystem that send requests to the NameNode, in addition to `_open`.
_METHODS = ("info", "ls", "mkdir", "mv", "rmdir", "rm", "touch", "modified", "du")


class HdfsNotFoundError(ClusterError, FileNotFoundError):
    """The path does not exist. Also a `FileNotFoundError`, as fsspec requires."""


class HdfsExistsError(ClusterError, FileExistsError):
    """A file or directory with that name already exists."""


class HdfsPermissionError(ClusterError, PermissionError):
    """The user lacks permission for the operation."""


class HdfsTokenError(AuthenticationError):
    """A container has no valid delegation token for HDFS or its KMS."""


class HdfsTokenGoneError(HdfsTokenError):
    """A container has no valid delegation token and will not receive a new token."""

    suppresses_restarts = True


class SafeModeError(ClusterError):
    """The NameNode is in safe mode and rejects changes."""


class DataNodeError(ClusterError):
    """The transfer of a block to or from a DataNode has failed."""


class HdfsQuotaError(ClusterError):
    """A directory's name quota or space quota is exceeded."""


def filesystem(url: str) -> AbstractFileSystem:
    """Return the file system for a URL. Its methods accept both URLs and plain paths.

    The `hdfs:` and `viewfs:` schemes use hdfs-native, where `mkdir` also accepts `permission` and
    `mv` replaces its target unless it gets `overwrite=False`. Other schemes use the implementation
    registered with fsspec. An unreachable HDFS is only detected on first use.

    Raises:
        ConfigurationError: If no installed package supports the scheme, or if a nameservice has no
            addresses in the Hadoop configuration.
    """
    parts = urlsplit(url)
    if parts.scheme not in SCHEMES:
        return _other(url)
    # `hostname` is in lower case, but nameservices and mount tables have case-sensitive names.
    host = parts.hostname if parts.port else parts.netloc.rpartition("@")[2] or None
    try:
        return _instance(parts.scheme, host, parts.port, os.getpid())
    except native_errors() as error:
        raise translated(error, f"{parts.scheme}://{parts.netloc}") from error


def native_errors() -> tuple[type[Exception], ...]:
    """Return the exception classes of hdfs-native, which `translated` converts.

    An `except` clause calls this function only after an error, so the library is loaded on demand.
    """
    try:
        from hdfs_native.error import HdfsError
    except ImportError:  # `filesystem` reports this
        return (OSError,)
    return HdfsError, OSError, RuntimeError  # an unsupported feature is a `RuntimeError`


@functools.cache
def _instance(scheme: str, host: str | None, port: int | None, pid: int) -> AbstractFileSystem:
    """Return the HDFS file system instance for this process, cached by process ID.

    fsspec's own cache is not used, because fsspec clears it in every forked child. Destroying an
    inherited instance would hang the child: hdfs-native would wait for threads that did not survive
    the fork.
    """
    tries = retry_timeout_s() * 1000 // _PAUSE_MS
    site = _read_site()
    apply_proxy_user(site)
    detect_dead_connections([f"{host}:{port}", *name_nodes(site)])
    address = site.get("dfs.datanode.address")
    data_nodes = _DATA_NODE_ADDRESSES if address is None else [address]
    detect_dead_connections(data_nodes, _data_node_timeout_s())
    settings = {
        **_native_settings(site),
        "dfs.client.failover.max.attempts": str(max(1, tries)),
        "dfs.client.failover.sleep.max.millis": str(_PAUSE_MS),
    }
    if scheme == "viewfs":
        host = viewfs.table_of(site, f"viewfs://{host or ''}")
        settings |= viewfs.native_settings(site, host)
    instance: AbstractFileSystem = _class(scheme)(host, port, settings, site)
    os.register_at_fork(after_in_child=functools.partial(_abandon, instance))
    return instance


def client_settings(url: str) -> dict[str, str] | None:
    """Return the settings for a library that embeds hdfs-native, or None if `url` is not HDFS."""
    return _native_settings(_read_site()) if urlsplit(url).scheme in SCHEMES else None


def _native_settings(site: Mapping[str, str]) -> dict[str, str]:
    """Return the settings with which hdfs-native interprets `site` as Hadoop's client does.

    hdfs-native can read the files itself, but resolves neither `xi:include` nor variables.
    """
    settings = {key: value for key, value in site.items() if value}
    # Hadoop accepts any principal that matches `dfs.namenode.kerberos.principal.pattern`.
    # hdfs-native uses the pattern only if the principal is empty.
    settings["dfs.namenode.kerberos.principal"] = ""
    if not uses_kerberos(site):
        # hdfs-native enables Kerberos for any other spelling, such as "SIMPLE".
        settings["hadoop.security.authentication"] = "simple"
        # Hadoop ignores this key without Kerberos, but hdfs-native refuses to connect.
        settings["hadoop.rpc.protection"] = "authentication"
    return settings


def _abandon(instance: AbstractFileSystem) -> None:
    """Keep a forked child from destroying its parent's file system instance, even at exit."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(instance))


def _check_process(owner_pid: int, path: str) -> None:
    if os.getpid() != owner_pid:
        raise ClusterError(
            f"cannot access {path} with an HDFS client or file that was opened before a fork",
            hint="open it in the child process, or use the start method 'spawn' of multiprocessing",
        )


def _read_site() -> dict[str, str]:
    """Return the settings in `core-site.xml` and `hdfs-site.xml`, with variables substituted."""
    directory = os.environ.get("HADOOP_CONF_DIR") or f"{os.environ.get('HADOOP_HOME')}/etc/hadoop"
    paths = [Path(directory, name) for name in ("core-site.xml", "hdfs-site.xml")]
    sites = [site_files.read(path) for path in paths if path.is_file()]
    settings = {key: value for site in sites for key, value in site.items()}
    return {key: site_files.substituted(value, settings) for key, value in settings.items()}


def retry_timeout_s() -> int:
    """Return the time that an operation waits for an active NameNode, in seconds."""
    return int(os.environ.get(RETRY_TIMEOUT_VARIABLE, _RETRY_TIMEOUT_S))


def _data_node_timeout_s() -> float:
    return float(os.environ.get(DATA_NODE_TIMEOUT_VARIABLE, _DATA_NODE_TIMEOUT_S))


def retry_once(request: Callable[[], T]) -> T:
    """Return the result of an idempotent HDFS request, retrying once after an I/O error.

    hdfs-native waits for an active NameNode before sending a request, but does not retry if that
    NameNode fails while responding.
    """
    try:
        return request()
    except (FileNotFoundError, FileExistsError, PermissionError):
        raise
    except OSError:
        return request()


def set_permission(files: AbstractFileSystem, path: str, mode: int) -> None:
    """Set the permissions of a file or directory.

    Raises:
        ClusterError: If the permissions cannot be set on HDFS.
            OSError: If they cannot be set on a local file system.
    """
    client = getattr(files, "client", None)
    plain = files._strip_protocol(path)
    if client is None:
        os.chmod(plain, mode)
        return
    try:
        client.set_permission(plain, mode)
    except native_errors() as error:
        raise translated(error, path) from error


def recover_lease(files: AbstractFileSystem, path: str) -> bool:
    """Recover the lease on an open file, and return whether the file is now closed.

    The lease is revoked even if the writer is still alive.

    Raises:
        ClusterError: If the file does not exist or HDFS is unreachable.
    """
    client = getattr(files, "client", None)
    assert client is not None, f"{path} is not on HDFS"
    try:
        return bool(client.recover_lease(files._strip_protocol(path)))
    except native_errors() as error:
        raise translated(error, path) from error


def write_with_retries(
    create: Callable[[], BinaryIO], fill: Callable[[BinaryIO], object], remove: Callable[[], object]
) -> None:
    """Write and close a new file, and start over if a DataNode is down.

    By default, the NameNode assigns blocks to a dead DataNode for ten minutes. Hadoop's client then
    asks for other nodes, but hdfs-native fails. A new file gets a new choice of nodes. A failure
    after half of the DataNode timeout is final, so that retries do not multiply that timeout.

    Use this function only for HDFS. In an object store, the upload of a failed attempt can still
    complete, and would replace the object.

    Args:
        create: Creates the file.
        fill: Writes the whole content, once per attempt.
        remove: Deletes the file of a failed attempt. It is called only if `create` has succeeded.
    """
    deadline_s = time.monotonic() + _data_node_timeout_s() / 2
    for attempt in range(1, _WRITE_ATTEMPTS + 1):
        started_s = time.monotonic()
        file = create()
        deadline_s += time.monotonic() - started_s  # `create` may wait for other files' transfers
        try:
            fill(file)
            file.close()
            return
        except (DataNodeError, ClusterUnreachableError):
            if attempt == _WRITE_ATTEMPTS or time.monotonic() >= deadline_s:
                raise
            remove()  # before the file is closed, which would wait for the missing replicas
        finally:
            with suppress(FlowyarnError, OSError):  # report the original error
                if not file.closed:
                    file.close()
        time.sleep(attempt * _WRITE_PAUSE_STEP_S)


def write_file(files: AbstractFileSystem, path: str, fill: Callable[[BinaryIO], object]) -> None:
    """Write a file that no one else writes. On HDFS, `fill` can be called more than once."""
    if files.protocol in SCHEMES:
        write_with_retries(lambda: files.open(path, "wb"), fill, lambda: files.rm(path))
    else:
        with files.open(path, "wb") as file:
            fill(file)


def write_atomically(files: AbstractFileSystem, path: str, data: bytes) -> None:
    """Write a small file atomically, replacing any existing file.

    Raises:
        ClusterError: If the file cannot be written.
    """
    # An old and a new JobManager can write the same path at the same time.
    partial = f"{path}.{os.urandom(4).hex()}.partial"
    try:
        write_file(files, partial, lambda file: file.write(data))
        files.mv(partial, path, overwrite=True)
    except (FlowyarnError, OSError) as error:
        # After these errors, the deletion would wait as long as the write did.
        if not isinstance(error, ClusterUnreachableError | SafeModeError):
            with suppress(FlowyarnError, OSError):
                files.rm(partial)
        if isinstance(error, FlowyarnError):
            raise
        raise translated(error, path) from error


def translated(error: BaseException, path: str) -> ClusterError | ConfigurationError:
    """Convert an hdfs-native exception to the corresponding flowyarn error."""
    if isinstance(error, ClusterError | ConfigurationError):
        return error
    text = str(error)
    first = _first_line(text) or repr(error)
    if viewfs.NOT_MOUNTED in text:
        return HdfsNotFoundError(
            f"{path} is not below a ViewFS mount point that leads to HDFS",
            hint="fs.viewfs.mounttable.* in core-site.xml lists the mount points; for another "
            "kind of file system, use the URL that the mount point leads to",
        )
    if isinstance(error, FileNotFoundError) or "FileNotFoundException" in text:
        # Include the original message only if it is a sentence (contains a space). Such a message
        # specifies which path is missing, for example the directory or the source of a rename.
        detail = first if " " in first else None
        return HdfsNotFoundError(f"{path} does not exist on HDFS", detail=detail)
    if isinstance(error, FileExistsError):
        return HdfsExistsError(f"{path} already exists on HDFS", detail=first)
    if "SafeModeException" in text or "safe mode" in text:
        return SafeModeError(
            "HDFS is in safe mode",
            detail=f"cannot modify {path} because the NameNode is currently read-only",
            hint="the NameNode leaves safe mode automatically soon after startup; check with "
            "`hdfs dfsadmin -safemode get`",
        )
    if _AUTHENTICATION_FAILURE.search(text):
        return _authentication_error(path, first)
    if "does not match the configured Kerberos pattern" in text:
        return ConfigurationError(
            f"the NameNode of {path} has an unexpected Kerberos principal",
            hint="check dfs.namenode.kerberos.principal.pattern in hdfs-site.xml, and the "
            "NameNode's address",
        )
    if "SIMPLE authentication is disabled" in text:
        return ConfigurationError(
            f"the Hadoop configuration requires Kerberos, but the NameNode of {path} does not "
            "use it",
            hint="to allow this, set ipc.client.fallback-to-simple-auth-allowed to true in "
            "core-site.xml, and let hadoop.rpc.protection include authentication",
        )
    if "AuthorizationException" in text and proxy_user():
        return impersonation_error("HDFS", first)
    if "AccessControlException" in text or isinstance(error, PermissionError):
        return HdfsPermissionError(
            f"HDFS denies access to {path}", detail=first, hint=_hint_of_denial(first)
        )
    if "QuotaExceededException" in text:
        return HdfsQuotaError(
            f"HDFS quota exceeded for {path}",
            detail=first,
            hint="`hdfs dfs -count -q -h DIRECTORY` shows the quotas and their usage",
        )
    if "can't be moved" in text and "encryption zone" in text:
        return ClusterError(
            f"HDFS cannot rename {path} across the boundary of an encryption zone",
            detail=first,
            hint="use a directory that is entirely inside one zone, or outside all zones",
        )
    if "No fs.defaultFS" in text:
        return ConfigurationError(
            f"cannot determine which HDFS cluster {path}/ refers to",
            detail="HADOOP_CONF_DIR does not point to a directory whose core-site.xml sets "
            "fs.defaultFS",
            hint="set HADOOP_CONF_DIR, or specify the NameNode: hdfs://HOST:8020/...",
        )
    if "No viewfs fallback mount" in text or "Only hdfs mounts" in text:
        return ConfigurationError(
            f"the ViewFS mount table of {path} has no mount point on HDFS",
            detail="core-site.xml has no such fs.viewfs.mounttable.NAME.link.* property",
            hint="set HADOOP_CONF_DIR to the cluster's configuration directory",
        )
    if "No NameNode hosts found" in text:
        return ConfigurationError(
            f"the NameNodes of {path} are not known",
            detail="hdfs-site.xml has no dfs.ha.namenodes for that nameservice",
            hint="set HADOOP_CONF_DIR to the cluster's configuration directory; to address a "
            "NameNode directly, include its port: hdfs://HOST:8020/...",
        )
    if text.startswith("data transfer error"):
        return DataNodeError(
            f"the transfer of {path} to or from a DataNode has failed",
            detail=first,
            hint="check the DataNodes with `hdfs dfsadmin -report`",
        )
    if isinstance(error, OSError):
        return ClusterUnreachableError(
            f"HDFS cannot be reached for {path}",
            detail=first,
            hint="check that the NameNode is running (fs.defaultFS in core-site.xml), and that the "
            "DataNodes can be reached",
        )
    return ClusterError(f"HDFS rejected the request for {path}", detail=first)


def _authentication_error(path: str, first: str) -> ClusterError:
    """Return the error for a failed HDFS authentication.

    On a client, the error reports a missing Kerberos ticket. In a YARN container, it reports an
    expired or missing delegation token.
    """
    if FILE_VARIABLE not in os.environ:
        return to_authentication_error(GssError(first))
    return token_error("HDFS", path, first)


def token_error(server: str, path: str, detail: str) -> HdfsTokenError:
    """Return the error for a delegation token of `server` that is missing or has expired."""
    message = f"this application's token for {server} has expired, or it has no token for {path}"
    if RENEWED_VARIABLE in os.environ:
        hint = "the JobManager obtains new tokens; check its log for the cause of the failure"
        return HdfsTokenError(message, detail=detail, hint=hint)
    return HdfsTokenGoneError(
        message,
        detail=detail,
        hint=f"set {KEYTAB_KEY} so that the application can obtain new tokens; list file systems "
        "other than the default in security.kerberos.access.hadoopFileSystems",
    )


def _first_line(text: str) -> str:
    """Return the message of an error, without the class and stack trace of a Java exception."""
    return _RPC_ERROR.sub("", text).partition("\n")[0]


def _hint_of_denial(denial: str) -> str:
    # A denied write to /user means that the user's home directory does not exist, and that the user
    # may not create it.
    if 'access=WRITE, inode="/user"' in denial:
        return (
            "this user has no home directory on HDFS; ask an administrator to create it: hdfs "
            "dfs -mkdir /user/NAME, then hdfs dfs -chown NAME /user/NAME"
        )
    return "if HDFS does not use Kerberos, set HADOOP_USER_NAME to select the user"


def _other(url: str) -> AbstractFileSystem:
    import fsspec

    try:
        other: AbstractFileSystem = fsspec.core.url_to_fs(url)[0]
        return other
    except (ImportError, ValueError) as error:
        raise ConfigurationError(
            f"no file system for {url} is installed",
            detail=str(error),
            hint="install the fsspec implementation of that scheme",
        ) from error


@functools.cache
def _class(scheme: str) -> type[AbstractFileSystem]:
    """Return a subclass of hdfs-native's file system whose methods raise flowyarn errors."""
    try:
        from hdfs_native import fsspec as native
    except ImportError as error:
        raise ConfigurationError(
            "hdfs-native cannot be loaded", detail=str(error), hint="pip install hdfs-native"
        ) from error
    base = native.HdfsFileSystem if scheme == "hdfs" else native.ViewfsFileSystem
    methods = {name: _translating(getattr(base, name)) for name in _METHODS}
    methods["_open"] = _translating(_opening(base._open))

    def initialize(self: Any, host: str | None, port: int | None, settings: Any, site: Any) -> None:
        from fsspec import AbstractFileSystem

        from flowyarn.hadoop.encryption_zones import ZoneClient

        # Skip the constructor of `base`, which would create a client of its own.
        AbstractFileSystem.__init__(self)
        self.host, self.port, self.owner_pid = host, port, os.getpid()
        url = f"{scheme}://{host or ''}{f':{port}' if host and port else ''}"
        self.client = ZoneClient(url, settings, site, retry_timeout_s())

    methods["__init__"] = initialize
    return type(base.__name__, (base,), {**methods, "cachable": False})


class _OpenFile:
    """A proxy for an hdfs-native file reader or writer that raises flowyarn errors.

    After `write` or `close` has failed, later calls raise the same error. The writer's finalizer
    therefore fails immediately, instead of blocking garbage collection for about 15 seconds.

    Args:
        query_name_node: Sends any request to the NameNode, and waits for the response.
    """

    def __init__(self, inner: Any, path: str, query_name_node: Callable[[], object]) -> None:
        self._query_name_node = query_name_node
        self._inner = inner
        self._path = path
        self._owner_pid = os.getpid()
        self._failure: FlowyarnError | None = None

    def hsync(self) -> None:
        """Persist the written data.

        hdfs-native can block indefinitely if the connection to a DataNode breaks during this call.
        The call therefore runs in a thread, which is abandoned after a timeout. That thread still
        owns the file, so all later calls raise the same error.
        """
        _check_process(self._owner_pid, self._path)
        if self._failure is not None:
            raise self._failure
        errors: list[BaseException] = []

        def run() -> None:
            try:
                self._inner.hsync()
            except BaseException as error:  # a panic in hdfs-native is not an `Exception`
                errors.append(error)

        thread = threading.Thread(target=run, name="hdfs-hsync", daemon=True)
        thread.start()
        timeout_s = _data_node_timeout_s()
        thread.join(timeout_s)
        if thread.is_alive():
            # The call may be waiting for a NameNode that is busy or failing over, which has its
            # own timeout. Once the NameNode responds, give the call time for its next retry.
            with suppress(FlowyarnError, OSError):
                self._query_name_node()
            thread.join(min(timeout_s, 2 * _PAUSE_MS / 1000))
        if thread.is_alive():
            self._failure = ClusterUnreachableError(
                f"HDFS did not confirm the data written to {self._path} within {timeout_s:g} s",
                hint="check the DataNodes and the network to them; raise heartbeat.timeout to "
                "wait longer",
            )
            raise self._failure
        for error in errors:
            if isinstance(error, native_errors()):
                raise translated(error, self._path) from error
            raise error

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._inner, name)

        def call(*args: Any) -> Any:
            _check_process(self._owner_pid, self._path)
            if self._failure is not None:
                raise self._failure
            try:
                return method(*args)
            except native_errors() as error:
                failure = translated(error, self._path)
                if name in ("write", "close"):
                    self._failure = failure
                raise failure from error

        setattr(self, name, call)  # later calls find the method directly, without `__getattr__`
        return call


@functools.cache
def _input_class() -> type[Any]:
    from hdfs_native import FileReader

    class Input(FileReader):
        """A file reader with the additional methods that `io.BufferedReader` and pyarrow need."""

        def readinto(self, buffer: Any) -> int:
            """Read into `buffer` and return the number of bytes read, or 0 at the end of the
            file.
            """
            data = self.read(len(buffer))
            buffer[: len(data)] = data
            return len(data)

        def seek(self, offset: int, whence: int = 0) -> int:
            """Seek to an offset and return the new absolute position."""
            super().seek(offset, whence)
            return int(self.tell())

    return Input


@functools.cache
def _output_class() -> type[Any]:
    from hdfs_native import FileWriter

    class Output(FileWriter):
        """A file writer whose finalizer does not repeat a failed `close`."""

        def close(self) -> None:
            """Complete the file."""
            try:
                super().close()
            except FlowyarnError:
                # Otherwise the finalizer would fail again, which Python 3.13 prints to stderr.
                io.RawIOBase.close(self)
                raise

    return Output


def _opening(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(self: Any, path: str, *args: Any, **kwargs: Any) -> Any:
        file = method(self, path, *args, **kwargs)
        raw = getattr(file, "raw", file)  # the file may be wrapped in a buffer
        query = functools.partial(self.info, path)
        wrapper = _input_class() if raw.readable() else _output_class()
        io.RawIOBase.close(raw)  # keeps its finalizer from closing the native file
        return wrapper(_OpenFile(raw.inner, self.unstrip_protocol(path), query))

    return call


def _once(request: Callable[[], T]) -> T:
    return request()


def _translating(method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method so that it waits during safe mode and raises flowyarn errors.

    Every method except `mv` is also retried once after an I/O error.
    """
    send = _once if method.__name__ == "mv" else retry_once

    @functools.wraps(method)
    def call(self: Any, path: str, *args: Any, **kwargs: Any) -> Any:
        def request() -> Any:
            try:
                return send(lambda: method(self, path, *args, **kwargs))
            except native_errors() as error:
                raise translated(error, self.unstrip_protocol(path)) from error

        _check_process(self.owner_pid, path)
        return after_safe_mode(request)

    return call


def after_safe_mode(request: Callable[[], T]) -> T:
    """Return the result of a request, which is repeated while the NameNode is in safe mode.

    Raises:
        SafeModeError: If safe mode lasts too long.
    """
    waited_s = 0.0
    while True:
        try:
            return request()
        except SafeModeError:
            if waited_s >= max(retry_timeout_s(), SAFE_MODE_TIMEOUT_S):
                raise
        if not waited_s:
            print_to_stderr("HDFS is in safe mode; waiting until it accepts writes")
        time.sleep(_PAUSE_MS / 1000)
        waited_s += _PAUSE_MS / 1000
