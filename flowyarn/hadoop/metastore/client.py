"""A client of the Hive Metastore, which knows what tables there are and where their files lie.

It works with the releases 2.3 to 4.0, by their Thrift interface, and needs no package.
`hive-site.xml` says where the server is, and whether it wants Kerberos.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    ConfigurationError,
)
from flowyarn.hadoop import site_files
from flowyarn.hadoop.metastore import thrift
from flowyarn.hadoop.metastore.thrift import BOOL, I16, I32, TEXT, Codec, list_of, struct_of
from flowyarn.hadoop.metastore.types import (
    Capabilities,
    Database,
    Environment,
    NewPartitions,
    Partition,
    Table,
    TableAnswer,
    TableRequest,
)
from flowyarn.hadoop.security.gssapi import GssError, Keytab
from flowyarn.hadoop.security.kerberos import refused
from flowyarn.hadoop.security.sasl import (
    DigestMd5Mechanism,
    GssapiMechanism,
    SaslChannel,
    SaslRefusedError,
    required_protection,
)
from flowyarn.hadoop.security.tokens import container_credentials
from flowyarn.system.read_only import reject_write
from flowyarn.system.user import user_name

#: The kind of the Metastore's delegation tokens.
TOKEN_KIND: Final = "HIVE_DELEGATION_TOKEN"

#: The default port in Hive's documentation.
PORT: Final = 9083
#: How long a silent server may take to answer (s), as in Hive's clients.
_ANSWER_TIMEOUT_S: Final = 600
_CONNECT_TIMEOUT_S: Final = 10

_READ_BYTES: Final = 1 << 16
#: The client's capability for insert-only tables: with it the server describes them, so that the
#: error can name the reason.
_INSERT_ONLY: Final = 2
_ALL: Final = -1
#: Such a server closes the connection of a client that does not log in.
_KERBEROS_HINT: Final = (
    "does it want Kerberos? hive-site.xml says so by hive.metastore.sasl.enabled"
)

_TABLE, _PARTITION, _DATABASE = struct_of(Table), struct_of(Partition), struct_of(Database)


class MetastoreError(ClusterError):
    """The Metastore does not do what it was asked for."""


class NoSuchObjectError(MetastoreError):
    """There is no such database or table."""


class AlreadyExistsError(MetastoreError):
    """There is a database or table of that name."""


@dataclass(frozen=True)
class MetastoreSettings:
    """Where a Metastore is, and how it wants to be asked. Plain data: it travels with jobs.

    Attributes:
        addresses: "host:port" of each server; they have the same tables.
        principal: the server's, "hive/_HOST@REALM"; empty: there is no Kerberos.
        warehouse: the directory of tables of which nothing else is said.
        protection: The weakest acceptable value of `hadoop.rpc.protection`, with Kerberos.
    """

    addresses: tuple[str, ...]
    principal: str = ""
    warehouse: str = ""
    protection: str = "authentication"

    @staticmethod
    def of(directory: str | None = None, uris: str | None = None) -> MetastoreSettings:
        """The settings in `hive-site.xml`.

        Args:
            directory: where it is; None: HIVE_CONF_DIR, else HADOOP_CONF_DIR.
            uris: take the place of its `hive.metastore.uris`.

        Raises:
            ConfigurationError: there is no such file, or it names no server.
        """
        site = _hive_site(directory, needed=uris is None)
        uris = uris or _value(site, "uris")
        if not uris:
            raise ConfigurationError(
                "hive-site.xml does not say where the Metastore is",
                hint="hive.metastore.uris = thrift://host:9083",
            )
        has_kerberos = _value(site, "sasl.enabled").lower() == "true"
        principal = _value(site, "kerberos.principal") if has_kerberos else ""
        if has_kerberos and not principal:
            raise ConfigurationError(
                "hive-site.xml has hive.metastore.sasl.enabled, and not the server's principal",
                hint="hive.metastore.kerberos.principal = hive/_HOST@REALM",
            )
        addresses = tuple([_address(uri) for uri in uris.split(",") if uri.strip()])
        protection = required_protection(_core_site(directory) | site if has_kerberos else {})
        return MetastoreSettings(addresses, principal, _value(site, "warehouse.dir"), protection)

    def as_site(self) -> dict[str, str]:
        """The keys of a `hive-site.xml` that says this, and nothing else."""
        return {
            "hive.metastore.uris": ",".join([f"thrift://{one}" for one in self.addresses]),
            "hive.metastore.sasl.enabled": str(bool(self.principal)).lower(),
            "hive.metastore.kerberos.principal": self.principal,
            "hive.metastore.warehouse.dir": self.warehouse,
            "hadoop.rpc.protection": self.protection,
        }


def _value(site: Mapping[str, str], key: str) -> str:
    """A key by its name, which Hive 3 has made shorter."""
    return site.get(f"hive.metastore.{key}", site.get(f"metastore.{key}", ""))


def _core_site(directory: str | None) -> dict[str, str]:
    """Return Hadoop's settings. Those next to `hive-site.xml` take precedence."""
    site: dict[str, str] = {}
    for place in (os.environ.get("HADOOP_CONF_DIR"), directory or os.environ.get("HIVE_CONF_DIR")):
        path = Path((place or "").removeprefix("file://")).expanduser() / "core-site.xml"
        if place and path.is_file():
            site |= site_files.read(path)
    return site


def _hive_site(directory: str | None, needed: bool) -> dict[str, str]:
    places = (
        [directory]
        if directory
        else [os.environ.get("HIVE_CONF_DIR"), os.environ.get("HADOOP_CONF_DIR")]
    )
    for place in filter(None, places):
        path = Path(place.removeprefix("file://")).expanduser() / "hive-site.xml"
        if path.is_file():
            return site_files.read(path)
        if directory:
            raise ConfigurationError(
                f"there is no {path}", detail="hive-conf-dir names its directory"
            )
    if needed:
        raise ConfigurationError(
            "nothing says where the Hive Metastore is",
            hint="'hive-conf-dir' = 'the directory of hive-site.xml', or HIVE_CONF_DIR",
        )
    return {}


def _address(uri: str) -> str:
    scheme, _, address = uri.strip().rpartition("://")
    host, _, port = address.strip("/").rpartition(":")
    if scheme not in ("", "thrift") or not host:
        host, port = address.strip("/"), str(PORT)
    if scheme not in ("", "thrift") or not host or not port.isdecimal():
        raise ConfigurationError(f"{uri!r} is no Metastore's address", hint="thrift://host:9083")
    return f"{host}:{port}"


def user() -> str:
    """On whose behalf a Metastore without Kerberos is asked."""
    return os.environ.get("HADOOP_USER_NAME") or user_name()


class _Socket:
    """A connection in the clear."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    def send(self, data: bytes) -> None:
        self._connection.sendall(data)

    def receive(self) -> bytes:
        data = self._connection.recv(_READ_BYTES)
        if not data:
            raise ConnectionResetError("the connection was closed")
        return data


class Metastore:
    """Asks a Metastore. Threads may share one.

    It connects when it is first asked, and again where a connection was lost. What changes nothing
    is then asked once more, of the next server if there are several. With a keytab it logs in by
    that, else by the container's token or the user's ticket.

    Raises (all methods):
        ClusterUnreachableError: no server answers.
        AuthenticationError: with Kerberos: there is no ticket or token that it takes.
        MetastoreError: it refuses.
    """

    def __init__(self, settings: MetastoreSettings, keytab: Keytab | None = None) -> None:
        self.settings = settings
        self._keytab = keytab
        self._lock = threading.Lock()
        self._connection: socket.socket | None = None
        self._channel: thrift.Channel | None = None

    def close(self) -> None:
        """Give the connection back; the next question opens another."""
        connection, self._connection, self._channel = self._connection, None, None
        if connection is not None:
            connection.close()

    # Nobody closes a catalog, so its connection is closed with the object.
    def __del__(self) -> None:
        self.close()

    # --------------------------------------------------------------------------------- questions

    def databases(self) -> list[str]:
        """The names of all databases."""
        return sorted(self.ask("get_all_databases", result=list_of(TEXT)))

    def database(self, name: str) -> Database:
        """A database. Raises NoSuchObjectError if there is none."""
        database: Database = self.ask("get_database", (TEXT, name), result=_DATABASE, absent=1)
        return database

    def tables(self, database: str) -> list[str]:
        """The names of a database's tables and views."""
        return sorted(self.ask("get_all_tables", (TEXT, database), result=list_of(TEXT)))

    def table(self, database: str, name: str) -> Table | None:
        """A table or view; None if there is none."""
        request = TableRequest(database, name, Capabilities([_INSERT_ONLY]))
        wanted = struct_of(TableRequest), request
        try:
            answer: TableAnswer = self.ask(
                "get_table_req", wanted, result=struct_of(TableAnswer), absent=2
            )
            return answer.table
        except NoSuchObjectError:
            return None
        except thrift.UnknownMethodError:  # servers before Hive 2.3 lack this method
            pass
        try:
            old = (TEXT, database), (TEXT, name)
            table: Table = self.ask("get_table", *old, result=_TABLE, absent=2)
            return table
        except NoSuchObjectError:
            return None

    def partitions(self, database: str, name: str, condition: str = "") -> list[Partition]:
        """The partitions of a table.

        Args:
            database: of the table.
            name: the table's.
            condition: which, in Hive's filter language: `day >= "2026-12-21"`; empty: all.
        """
        place = (TEXT, database), (TEXT, name)
        call, given = "get_partitions", [*place, (I16, _ALL)]
        if condition:
            call, given = "get_partitions_by_filter", [*place, (TEXT, condition), (I16, _ALL)]
        partitions: list[Partition] = self.ask(call, *given, result=list_of(_PARTITION))
        return partitions

    def partitions_named(self, database: str, name: str, names: Sequence[str]) -> list[Partition]:
        """Some partitions of a table, by their names: `day=2026-12-21/hour=7`."""
        given = (TEXT, database), (TEXT, name), (list_of(TEXT), names)
        partitions: list[Partition] = self.ask(
            "get_partitions_by_names", *given, result=list_of(_PARTITION)
        )
        return partitions

    # ----------------------------------------------------------------------------------- changes

    def create_database(self, database: Database) -> None:
        """Make a database. Raises AlreadyExistsError if there is one of that name."""
        self.ask("create_database", (_DATABASE, database), changes=True, exists=1)

    def drop_database(self, name: str, cascade: bool = False) -> None:
        """Drop a database, and with `cascade` its contents, without deleting any file.

        Its directory may hold the files of external tables and of tables that were renamed.

        Raises:
            NoSuchObjectError: If the database does not exist.
        """
        given = (TEXT, name), (BOOL, False), (BOOL, cascade)
        self.ask("drop_database", *given, changes=True, absent=1)

    def create_table(self, table: Table) -> None:
        """Make a table. Raises AlreadyExistsError if there is one of that name."""
        self.ask("create_table", (_TABLE, table), changes=True, exists=1, absent=4)

    def alter_table(self, database: str, name: str, table: Table, **context: str) -> None:
        """Put a table in the place of one; it may have another name.

        Args:
            context: what Hive calls the environment of a change: `expected_parameter_key` ...
        """
        given = (TEXT, database), (TEXT, name), (_TABLE, table)
        told = struct_of(Environment), Environment(context)
        self.ask("alter_table_with_environment_context", *given, told, changes=True)

    def drop_table(self, database: str, name: str, with_files: bool = True) -> None:
        """Remove a table; `with_files`: files go with it if the Metastore manages them."""
        given = (TEXT, database), (TEXT, name), (BOOL, with_files)
        self.ask("drop_table", *given, changes=True, absent=1)

    def add_partitions(self, database: str, name: str, partitions: Sequence[Partition]) -> None:
        """Make partitions known; those that are known already stay as they are."""
        request = NewPartitions(database, name, list(partitions), True, False)
        self.ask("add_partitions_req", (struct_of(NewPartitions), request))

    # -------------------------------------------------------------------------------- connection

    def ask(
        self,
        call: str,
        *arguments: tuple[Codec, Any],
        result: Codec | None = None,
        changes: bool = False,
        absent: int = 0,
        exists: int = 0,
    ) -> Any:
        """Make a call of the Metastore's interface that has no method here.

        Args:
            changes: made twice, it could do something else than once.
            absent: the number of the error that says that something is not there.
            exists: the same for what is there already.
        """
        if not call.startswith("get"):
            reject_write(f"call {call} on the Hive Metastore")
        with self._lock:
            try:
                if not changes:
                    return self._asked(call, *arguments, result=result)
                # The server closes idle connections, so the connection is checked before it is used
                # again.
                self._asked("getStatus", result=I32)
                return thrift.call(self._opened(), call, *arguments, result=result)
            except thrift.RefusedError as error:
                error_class = {absent: NoSuchObjectError, exists: AlreadyExistsError}.get(
                    error.number, MetastoreError
                )
                said = str(error).removeprefix("java.lang.RuntimeException: ") or "it says no more"
                raise error_class(f"the Hive Metastore refuses {call}: {said}") from error
            except (SaslRefusedError, GssError) as error:
                self.close()
                raise AuthenticationError(
                    "authentication with the Hive Metastore failed", detail=str(error)
                ) from error
            except (OSError, thrift.ThriftError) as error:
                self.close()
                raise ClusterUnreachableError(
                    f"the connection to the Hive Metastore was lost during {call}",
                    detail=str(error),
                    hint=None if self.settings.principal else _KERBEROS_HINT,
                ) from error

    def _asked(self, call: str, *arguments: tuple[Codec, Any], result: Codec | None) -> Any:
        """Make a call that changes nothing: once more where the connection was lost."""
        is_new = self._channel is None
        try:
            return thrift.call(self._opened(), call, *arguments, result=result)
        except OSError:
            self.close()
            if is_new:
                raise
            return thrift.call(self._opened(), call, *arguments, result=result)

    def _opened(self) -> thrift.Channel:
        if self._channel is not None:
            return self._channel
        tried, hint = [], "hive.metastore.uris in hive-site.xml says where it is"
        for address in self.settings.addresses:
            host, _, port = address.rpartition(":")
            try:
                self._connection = socket.create_connection((host, int(port)), _CONNECT_TIMEOUT_S)
                self._connection.settimeout(_ANSWER_TIMEOUT_S)
                self._channel = self._proved(_Socket(self._connection), host)
                return self._channel
            except SaslRefusedError:  # the others would say the same; `ask` closes the connection
                raise
            except OSError as error:
                # A proxy in front of a dead server accepts the connection, and then closes it.
                tried.append(f"{address}: {error}")
                if self._connection is not None and not self.settings.principal:
                    hint = _KERBEROS_HINT
                self.close()
            except BaseException:
                self.close()
                raise
        raise ClusterUnreachableError(
            "no Hive Metastore answers", detail="\n".join(tried), hint=hint
        )

    def _proved(self, channel: thrift.Channel, host: str) -> thrift.Channel:
        """The connection, when the server knows on whose behalf it makes directories."""
        if not self.settings.principal:
            groups: list[str] = []
            given = (TEXT, user()), (list_of(TEXT), groups)
            thrift.call(channel, "set_ugi", *given, result=list_of(TEXT))
            return channel
        token = container_credentials().of_kind(TOKEN_KIND)
        if token is not None and self._keytab is None:
            return SaslChannel(channel, DigestMd5Mechanism(token, self.settings.protection))
        service, _, rest = self.settings.principal.partition("/")
        named = rest.partition("@")[0]
        try:
            instance = host if named == "_HOST" else named
            ticket = GssapiMechanism(service, instance, self._keytab, self.settings.protection)
            return SaslChannel(channel, ticket)
        except GssError as error:
            raise refused(error) from error
