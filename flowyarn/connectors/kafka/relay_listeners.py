"""The listening sockets of the Kerberos relay, which belong to the relay's parent.

The Kafka clients reconnect to the relay's ports without authenticating the server. If the ports
were released when the relay dies, another local user could bind them and receive the records. The
parent therefore creates each socket, passes a duplicate to the relay, and never closes its own.
"""

from __future__ import annotations

import selectors
import socket
import time
from contextlib import suppress
from typing import Final

LOOPBACK: Final = "127.0.0.1"
#: The delay in seconds after a failed `accept`, which may be caused by a lack of file descriptors.
_ACCEPT_BACKOFF_S: Final = 0.1


def request_listener(channel: socket.socket) -> socket.socket:
    """Return a new listening socket from the parent, which runs `provide_listeners`.

    Raises:
        OSError: If the parent has exited or cannot create a socket.
    """
    channel.sendall(b"?")
    descriptors = socket.recv_fds(channel, 1, 1)[1]
    if not descriptors:
        raise OSError("cannot open a local port for the Kerberos relay")
    return socket.socket(fileno=descriptors[0])


def provide_listeners(channel: socket.socket) -> None:
    """Serve the relay's requests, and then disconnect its clients until this process exits."""
    listeners = []
    with channel, suppress(ConnectionError):
        while channel.recv(1):
            try:
                listeners.append(socket.create_server((LOOPBACK, 0)))
                socket.send_fds(channel, [b"+"], [listeners[-1].fileno()])
            except OSError:
                channel.sendall(b"-")
    # A client that is disconnected reports an error at once, instead of waiting for a response.
    with selectors.PollSelector() as selector:
        for listener in listeners:
            selector.register(listener, selectors.EVENT_READ, listener)
            listener.setblocking(False)
        while listeners:
            for key, _ in selector.select():
                try:
                    key.data.accept()[0].close()
                except OSError:
                    time.sleep(_ACCEPT_BACKOFF_S)
