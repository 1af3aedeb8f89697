"""Access to the files of HDFS encryption zones.

A process contacts the KMS only after it has come across an encrypted file. Other processes need
neither the KMS nor a thread for the relay.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from hdfs_native import Client, FileReader, FileWriter, WriteOptions
from hdfs_native.error import OperationFailed

from flowyarn.errors import ClusterUnreachableError, ConfigurationError, FlowyarnError
from flowyarn.system.standard_streams import print_to_stderr

if TYPE_CHECKING:
    from flowyarn.hadoop.security.kms_relay import KmsRelay

#: The part of the message with which hdfs-native rejects an encrypted file if it knows no KMS.
_NO_PROVIDER: Final = "no KMS provider is configured"
_PROVIDER_KEY: Final = "hadoop.security.key.provider.path"
#: A configuration directory without files. hdfs-native would also read `mapred-site.xml` and
#: `yarn-site.xml`, which do not affect Hadoop's HDFS client.
_NO_FILES: Final = os.devnull
#: The delay between attempts to reach the KMS, in seconds.
_PAUSE_S: Final = 1.0

_environ_lock = threading.Lock()


class ZoneClient(Client):
    """An hdfs-native client that switches to a second client at its first encrypted file.

    Args:
        url: The URL of the file system.
        settings: All settings for hdfs-native, which reads no configuration file.
        site: The Hadoop configuration.
        retry_timeout_s: The time to wait for an unavailable KMS.
    """

    def __init__(
        self, url: str, settings: Mapping[str, str], site: Mapping[str, str], retry_timeout_s: float
    ) -> None:
        super().__init__(url, {**settings, _PROVIDER_KEY: ""}, _NO_FILES)
        self._url, self._settings, self._site = url, settings, site
        self._retry_timeout_s = retry_timeout_s
        self._lock = threading.Lock()
        self._relayed: tuple[Client, KmsRelay] | None = None

    def read(self, path: str) -> FileReader:
        """Open a file for reading."""
        reader: FileReader = self._open("read", path)
        return reader

    def create(self, path: str, write_options: WriteOptions | None = None) -> FileWriter:
        """Create a file and open it for writing."""
        writer: FileWriter = self._open("create", path, write_options)
        return writer

    def append(self, path: str) -> FileWriter:
        """Open an existing file for writing at its end."""
        writer: FileWriter = self._open("append", path)
        return writer

    def _open(self, method: str, path: str, *arguments: object) -> Any:
        if self._relayed is None:
            try:
                return getattr(Client, method)(self, path, *arguments)
            except OperationFailed as error:
                # hdfs-native has deleted or closed the file again, so the call can be repeated.
                if _NO_PROVIDER not in str(error):
                    raise
        with self._lock:
            client, relay = self._relayed = self._relayed or self._connect_to_kms()
        deadline_s, is_waiting = time.monotonic() + self._retry_timeout_s, False
        while True:
            try:
                return getattr(client, method)(path, *arguments)
            except OperationFailed as error:
                cause = relay.cause_of(error)
                if cause is None:
                    raise
            if not isinstance(cause, ClusterUnreachableError) or time.monotonic() >= deadline_s:
                raise _for_file(cause, f"{self._url}{path}")
            if not is_waiting:
                print_to_stderr(f"The KMS is unavailable; waiting to open {self._url}{path}")
            is_waiting = True
            time.sleep(_PAUSE_S)

    def _connect_to_kms(self) -> tuple[Client, KmsRelay]:
        from flowyarn.hadoop.security.kms import Kms, key_providers
        from flowyarn.hadoop.security.kms_relay import HOST, KmsRelay
        from flowyarn.hadoop.security.namenode_rpc import file_systems

        url = self._site.get("fs.defaultFS", "") if self._url == "hdfs://" else self._url
        uris = key_providers(self._site, file_systems(self._site, [url]))
        # The wrong KMS may have a key of the same name, with which a file decrypts to garbage.
        if len(uris) != 1:
            raise ConfigurationError(
                f"cannot determine the KMS for the encryption zones of {url}",
                detail=f"key providers: {', '.join(uris) or 'none'}",
                hint="use the hdfs:// URL that the mount point leads to"
                if uris
                else f"set {_PROVIDER_KEY} in core-site.xml",
            )
        relay = KmsRelay(Kms(uris[0], self._site))
        with _without_http_proxy(HOST):
            return Client(self._url, {**self._settings, _PROVIDER_KEY: relay.uri}, _NO_FILES), relay


@contextmanager
def _without_http_proxy(host: str) -> Iterator[None]:
    """Make an hdfs-native client that is created in this context connect to `host` directly."""
    if not {"http_proxy", "all_proxy"} & {name.lower() for name in os.environ}:
        yield
        return
    with _environ_lock:
        previous = os.environ.get("NO_PROXY")
        exempt = previous or os.environ.get("no_proxy")
        os.environ["NO_PROXY"] = f"{exempt},{host}" if exempt else host
        try:
            yield
        finally:  # other libraries recognize "*" only as the whole value
            if previous is None:
                del os.environ["NO_PROXY"]
            else:
                os.environ["NO_PROXY"] = previous


def _for_file(error: FlowyarnError, url: str) -> FlowyarnError:
    from flowyarn.hadoop.hdfs import token_error
    from flowyarn.hadoop.security.kms import KmsTokenError

    if isinstance(error, KmsTokenError):
        return token_error("the KMS", url, error.message)
    message = f"cannot open the encrypted file {url}: {error.message}"
    return type(error)(message, detail=error.detail, hint=error.hint)
