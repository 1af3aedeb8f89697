"""Lines from a server, over TCP (`env.socket_text_stream`). For trying things out.

A socket cannot be read again: after a failure of the job, what was received is lost.
"""

from __future__ import annotations

import codecs
import contextlib
import socket
import threading
from typing import Any, Final

from flowyarn.datastream.functions import SourceFunction
from flowyarn.errors import InputError

#: How long one wait for data or a connection may take before the source checks whether it is
#: cancelled, s.
POLL_S: Final = 0.1

#: The pause between two attempts to connect, s. (Flink waits 500 ms.)
RETRY_S: Final = 0.5

#: How long one attempt to connect may take, s.
CONNECT_TIMEOUT_S: Final = 5.0

RECEIVE_BYTES: Final = 65_536


class SocketTextStreamFunction(SourceFunction):
    """Emits what lies between delimiters; what follows the last one, when the server closes.

    Args:
        host: of the server.
        port: of the server.
        delimiter: ends a record. With a newline, a carriage return before it is dropped.
        max_retries: how often to connect again (half a second apart) when the server closed the
            connection or none is to be had; 0 never, -1 for ever.
    """

    def __init__(self, host: str, port: int, delimiter: str = "\n", max_retries: int = 0) -> None:
        if not 0 < port < 65_536:
            raise ValueError(f"{port} is no port number")
        if not delimiter:
            raise ValueError("the delimiter is empty")
        if max_retries < -1:
            raise ValueError(f"max_retries is 0 or more, or -1 for ever, not {max_retries}")
        self.host = host
        self.port = port
        self.delimiter = delimiter
        self.max_retries = max_retries
        self._cancelled = False

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in self.__dict__.items() if name != "_wake"}

    def open(self, runtime_context: Any) -> None:
        """Nothing is cancelled yet."""
        self._wake = threading.Event()

    def run(self, ctx: Any) -> None:
        """Receive until the server closes the connection and no try is left.

        Raises:
            InputError: nobody listens there, or the connection broke, and no try is left.
        """
        tries = 0
        while not self._cancelled:
            broken: OSError | None
            what = "cannot connect to"
            try:
                connection = self._connect()
            except OSError as error:
                broken = error
            else:
                tries = 0  # once a connection has worked, the attempts are counted anew
                what = "lost the connection to"
                with contextlib.closing(connection):
                    broken = self._receive(connection, ctx)
            if self._cancelled:
                return
            if self.max_retries != -1 and tries >= self.max_retries:
                if broken is None:
                    return
                raise InputError(
                    f"{what} {self.host}:{self.port}: {broken.strerror or broken}",
                    hint="does the server run (nc -lk PORT)? max_retry says how often to try again",
                ) from broken
            tries += 1
            self._wake.wait(RETRY_S)

    def cancel(self) -> None:
        self._cancelled = True
        if hasattr(self, "_wake"):
            self._wake.set()

    def _connect(self) -> socket.socket:
        connection = socket.create_connection((self.host, self.port), CONNECT_TIMEOUT_S)
        connection.settimeout(POLL_S)
        return connection

    def _receive(self, connection: socket.socket, ctx: Any) -> OSError | None:
        """Emit what comes until the server closes the connection; why, if it did not."""
        decoder = codecs.getincrementaldecoder("utf-8")("replace")
        delimiter = self.delimiter
        tail = ""
        while not self._cancelled:
            try:
                data = connection.recv(RECEIVE_BYTES)
            except TimeoutError:
                continue
            except OSError as error:
                return error  # the unfinished record at the end of a broken connection is dropped
            parts = (tail + decoder.decode(data, not data)).split(delimiter)
            tail = parts.pop()
            if not data and tail:
                parts.append(tail)
            if delimiter == "\n":
                parts = [part.removesuffix("\r") for part in parts]
            if parts:
                ctx.collect_all(parts)
            if not data:
                break
        return None
