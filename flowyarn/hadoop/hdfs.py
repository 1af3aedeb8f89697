"""HDFS without a JVM: hdfs-native behind fsspec's interface, its errors turned into ours.

Which NameNodes a nameservice has, and what it demands of clients, comes from `HADOOP_CONF_DIR`.
No such file system is used on both sides of a fork: it has threads.
"""

from __future__ import annotations

import functools
import os
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    ConfigurationError,
)
from flowyarn.hadoop.security.gssapi import GssError
from flowyarn.hadoop.security.kerberos import KEYTAB_KEY, refused
from flowyarn.hadoop.security.tokens import FILE_VARIABLE, RENEWED_VARIABLE
from flowyarn.system.standard_streams import say

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

T = TypeVar("T")

SCHEMES = ("hdfs", "viewfs")

#: The environment variable that says how long to wait for an active NameNode (s).
RETRY_TIMEOUT_VARIABLE = "FLOW_HDFS_RETRY_TIMEOUT_S"
#: The default for that (s): short, since a person may be waiting.
_RETRY_TIMEOUT_S = 4
#: The pause between two attempts (ms). (The pauses of hdfs-native itself grow to minutes.)
_PAUSE_MS = 1000

#: The least time to wait for the end of HDFS's safe mode (s), which takes half a minute after a
#: start.
SAFE_MODE_TIMEOUT_S = 60

#: Errors of authentication: Kerberos without a ticket, expired tokens, or a NameNode that accepts
#: neither.
_NOT_BELIEVED = re.compile(r"GSSAPI|GSS_S_|InvalidToken|NoSASLMechanism|No valid SASL")

#: The beginning of errors in which hdfs-native passes on an answer of the NameNode.
_RPC_ERROR = re.compile(r'^RPCError\("[\w.$]+", "')

#: Methods of AbstractFileSystem that send requests to the NameNode, in addition to `_open`.
_METHODS = ("info", "ls", "mkdir", "mv", "rmdir", "rm", "touch", "modified", "du")


class HdfsNotFoundError(ClusterError, FileNotFoundError):
    """There is no such file or directory. Also a FileNotFoundError, as fsspec's rules want it."""


class HdfsExistsError(ClusterError, FileExistsError):
    """There is a file or directory of that name already."""


class HdfsPermissionError(ClusterError, PermissionError):
    """This user may not do that there."""


class HdfsTokenError(AuthenticationError):
    """A container has no token that HDFS takes."""


class HdfsTokenGoneError(HdfsTokenError):
    """Nor will it get one."""

    suppresses_restarts = True


class SafeModeError(ClusterError):
    """The NameNode takes no changes now."""


class HdfsQuotaError(ClusterError):
    """A directory may not have more, or larger, files."""


def filesystem(url: str) -> AbstractFileSystem:
    """The file system of a URL; paths given to it may be URLs or paths within it.

    `hdfs:` and `viewfs:` go through hdfs-native; `mkdir` takes a `permission`, `mv` an `overwrite`
    there. Everything else is what fsspec has under that scheme.

    Raises:
        ConfigurationError: nothing that is installed knows the scheme, or a nameservice has no
            addresses in Hadoop's configuration. (That HDFS cannot be reached is seen by its use.)
    """
    parts = urlsplit(url)
    if parts.scheme not in SCHEMES:
        return _other(url)
    try:
        return _instance(parts.scheme, parts.hostname, parts.port, os.getpid())
    except (RuntimeError, OSError) as error:
        raise translated(error, f"{parts.scheme}://{parts.netloc}") from error


@functools.cache
def _instance(scheme: str, host: str | None, port: int | None, pid: int) -> AbstractFileSystem:
    """One for each process, kept here and not by fsspec.

    That lets go of all that it keeps in every forked process. There hdfs-native waits for threads
    that a fork does not take along, for ever.
    """
    tries = retry_timeout_s() * 1000 // _PAUSE_MS
    settings = {
        **_included_settings(),
        "dfs.client.failover.max.attempts": str(max(1, tries)),
        "dfs.client.failover.sleep.max.millis": str(_PAUSE_MS),
    }
    instance: AbstractFileSystem = _class(scheme)(host=host, port=port, **settings)
    return instance


def _included_settings() -> dict[str, str]:
    """Return Hadoop's configuration if it uses `xi:include`, which hdfs-native does not resolve."""
    from flowyarn.hadoop import site_files

    directory = os.environ.get("HADOOP_CONF_DIR") or f"{os.environ.get('HADOOP_HOME')}/etc/hadoop"
    paths = [Path(directory, name) for name in ("core-site.xml", "hdfs-site.xml")]
    if not any(map(site_files.has_includes, paths)):
        return {}
    sites = [site_files.read(path) for path in paths if path.is_file()]
    return {key: value for site in sites for key, value in site.items()}


def retry_timeout_s() -> int:
    """How long an operation here waits for a NameNode that serves."""
    return int(os.environ.get(RETRY_TIMEOUT_VARIABLE, _RETRY_TIMEOUT_S))


def twice(ask: Callable[[], T]) -> T:
    """What HDFS answers to something that may be asked twice.

    hdfs-native waits for a NameNode that serves before it asks, but gives up if that one dies over
    the answer.
    """
    try:
        return ask()
    except (FileNotFoundError, FileExistsError, PermissionError):
        raise
    except OSError:
        return ask()


def set_permission(on: AbstractFileSystem, path: str, mode: int) -> None:
    """Give a file or directory these permissions.

    Raises:
        ClusterError: they cannot be set.
    """
    client = getattr(on, "client", None)
    plain = on._strip_protocol(path)
    if client is None:
        os.chmod(plain, mode)
        return
    try:
        client.set_permission(plain, mode)
    except (RuntimeError, OSError) as error:
        raise translated(error, path) from error


def take_from_writer(on: AbstractFileSystem, path: str) -> bool:
    """Take an open file from whoever writes to it, dead or alive; whether it is closed by now.

    Raises:
        ClusterError: there is none, or HDFS cannot be reached.
    """
    client = getattr(on, "client", None)
    assert client is not None, f"{path} is not on HDFS"
    try:
        return bool(client.recover_lease(on._strip_protocol(path)))
    except (RuntimeError, OSError) as error:
        raise translated(error, path) from error


def write_atomically(on: AbstractFileSystem, path: str, data: bytes) -> None:
    """Write a small file so that it is whole or not there; one of that name is replaced.

    Raises:
        ClusterError: it cannot be written.
    """
    partial = f"{path}.partial"
    try:
        with on.open(partial, "wb") as file:
            file.write(data)
        on.mv(partial, path, overwrite=True)
    except (RuntimeError, OSError) as error:
        if isinstance(error, ClusterError):
            raise
        raise translated(error, path) from error


def translated(error: BaseException, path: str) -> ClusterError | ConfigurationError:
    """What hdfs-native raised, as an error of ours."""
    if isinstance(error, ClusterError | ConfigurationError):
        return error
    text = str(error)
    first = _first_line(text) or repr(error)
    if isinstance(error, FileNotFoundError) or "FileNotFoundException" in text:
        # A whole sentence is worth showing: it says what is missing, such as the directory, or the
        # file to be renamed.
        detail = first if " " in first else None
        return HdfsNotFoundError(f"{path} does not exist on HDFS", detail=detail)
    if isinstance(error, FileExistsError):
        return HdfsExistsError(f"{path} exists already on HDFS", detail=first)
    if "SafeModeException" in text or "safe mode" in text:
        return SafeModeError(
            "HDFS is in safe mode",
            detail=f"the NameNode takes no changes now; {path} was to be changed",
            hint="it leaves safe mode by itself soon after its start; "
            "`hdfs dfsadmin -safemode get` tells",
        )
    if _NOT_BELIEVED.search(text):
        return _not_believed(path, first)
    if "AccessControlException" in text or isinstance(error, PermissionError):
        return HdfsPermissionError(
            f"HDFS denies access to {path}", detail=first, hint=_hint_of_denial(first)
        )
    if "QuotaExceededException" in text:
        return HdfsQuotaError(
            f"a quota of HDFS leaves no room for {path}",
            detail=first,
            hint="`hdfs dfs -count -q -h DIRECTORY` shows quotas and what is used of them",
        )
    if "No fs.defaultFS" in text:
        return ConfigurationError(
            f"which HDFS is meant by {path}/ is not known",
            detail="HADOOP_CONF_DIR names no directory with a core-site.xml that has fs.defaultFS",
            hint="set it, or name the NameNode: hdfs://HOST:8020/...",
        )
    if "No NameNode hosts found" in text:
        return ConfigurationError(
            f"the NameNodes of {path} are not known",
            detail="hdfs-site.xml has no dfs.ha.namenodes for that nameservice",
            hint="HADOOP_CONF_DIR must be the directory of the cluster's configuration; a "
            "NameNode's "
            "own address has a port: hdfs://HOST:8020/...",
        )
    if isinstance(error, OSError):
        return ClusterUnreachableError(
            f"HDFS cannot be reached for {path}",
            detail=first,
            hint="is the NameNode up? fs.defaultFS in core-site.xml says where it is",
        )
    return ClusterError(f"HDFS refused {path}", detail=first)


def _not_believed(path: str, first: str) -> ClusterError:
    """The error of who has no ticket; or no token that is still good, as in containers."""
    if FILE_VARIABLE not in os.environ:
        return refused(GssError(first))
    message = f"this application's token for HDFS has expired, or there is none for {path}"
    if RENEWED_VARIABLE in os.environ:
        hint = "the JobManager gets new ones; its log says why it has none"
        return HdfsTokenError(message, detail=first, hint=hint)
    return HdfsTokenGoneError(
        message,
        detail=first,
        hint=f"with {KEYTAB_KEY} an application gets new ones; other file systems than the default "
        "one are named in security.kerberos.access.hadoopFileSystems",
    )


def _first_line(text: str) -> str:
    """What the NameNode says in an RPCError("<Java class>", "<message and stack trace>")."""
    said = _RPC_ERROR.sub("", text.replace("\\n", "\n").replace('\\"', '"'))
    return said.partition("\n")[0].removesuffix('")')


def _hint_of_denial(denial: str) -> str:
    # Home directories are below /user. A user without one may not be allowed to create it.
    if 'access=WRITE, inode="/user"' in denial:
        return (
            "this user has no home directory on HDFS; its administrator makes one: "
            "hdfs dfs -mkdir /user/NAME, then hdfs dfs -chown NAME /user/NAME"
        )
    return "HADOOP_USER_NAME names the user where HDFS does not ask for Kerberos"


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
    """hdfs-native's class with methods that raise our errors."""
    try:
        from hdfs_native import fsspec as native
    except ImportError as error:
        raise ConfigurationError(
            "hdfs-native cannot be loaded", detail=str(error), hint="pip install hdfs-native"
        ) from error
    base = native.HdfsFileSystem if scheme == "hdfs" else native.ViewfsFileSystem
    methods = {name: _translating(getattr(base, name)) for name in _METHODS}
    methods["_open"] = _translating(_opening(base._open))
    return type(base.__name__, (base,), {**methods, "cachable": False})


class _OpenFile:
    """What reads and writes behind a file of hdfs-native's, with errors of ours."""

    def __init__(self, inner: Any, path: str) -> None:
        self._inner = inner
        self._path = path

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._inner, name)

        def call(*args: Any) -> Any:
            try:
                return method(*args)
            except (RuntimeError, OSError) as error:
                raise translated(error, self._path) from error

        setattr(self, name, call)  # later calls find the method directly, without `__getattr__`
        return call


@functools.cache
def _input_class() -> type[Any]:
    from hdfs_native import FileReader

    class Input(FileReader):
        """With what `io.BufferedReader` and pyarrow ask of a file, and hdfs-native's lacks."""

        def readinto(self, buffer: Any) -> int:
            """Fill the buffer; 0 bytes at the end."""
            data = self.read(len(buffer))
            buffer[: len(data)] = data
            return len(data)

        def seek(self, offset: int, whence: int = 0) -> int:
            """Go to a byte; returns where that is from the start."""
            super().seek(offset, whence)
            return int(self.tell())

    return Input


def _opening(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(self: Any, path: str, *args: Any, **kwargs: Any) -> Any:
        file = method(self, path, *args, **kwargs)
        raw = getattr(file, "raw", file)  # the file may be wrapped in a buffer
        raw.inner = _OpenFile(raw.inner, self.unstrip_protocol(path))
        return _input_class()(raw.inner) if raw.readable() else file

    return call


def _once(ask: Callable[[], T]) -> T:
    return ask()


def _translating(method: Callable[..., Any]) -> Callable[..., Any]:
    """A method that waits while HDFS is in safe mode, and raises our errors."""
    ask = _once if method.__name__ == "mv" else twice

    @functools.wraps(method)
    def call(self: Any, path: str, *args: Any, **kwargs: Any) -> Any:
        def request() -> Any:
            try:
                return ask(lambda: method(self, path, *args, **kwargs))
            except (RuntimeError, OSError) as error:
                # hdfs-native raises both classes, without a clear rule.
                raise translated(error, self.unstrip_protocol(path)) from error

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
            say("HDFS is in safe mode: waiting until it takes changes")
        time.sleep(_PAUSE_MS / 1000)
        waited_s += _PAUSE_MS / 1000
