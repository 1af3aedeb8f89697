"""Read-only mode checks for client libraries such as psycopg, confluent-kafka and sqlite3.

These libraries do their I/O in native code, which raises no Python audit events. Each library is
patched when it is imported, so read-only mode does not load unused libraries.
"""

from __future__ import annotations

import functools
import os
import re
import sys
from collections.abc import Callable, Mapping
from importlib.machinery import ModuleSpec
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import ReadOnlyError
from flowyarn.system.read_only.attribution import user_caller

if TYPE_CHECKING:
    from flowyarn.system.read_only.guard import Guard


def install(guard: Guard) -> None:
    """Add read-only checks to client libraries such as psycopg and confluent-kafka.

    Libraries that are already imported are patched now, and the others when they are imported.
    """
    for name, patch in _PATCHES.items():
        if name in sys.modules:
            patch(sys.modules[name], guard)
    sys.meta_path.insert(0, _PatchingFinder(guard))


class _PatchingFinder:
    def __init__(self, guard: Guard) -> None:
        self._guard = guard

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        if name not in _PATCHES:
            return None
        specs = (finder.find_spec(name, path, target) for finder in sys.meta_path if finder != self)
        spec = next(filter(None, specs), None)
        if spec is not None and spec.loader is not None:
            patch = functools.partial(_PATCHES[name], guard=self._guard)
            spec.loader = _PatchingLoader(spec.loader, patch)  # type: ignore[assignment]
        return spec


class _PatchingLoader:
    def __init__(self, loader: Any, patch: Callable[[Any], None]) -> None:
        self._loader = loader
        self._patch = patch

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:
        self._loader.exec_module(module)
        self._patch(module)


def _checked(function: Callable[..., Any], check: Callable[..., None]) -> Callable[..., Any]:
    """Wrap `function` so that `check` is called first, with the same arguments."""

    @functools.wraps(function)
    def wrapper(*arguments: Any, **keywords: Any) -> Any:
        check(*arguments, **keywords)
        return function(*arguments, **keywords)

    return wrapper


def _check_libpq(guard: Guard, parameters: Mapping[str, Any]) -> None:
    hosts = [parameters.get("host") or os.environ.get("PGHOST")]
    hosts.append(parameters.get("hostaddr") or os.environ.get("PGHOSTADDR"))
    for host in ",".join(map(str, filter(None, hosts))).split(","):
        guard.check_host(host or "localhost")


def _patch_psycopg(module: Any, guard: Guard) -> None:
    def check(_: type, conninfo: str = "", **keywords: Any) -> None:
        _check_libpq(guard, module.conninfo.conninfo_to_dict(conninfo) | keywords)

    for connection in (module.Connection, module.AsyncConnection):
        connection.connect = classmethod(_checked(connection.connect.__func__, check))
    module.connect = module.Connection.connect


def _patch_psycopg2(module: Any, guard: Guard) -> None:
    def check(dsn: str, **_: Any) -> None:
        _check_libpq(guard, module.extensions.parse_dsn(dsn))

    module._connect = _checked(module._connect, check)


def _patch_kafka(module: Any, guard: Guard) -> None:
    def guarded(client: Any, home: str) -> type:
        def init(self: Any, *arguments: Any, **keywords: Any) -> None:
            settings = {**(arguments[0] if arguments else {}), **keywords}
            servers = settings.get("bootstrap.servers") or settings.get("metadata.broker.list")
            for server in re.findall(r"[^,\s]+", str(servers or "")):
                guard.check_host(re.sub(r"^\w+://|:\d+$", "", server).strip("[]"))
            client.__init__(self, *arguments, **keywords)

        return type(client.__name__, (client,), {"__init__": init, "__module__": home})

    # confluent_kafka derives its other clients from the classes in its `cimpl` module, so patching
    # `cimpl` during the import covers them. If confluent_kafka is already fully imported, also
    # replace the classes that it re-exports.
    package = sys.modules["confluent_kafka"]
    for name in ("Producer", "Consumer", "_AdminClientImpl"):
        is_exported = hasattr(package, name)
        home = "confluent_kafka.cimpl" if name.startswith("_") else "confluent_kafka"
        setattr(module, name, guarded(getattr(module, name), home))
        if is_exported:
            setattr(package, name, getattr(module, name))


def _patch_hdfs(module: Any, guard: Guard) -> None:
    def check(*_: Any, **__: Any) -> None:
        guard.check("write to", "hdfs")

    for name in ("append", "create", "delete", "mkdirs", "rename"):
        setattr(module.Client, name, _checked(getattr(module.Client, name), check))


def _patch_sqlite(module: Any, guard: Guard) -> None:
    """Let user code read existing databases, but not change them."""
    connect = module.connect

    @functools.wraps(connect)
    def connect_for_reading(database: Any, *arguments: Any, **keywords: Any) -> Any:
        authorizer = _SqliteAuthorizer(module, guard, os.fsdecode(database))
        connection = connect(database, *arguments, **keywords)
        if user_caller(sys._getframe()):
            connection.set_authorizer(authorizer)
        return connection

    module.connect = module.dbapi2.connect = connect_for_reading


class _SqliteAuthorizer:
    """Denies the statements of one connection that would change an existing database."""

    _READS = ("SELECT", "READ", "FUNCTION", "RECURSIVE", "TRANSACTION", "SAVEPOINT", "DETACH")
    #: The pragmas whose value is stored in the database file.
    _STORED = ("application_id", "auto_vacuum", "journal_mode", "schema_version", "user_version")

    def __init__(self, sqlite: Any, guard: Guard, database: str) -> None:
        self._sqlite = sqlite
        self._guard = guard
        self._reads = {getattr(sqlite, f"SQLITE_{name}") for name in self._READS}
        self._main = self._protected_path(database)
        self._attached: str | None = None

    def __call__(self, action: int, first: Any, second: Any, schema: Any, _: Any) -> int:
        sqlite = self._sqlite
        if action == sqlite.SQLITE_ATTACH:
            # If the file name in ATTACH is a bound parameter, SQLite passes None. Treat the unknown
            # database as protected, under the name "sqlite".
            path = "sqlite" if first is None else self._protected_path(first)
            self._attached = self._attached or path
            return int(sqlite.SQLITE_OK)
        if action == sqlite.SQLITE_ALTER_TABLE:
            schema = first
        path = self._main if schema in ("main", None) else self._attached
        if action in self._reads or schema == "temp" or path is None:
            return int(sqlite.SQLITE_OK)
        if action == sqlite.SQLITE_PRAGMA:
            is_stored = second is not None and first.lower() in self._STORED
            is_skipped = is_stored and not self._guard.allows(path)
            return int(sqlite.SQLITE_IGNORE if is_skipped else sqlite.SQLITE_OK)
        try:
            self._guard.check("write to", path)
        # SQLite discards exceptions from an authorizer; DENY makes it raise its own error
        except ReadOnlyError:
            return int(sqlite.SQLITE_DENY)
        return int(sqlite.SQLITE_OK)

    def _protected_path(self, database: str) -> str | None:
        name = re.sub(r"^file:(//)?|\?.*$", "", database)
        path = os.path.realpath(name)
        self._guard.record_new(path)
        return path if name and self._guard.is_protected(path) else None


def _patch_multiprocessing(module: Any, guard: Guard) -> None:
    """Block the spawn and forkserver start methods, which start a new interpreter.

    The fork method is allowed, because a forked process inherits read-only mode.
    """

    def check(*_: Any) -> None:
        guard.check("start a process with", "multiprocessing")

    module.Popen._launch = _checked(module.Popen._launch, check)


_PATCHES: Final[Mapping[str, Callable[..., None]]] = {
    "confluent_kafka.cimpl": _patch_kafka,
    "hdfs_native": _patch_hdfs,
    "multiprocessing.popen_forkserver": _patch_multiprocessing,
    "multiprocessing.popen_spawn_posix": _patch_multiprocessing,
    "psycopg": _patch_psycopg,
    "psycopg2": _patch_psycopg2,
    "sqlite3": _patch_sqlite,
}
