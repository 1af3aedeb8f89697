"""Client for the Hive Metastore, which stores table definitions and file locations.

The client uses the Thrift interface of Hive 2.3 to 4.0. `hive-site.xml` specifies the server
address and whether Kerberos is required. The requests that create directories are in `creation.py`,
because they need a lock.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing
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
    TableRequest,
    TableResponse,
)
from flowyarn.hadoop.security.gssapi import GssError, Keytab
from flowyarn.hadoop.security.identity import simple_user
from flowyarn.hadoop.security.kerberos import to_authentication_error
from flowyarn.hadoop.security.principals import local_name
from flowyarn.hadoop.security.sasl import (
    DigestMd5Mechanism,
    GssapiMechanism,
    SaslChannel,
    SaslRejectedError,
    required_protection,
)
from flowyarn.hadoop.security.tokens import Token, container_credentials
from flowyarn.system.read_only import reject_write
from flowyarn.system.user import proxy_user

#: The kind of the Metastore's delegation tokens.
TOKEN_KIND: Final = "HIVE_DELEGATION_TOKEN"

#: The default port in Hive's documentation.
PORT: Final = 9083
#: The response timeout in seconds, the same as in Hive's clients.
_RESPONSE_TIMEOUT_S: Final = 600
_CONNECT_TIMEOUT_S: Final = 10

_READ_BYTES: Final = 1 << 16
#: The ID of the client capability for insert-only tables. flowyarn declares it although it does not
#: support such tables. The server then returns them, so flowyarn can raise an error that explains
#: the problem.
_INSERT_ONLY: Final = 2
_ALL: Final = -1
#: The hint for a closed connection when Kerberos is not configured. A server that requires Kerberos
#: closes the connection of an unauthenticated client.
_KERBEROS_HINT: Final = (
    "if the Metastore requires Kerberos, set hive.metastore.sasl.enabled in hive-site.xml"
)

_TABLE, _PARTITION, _DATABASE = struct_of(Table), struct_of(Partition), struct_of(Database)


class MetastoreError(ClusterError):
    """The Metastore rejected a request."""


class NoSuchObjectError(MetastoreError):
    """The database or table does not exist."""


class AlreadyExistsError(MetastoreError):
    """A database or table with the same name already exists."""


@dataclass(frozen=True)
class MetastoreSettings:
    """Connection settings for a Metastore. They are plain data, so they can be shipped with jobs.

    Attributes:
        addresses: The "host:port" of each server. All servers have the same tables.
        principal: The server's principal, such as "hive/_HOST@REALM". Empty without Kerberos.
        warehouse: The default parent directory of tables.
        protection: The weakest acceptable value of `hadoop.rpc.protection`, with Kerberos.
    """

    addresses: tuple[str, ...]
    principal: str = ""
    warehouse: str = ""
    protection: str = "authentication"

    @staticmethod
    def of(directory: str | None = None, uris: str | None = None) -> MetastoreSettings:
        """Read the settings from `hive-site.xml`.

        Args:
            directory: The directory that contains the file. If None, HIVE_CONF_DIR and then
                HADOOP_CONF_DIR are searched.
            uris: Overrides `hive.metastore.uris`.

        Raises:
            ConfigurationError: If the file does not exist or does not specify a server.
        """
        site = _hive_site(directory, needed=uris is None)
        uris = uris or _value(site, "uris")
        if not uris and "AWSGlue" in _value(site, "client.factory.class"):
            raise ConfigurationError(
                "the AWS Glue Data Catalog is not supported",
                detail="hive.metastore.client.factory.class in hive-site.xml selects it",
                hint="use a Hive Metastore: hive.metastore.uris = thrift://host:9083",
            )
        if not uris:
            raise ConfigurationError(
                "hive-site.xml does not specify the Metastore address",
                hint="hive.metastore.uris = thrift://host:9083",
            )
        has_kerberos = _value(site, "sasl.enabled").lower() == "true"
        principal = _value(site, "kerberos.principal") if has_kerberos else ""
        if has_kerberos and not principal:
            raise ConfigurationError(
                "hive-site.xml sets hive.metastore.sasl.enabled but not the server's principal",
                hint="hive.metastore.kerberos.principal = hive/_HOST@REALM",
            )
        addresses = tuple([_address(uri) for uri in uris.split(",") if uri.strip()])
        protection = required_protection(_core_site(directory) | site if has_kerberos else {})
        return MetastoreSettings(addresses, principal, _value(site, "warehouse.dir"), protection)

    def as_site(self) -> dict[str, str]:
        """Return these settings as `hive-site.xml` properties."""
        return {
            "hive.metastore.uris": ",".join([f"thrift://{address}" for address in self.addresses]),
            "hive.metastore.sasl.enabled": str(bool(self.principal)).lower(),
            "hive.metastore.kerberos.principal": self.principal,
            "hive.metastore.warehouse.dir": self.warehouse,
            "hadoop.rpc.protection": self.protection,
        }


def _value(site: Mapping[str, str], key: str) -> str:
    """Look up a property by its full name or by the shorter name that Hive 3 introduced."""
    return site.get(f"hive.metastore.{key}", site.get(f"metastore.{key}", ""))


def _core_site(directory: str | None) -> dict[str, str]:
    """Return the merged properties of the `core-site.xml` files.

    The file in the Hive configuration directory overrides the file in HADOOP_CONF_DIR.
    """
    site: dict[str, str] = {}
    for conf_dir in (
        os.environ.get("HADOOP_CONF_DIR"),
        directory or os.environ.get("HIVE_CONF_DIR"),
    ):
        path = Path((conf_dir or "").removeprefix("file://")).expanduser() / "core-site.xml"
        if conf_dir and path.is_file():
            site |= site_files.read(path)
    return site


def _hive_site(directory: str | None, needed: bool) -> dict[str, str]:
    conf_dirs = (
        [directory]
        if directory
        else [os.environ.get("HIVE_CONF_DIR"), os.environ.get("HADOOP_CONF_DIR")]
    )
    for conf_dir in filter(None, conf_dirs):
        path = Path(conf_dir.removeprefix("file://")).expanduser() / "hive-site.xml"
        if path.is_file():
            return site_files.read(path)
        if directory:
            raise ConfigurationError(
                f"{path} does not exist",
                detail="hive-conf-dir must be the directory that contains this file",
            )
    if needed:
        raise ConfigurationError(
            "the Hive Metastore address is not configured",
            hint="set 'hive-conf-dir' or HIVE_CONF_DIR to the directory that contains "
            "hive-site.xml",
        )
    return {}


def _address(uri: str) -> str:
    scheme, _, address = uri.strip().rpartition("://")
    host, _, port = address.strip("/").rpartition(":")
    if scheme not in ("", "thrift") or not host:
        host, port = address.strip("/"), str(PORT)
    if scheme not in ("", "thrift") or not host or not port.isdecimal():
        raise ConfigurationError(f"invalid Metastore address {uri!r}", hint="thrift://host:9083")
    return f"{host}:{port}"


def user() -> str:
    """Return the user name to send to a Metastore that does not use Kerberos."""
    return simple_user()


def _environment(**properties: str) -> tuple[Codec, Environment]:
    return struct_of(Environment), Environment(properties)


class _Socket:
    """An unencrypted connection."""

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
    """A thread-safe Metastore client.

    The client connects on first use, to the first reachable server. If the connection is lost, the
    client reconnects and retries an idempotent call once.

    With Kerberos, the client authenticates with the first available credential: `keytab`, the YARN
    container's delegation token, or the user's Kerberos ticket. The Metastore's protocol has no
    proxy users, so a proxy user's ticket only obtains a token, as in Hive's client.

    Args:
        fetches_tokens: Whether to always log in with Kerberos, which the server requires of a
            client that fetches tokens.

    Raises:
        ClusterUnreachableError: From any call, if no server responds.
        AuthenticationError: From any call, if Kerberos is enabled and no ticket or token is
            accepted.
        MetastoreError: From any call, if the server rejects the request.
    """

    def __init__(
        self,
        settings: MetastoreSettings,
        keytab: Keytab | None = None,
        *,
        fetches_tokens: bool = False,
    ) -> None:
        self.settings = settings
        self._fetches_tokens = fetches_tokens
        self._keytab = keytab
        self._lock = threading.Lock()
        self._connection: socket.socket | None = None
        self._channel: thrift.Channel | None = None

    def close(self) -> None:
        """Close the connection. The next call opens a new connection."""
        connection, self._connection, self._channel = self._connection, None, None
        if connection is not None:
            connection.close()

    # Catalogs are never closed explicitly, so close the connection on garbage collection.
    def __del__(self) -> None:
        self.close()

    # ------------------------------------------------------------------------------------- queries

    def databases(self) -> list[str]:
        """Return the sorted names of all databases."""
        return sorted(self.invoke("get_all_databases", result=list_of(TEXT)))

    def database(self, name: str) -> Database:
        """Return a database, or raise `NoSuchObjectError` if it does not exist."""
        database: Database = self.invoke("get_database", (TEXT, name), result=_DATABASE, absent=1)
        return database

    def tables(self, database: str) -> list[str]:
        """Return the sorted names of the tables and views in a database."""
        return sorted(self.invoke("get_all_tables", (TEXT, database), result=list_of(TEXT)))

    def table(self, database: str, name: str) -> Table | None:
        """Return a table or view, or None if it does not exist."""
        request = TableRequest(database, name, Capabilities([_INSERT_ONLY]))
        argument = struct_of(TableRequest), request
        try:
            response: TableResponse = self.invoke(
                "get_table_req", argument, result=struct_of(TableResponse), absent=2
            )
            return response.table
        except NoSuchObjectError:
            return None
        except thrift.UnknownMethodError:  # servers before Hive 2.3 lack this method
            pass
        try:
            legacy_arguments = (TEXT, database), (TEXT, name)
            table: Table = self.invoke("get_table", *legacy_arguments, result=_TABLE, absent=2)
            return table
        except NoSuchObjectError:
            return None

    def partitions(self, database: str, name: str, condition: str = "") -> list[Partition]:
        """Return the partitions of a table.

        Args:
            database: The database name.
            name: The table name.
            condition: A Hive partition filter, such as `day >= "2026-12-21"`. An empty string
                selects all partitions.
        """
        table_arguments = (TEXT, database), (TEXT, name)
        call, arguments = "get_partitions", [*table_arguments, (I16, _ALL)]
        if condition:
            call, arguments = (
                "get_partitions_by_filter",
                [*table_arguments, (TEXT, condition), (I16, _ALL)],
            )
        partitions: list[Partition] = self.invoke(call, *arguments, result=list_of(_PARTITION))
        return partitions

    def partitions_named(self, database: str, name: str, names: Sequence[str]) -> list[Partition]:
        """Return the partitions with the given names, such as `day=2026-12-21/hour=7`."""
        arguments = (TEXT, database), (TEXT, name), (list_of(TEXT), names)
        partitions: list[Partition] = self.invoke(
            "get_partitions_by_names", *arguments, result=list_of(_PARTITION)
        )
        return partitions

    def partition_names(self, database: str, name: str, patterns: Sequence[str]) -> list[str]:
        """Return the names of the partitions whose values match. "" matches any value."""
        arguments = (TEXT, database), (TEXT, name), (list_of(TEXT), patterns), (I16, _ALL)
        names: list[str] = self.invoke("get_partition_names_ps", *arguments, result=list_of(TEXT))
        return names

    # ----------------------------------------------------------------------------------- changes

    def delegation_token(self, owner: str) -> Token:
        """Fetch a token that `owner` owns and may renew. Requires a Kerberos ticket."""
        text = self.invoke("get_delegation_token", (TEXT, owner), (TEXT, owner), result=TEXT)
        return Token.from_url_string(text)

    def alter_database(self, database: Database) -> None:
        """Replace a database's definition."""
        self.invoke("alter_database", (TEXT, database.name), (_DATABASE, database), changes=True)

    def drop_database(self, name: str, cascade: bool = False) -> None:
        """Drop a database without deleting any files. With `cascade`, also drop its contents.

        The files are retained because the database's directory may contain the data of external
        tables and of renamed tables.

        Raises:
            NoSuchObjectError: If the database does not exist.
        """
        arguments = (TEXT, name), (BOOL, False), (BOOL, cascade)
        self.invoke("drop_database", *arguments, changes=True, absent=1)

    def alter_table(self, database: str, name: str, table: Table, **context: str) -> None:
        """Replace a table's definition, which may also rename the table.

        Args:
            context: Properties of Hive's `EnvironmentContext`, such as `expected_parameter_key`.
        """
        arguments = (TEXT, database), (TEXT, name), (_TABLE, table)
        call = "alter_table_with_environment_context"
        self.invoke(call, *arguments, _environment(**context), changes=True)

    def drop_table(
        self, database: str, name: str, with_files: bool = True, *, purges: bool = False
    ) -> None:
        """Drop a table. If `with_files` is true, also delete the files of a managed table.

        Args:
            purges: Whether the files bypass the trash.
        """
        arguments = (TEXT, database), (TEXT, name), (BOOL, with_files)
        call = "drop_table_with_environment_context"
        self.invoke(call, *arguments, _environment(ifPurge=str(purges)), changes=True, absent=1)

    def add_partitions(
        self, database: str, name: str, partitions: Sequence[Partition], if_not_exists: bool = True
    ) -> None:
        """Register partitions. With `if_not_exists`, existing partitions are left unchanged."""
        request = NewPartitions(database, name, list(partitions), if_not_exists, False)
        argument = struct_of(NewPartitions), request
        self.invoke("add_partitions_req", argument, changes=not if_not_exists)

    def alter_partition(self, partition: Partition) -> None:
        """Replace a partition's definition."""
        arguments = (TEXT, partition.database), (TEXT, partition.table), (_PARTITION, partition)
        self.invoke("alter_partition", *arguments, changes=True)

    def rename_partition(self, old_values: Sequence[str], partition: Partition) -> None:
        """Change a partition's values. The server moves the directory if the table is managed."""
        table = (TEXT, partition.database), (TEXT, partition.table)
        arguments = (list_of(TEXT), old_values), (_PARTITION, partition)
        self.invoke("rename_partition", *table, *arguments, changes=True)

    def drop_partition(self, database: str, table: str, name: str, *, purges: bool) -> None:
        """Drop a partition, with its files if the table is managed. See `drop_table`."""
        arguments = (TEXT, database), (TEXT, table), (TEXT, name), (BOOL, True)
        call = "drop_partition_by_name_with_environment_context"
        self.invoke(call, *arguments, _environment(ifPurge=str(purges)), changes=True)

    # -------------------------------------------------------------------------------- connection

    def invoke(
        self,
        call: str,
        *arguments: tuple[Codec, Any],
        result: Codec | None = None,
        changes: bool = False,
        absent: int = 0,
        exists: int = 0,
    ) -> Any:
        """Call any method of the Metastore's Thrift interface.

        Args:
            changes: Whether the call is not idempotent and therefore must not be retried.
            absent: The field ID of the Thrift exception to raise as `NoSuchObjectError`.
            exists: The field ID of the Thrift exception to raise as `AlreadyExistsError`.
        """
        if not call.startswith("get"):
            reject_write(f"call {call} on the Hive Metastore")
        with self._lock:
            try:
                if not changes:
                    return self._call_with_retry(call, *arguments, result=result)
                # The server closes idle connections, so test the connection before reusing it.
                self._call_with_retry("getStatus", result=I32)
                return thrift.call(self._ensure_channel(), call, *arguments, result=result)
            except thrift.RemoteError as error:
                declared = {absent: NoSuchObjectError, exists: AlreadyExistsError}
                declared.pop(0, None)  # 0 is not a field ID; it means "not specified"
                error_class = declared.get(error.number, MetastoreError)
                reason = (
                    str(error).removeprefix("java.lang.RuntimeException: ") or "no reason given"
                )
                raise error_class(f"the Hive Metastore rejected {call}: {reason}") from error
            except (SaslRejectedError, GssError) as error:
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

    def _call_with_retry(
        self, call: str, *arguments: tuple[Codec, Any], result: Codec | None
    ) -> Any:
        """Make an idempotent call, and retry once if a reused connection was lost."""
        is_new = self._channel is None
        try:
            return thrift.call(self._ensure_channel(), call, *arguments, result=result)
        except OSError:
            self.close()
            if is_new:
                raise
            return thrift.call(self._ensure_channel(), call, *arguments, result=result)

    def _ensure_channel(self) -> thrift.Channel:
        if self._channel is not None:
            return self._channel
        failures, hint = [], "check hive.metastore.uris in hive-site.xml"
        for address in self.settings.addresses:
            host, _, port = address.rpartition(":")
            try:
                self._connection = socket.create_connection((host, int(port)), _CONNECT_TIMEOUT_S)
                self._connection.settimeout(_RESPONSE_TIMEOUT_S)
                self._channel = self._authenticate(_Socket(self._connection), host)
                return self._channel
            # skip the other servers, which would also reject the login; `invoke` closes the socket
            except SaslRejectedError:
                raise
            except OSError as error:
                # Try the next server, even if the error occurred after connecting. A proxy in front
                # of a dead server accepts the connection and then closes it.
                failures.append(f"{address}: {error}")
                if self._connection is not None and not self.settings.principal:
                    hint = _KERBEROS_HINT
                self.close()
            except BaseException:
                self.close()
                raise
        raise ClusterUnreachableError(
            "cannot connect to the Hive Metastore", detail="\n".join(failures), hint=hint
        )

    def _authenticate(self, channel: thrift.Channel, host: str) -> thrift.Channel:
        """Log in to the server and return the channel to use for further calls.

        With Kerberos, this performs a SASL handshake. Otherwise it only sends the name of the user
        for whom the server creates directories.
        """
        if not self.settings.principal:
            groups: list[str] = []
            arguments = (TEXT, user()), (list_of(TEXT), groups)
            thrift.call(channel, "set_ugi", *arguments, result=list_of(TEXT))
            return channel
        if token := self._token():
            return SaslChannel(channel, DigestMd5Mechanism(token, self.settings.protection))
        service, _, rest = self.settings.principal.partition("/")
        principal_host = rest.partition("@")[0]
        try:
            instance = host if principal_host == "_HOST" else principal_host
            mechanism = GssapiMechanism(service, instance, self._keytab, self.settings.protection)
            return SaslChannel(channel, mechanism)
        except GssError as error:
            raise to_authentication_error(error) from error

    def _token(self) -> Token | None:
        """Return the delegation token to log in with, or None to log in with Kerberos."""
        if self._keytab is not None or self._fetches_tokens:
            return None
        token, proxied = container_credentials().of_kind(TOKEN_KIND), proxy_user()
        if proxied is None or (token is not None and local_name(token.owner) == proxied):
            return token
        with closing(Metastore(self.settings, fetches_tokens=True)) as real_user:
            return real_user.delegation_token(proxied)
