"""Hadoop delegation tokens, which authenticate a process that has no Kerberos ticket.

YARN writes an application's tokens to the file HADOOP_TOKEN_FILE_LOCATION in each container. The
file uses Hadoop's own format: `HDTS`, a version, a count, and five strings per token. Lengths are
variable-length integers ("vints").
"""

from __future__ import annotations

import base64
import io
import os
import re
import socket
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from flowyarn.hadoop import viewfs

#: The environment variable from which Hadoop and hdfs-native read the token file's path.
FILE_VARIABLE: Final = "HADOOP_TOKEN_FILE_LOCATION"
#: The environment variable that tells a container that its delegation tokens are refreshed. It is
#: set if the JobManager has a keytab and can therefore obtain and distribute new tokens.
RENEWED_VARIABLE: Final = "FLOW_HADOOP_TOKENS_RENEWED"
HDFS_KIND, RESOURCE_MANAGER_KIND = "HDFS_DELEGATION_TOKEN", "RM_DELEGATION_TOKEN"
KMS_KIND: Final = "kms-dt"
#: The HTTP header with which a request to the ResourceManager or the KMS presents a token.
TOKEN_HEADER: Final = "X-Hadoop-Delegation-Token"

_MAGIC: Final = b"HDTS\0"
_PORT: Final = re.compile(r":\d+/*$")


@dataclass(frozen=True)
class Token:
    """A delegation token.

    Attributes:
        alias: The name under which Hadoop's own code looks up the token.
        kind: The token kind, such as `HDFS_KIND`.
        service: The server that accepts the token, such as "10.0.0.7:8020" or
            "ha-hdfs:NAMESERVICE".
    """

    alias: bytes
    identifier: bytes
    password: bytes
    kind: str
    service: str

    @property
    def owner(self) -> str:
        """The principal or user name of the owner. Only for HDFS, YARN, KMS and Hive tokens."""
        return _read_sized(io.BytesIO(self.identifier[1:])).decode()  # after the version

    @property
    def url_string(self) -> str:
        """The URL-safe encoding used in HTTP headers and query parameters."""
        parts = (self.identifier, self.password, self.kind.encode(), self.service.encode())
        data = b"".join(_sized(part) for part in parts)
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    @classmethod
    def from_url_string(cls, text: str) -> Token:
        """Decode a token from the URL-safe encoding that servers return.

        Raises:
            ValueError: If `text` is not a valid token.
        """
        data = io.BytesIO(base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)))
        identifier, password, token_kind, service = (_read_sized(data) for _ in range(4))
        return cls(service, identifier, password, token_kind.decode(), service.decode())


@dataclass(frozen=True)
class Credentials:
    """The contents of a token file.

    Attributes:
        secrets: The raw bytes that follow the tokens in the file.
    """

    tokens: tuple[Token, ...] = ()
    secrets: bytes = b"\0"

    @classmethod
    def from_bytes(cls, data: bytes) -> Credentials:
        """Parse the contents of a token file.

        Raises:
            ValueError: If the data is not in the expected format.
        """
        file = io.BytesIO(data)
        if file.read(len(_MAGIC)) != _MAGIC:
            raise ValueError("not a Hadoop token file, or its version is not supported")
        tokens = []
        for _ in range(_read_number(file)):
            alias, identifier, password, token_kind, service = (_read_sized(file) for _ in range(5))
            tokens.append(Token(alias, identifier, password, token_kind.decode(), service.decode()))
        return cls(tuple(tokens), file.read())

    def to_bytes(self) -> bytes:
        """Serialize the credentials in the token file format."""
        parts = [_MAGIC, _number(len(self.tokens))]
        for token in self.tokens:
            token_fields = (token.alias, token.identifier, token.password, token.kind.encode())
            parts += [_sized(value) for value in (*token_fields, token.service.encode())]
        return b"".join([*parts, self.secrets])

    def of_kind(self, kind: str) -> Token | None:
        """Return the first token of the given kind, or None."""
        return next((token for token in self.tokens if token.kind == kind), None)

    def of_service(self, kind: str, services: Sequence[str]) -> Token | None:
        """Return the first token of the given kind for one of the services, or None."""
        matches = (token for token in self.tokens if token.service in services)
        return next((token for token in matches if token.kind == kind), None)

    def replaced(self, tokens: Sequence[Token]) -> Credentials:
        """Return a copy in which `tokens` replace all existing tokens of the same kinds."""
        kinds = {token.kind for token in tokens}
        others = [token for token in self.tokens if token.kind not in kinds]
        return replace(self, tokens=(*others, *tokens))

    def named(self, name_nodes: Mapping[str, str]) -> Credentials:
        """Return a copy that also lists each NameNode's token under the NameNode's host name.

        Hadoop identifies the token by the NameNode's IP address, but the old hdfs-native inside
        `deltalake` 1.7 looks it up by the "host:port" in the URL.

        Args:
            name_nodes: A mapping from "host:port" to "address:port".
        """
        aliased_tokens = [
            replace(token, alias=name.encode(), service=name)
            for token in self.tokens
            for name, address in name_nodes.items()
            if token.kind == HDFS_KIND and token.service == address != name
        ]
        return replace(self, tokens=(*self.tokens, *aliased_tokens))


def container_credentials() -> Credentials:
    """Return the delegation tokens from this YARN container's token file.

    The result is empty if the file is missing or invalid.
    """
    try:
        return Credentials.from_bytes(Path(os.environ[FILE_VARIABLE]).read_bytes())
    except (KeyError, OSError, ValueError):
        return Credentials()


def replace_tokens(data: bytes) -> None:
    """Replace the tokens of this process and its children with the serialized tokens in `data`.

    The token file is reread for each connection. Tokens of other kinds are left unchanged.
    """
    if FILE_VARIABLE not in os.environ:
        return
    new = container_credentials().replaced(Credentials.from_bytes(data).tokens)
    write_private(Path(os.environ[FILE_VARIABLE]), new.to_bytes())


def write_private(path: Path, data: bytes) -> None:
    """Atomically write a file that only its owner can read."""
    partial = path.with_name(f"{path.name}.partial")
    partial.unlink(missing_ok=True)
    with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(data)
    partial.replace(path)


def name_nodes(site: Mapping[str, str], others: Iterable[str] = ()) -> list[str]:
    """Return the "host:port" of the NameNodes in the Hadoop configuration and in `others`."""
    urls = viewfs.mounted(site, [site.get("fs.defaultFS", ""), *others])
    rpc = [value for key, value in site.items() if "namenode.rpc-address" in key]
    return [url.removeprefix("hdfs://").strip("/") for url in (*urls, *rpc) if _PORT.search(url)]


def addresses(names: Iterable[str]) -> dict[str, str]:
    """Map each "host:port" to "address:port", omitting hosts that cannot be resolved."""
    resolved = {}
    for name in names:
        host, _, port = name.rpartition(":")
        try:
            resolved[name] = f"{socket.gethostbyname(host)}:{port}"
        except OSError:
            continue
    return resolved


def _sized(data: bytes) -> bytes:
    return _number(len(data)) + data


def _read_sized(file: io.BytesIO) -> bytes:
    size = _read_number(file)
    data = file.read(size)
    if size < 0 or len(data) < size:
        raise ValueError("the Hadoop token file is truncated")
    return data


def _number(value: int) -> bytes:
    """Encode a "vint": one byte for values up to 127, otherwise a size byte and the value."""
    if value <= 127:
        return bytes([value])
    size = (value.bit_length() + 7) // 8
    return (-112 - size).to_bytes(1, signed=True) + value.to_bytes(size)


def _read_number(file: io.BytesIO) -> int:
    first = file.read(1)
    if not first:
        raise ValueError("the Hadoop token file is truncated")
    code = int.from_bytes(first, signed=True)
    # In Hadoop's format, a first byte below -112 encodes the number of bytes that follow.
    return code if code >= -112 else int.from_bytes(file.read(-112 - code))
