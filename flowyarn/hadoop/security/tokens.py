"""Hadoop's delegation tokens: what proves who one is to a service, where there is no ticket.

YARN leaves those of an application in a file in each container, HADOOP_TOKEN_FILE_LOCATION. Its
form is Hadoop's own: `HDTS`, a version, a count, and five strings a token, lengths as "vints".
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

#: The environment variable with the path of the tokens' file, for Hadoop and hdfs-native.
FILE_VARIABLE: Final = "HADOOP_TOKEN_FILE_LOCATION"
#: The environment variable of containers whose JobManager has a keytab, and sends new tokens.
RENEWED_VARIABLE: Final = "FLOW_HADOOP_TOKENS_RENEWED"
HDFS_KIND, RESOURCE_MANAGER_KIND = "HDFS_DELEGATION_TOKEN", "RM_DELEGATION_TOKEN"

_MAGIC: Final = b"HDTS\0"
_PORT: Final = re.compile(r":\d+/*$")


@dataclass(frozen=True)
class Token:
    """One token.

    Attributes:
        alias: the name under which Hadoop's own code looks for it.
        kind: what it is for: HDFS_KIND, ...
        service: which server takes it: "10.0.0.7:8020", or "ha-hdfs:NAMESERVICE".
    """

    alias: bytes
    identifier: bytes
    password: bytes
    kind: str
    service: str

    @property
    def url_string(self) -> str:
        """As HTTP headers and parameters have it."""
        parts = (self.identifier, self.password, self.kind.encode(), self.service.encode())
        data = b"".join(_sized(part) for part in parts)
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    @classmethod
    def from_url_string(cls, text: str) -> Token:
        """The token that a web server gave.

        Raises:
            ValueError: it is none.
        """
        data = io.BytesIO(base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)))
        identifier, password, token_kind, service = (_read_sized(data) for _ in range(4))
        return cls(service, identifier, password, token_kind.decode(), service.decode())


@dataclass(frozen=True)
class Credentials:
    """A file of tokens.

    Attributes:
        secrets: what stands behind the tokens there, as it is.
    """

    tokens: tuple[Token, ...] = ()
    secrets: bytes = b"\0"

    @classmethod
    def from_bytes(cls, data: bytes) -> Credentials:
        """The file's content.

        Raises:
            ValueError: it has another form.
        """
        file = io.BytesIO(data)
        if file.read(len(_MAGIC)) != _MAGIC:
            raise ValueError("not a file of Hadoop's tokens, or of another version")
        tokens = []
        for _ in range(_read_number(file)):
            alias, identifier, password, token_kind, service = (_read_sized(file) for _ in range(5))
            tokens.append(Token(alias, identifier, password, token_kind.decode(), service.decode()))
        return cls(tuple(tokens), file.read())

    def to_bytes(self) -> bytes:
        """The file's content."""
        parts = [_MAGIC, _number(len(self.tokens))]
        for token in self.tokens:
            texts = (token.alias, token.identifier, token.password, token.kind.encode())
            parts += [_sized(text) for text in (*texts, token.service.encode())]
        return b"".join([*parts, self.secrets])

    def of_kind(self, kind: str) -> Token | None:
        """The first token of that kind."""
        return next((token for token in self.tokens if token.kind == kind), None)

    def replaced(self, tokens: Sequence[Token]) -> Credentials:
        """With these tokens in place of all of their kinds."""
        kinds = {token.kind for token in tokens}
        others = [token for token in self.tokens if token.kind not in kinds]
        return replace(self, tokens=(*others, *tokens))

    def named(self, name_nodes: Mapping[str, str]) -> Credentials:
        """With each NameNode's token also under the name by which clients call it.

        Hadoop names the token by the NameNode's address, hdfs-native looks for the "host:port" of
        the URL that it was given.

        Args:
            name_nodes: "host:port" -> "address:port".
        """
        more = [
            replace(token, alias=name.encode(), service=name)
            for token in self.tokens
            for name, address in name_nodes.items()
            if token.kind == HDFS_KIND and token.service == address != name
        ]
        return replace(self, tokens=(*self.tokens, *more))


def container_credentials() -> Credentials:
    """What YARN has left in this container; nothing where there is no file that is known here."""
    try:
        return Credentials.from_bytes(Path(os.environ[FILE_VARIABLE]).read_bytes())
    except (KeyError, OSError, ValueError):
        return Credentials()


def replace_tokens(data: bytes) -> None:
    """Have this process and its children use other tokens: those of a file's content.

    They are read anew for each connection. Tokens of other kinds stay as they are.
    """
    if FILE_VARIABLE not in os.environ:
        return
    new = container_credentials().replaced(Credentials.from_bytes(data).tokens)
    write_private(Path(os.environ[FILE_VARIABLE]), new.to_bytes())


def write_private(path: Path, data: bytes) -> None:
    """Write a file that nobody else may read; whoever reads meanwhile finds the old or the new."""
    partial = path.with_name(f"{path.name}.partial")
    partial.unlink(missing_ok=True)
    with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(data)
    partial.replace(path)


def name_nodes(site: Mapping[str, str], others: Iterable[str] = ()) -> list[str]:
    """The "host:port" of the NameNodes that Hadoop's configuration names, and of other URLs."""
    urls = [site.get("fs.defaultFS", ""), *others]
    rpc = [value for key, value in site.items() if "namenode.rpc-address" in key]
    return [url.removeprefix("hdfs://").strip("/") for url in (*urls, *rpc) if _PORT.search(url)]


def addresses(names: Iterable[str]) -> dict[str, str]:
    """ "host:port" -> "address:port", of those whose address can be found out."""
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
        raise ValueError("a file of Hadoop's tokens is cut off")
    return data


def _number(value: int) -> bytes:
    """A "vint": one byte up to 127; else a byte that says how many follow."""
    if value <= 127:
        return bytes([value])
    size = (value.bit_length() + 7) // 8
    return (-112 - size).to_bytes(1, signed=True) + value.to_bytes(size)


def _read_number(file: io.BytesIO) -> int:
    first = file.read(1)
    if not first:
        raise ValueError("a file of Hadoop's tokens is cut off")
    code = int.from_bytes(first, signed=True)
    # In Hadoop's format a first byte below -112 says how many bytes of the length follow.
    return code if code >= -112 else int.from_bytes(file.read(-112 - code))
