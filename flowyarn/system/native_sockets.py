"""Access to the TCP sockets of native libraries that do not expose them, such as gRPC's."""

from __future__ import annotations

import ctypes
import functools
import os
import socket
import sys
from collections.abc import Container, Iterable, Iterator
from typing import Final, NamedTuple

#: Unlike `getpeername`, this option also works while a socket is connecting.
_SO_PEERNAME: Final = 28
#: The ioctl that returns the number of unsent and unacknowledged bytes.
_SIOCOUTQ: Final = 0x5411
#: Unrelated clients in the same process use these ports too.
_WEB_PORTS: Final = frozenset({80, 443})


class NativeSocket(NamedTuple):
    """A socket whose owner may close it at any time. No method raises an error in that case.

    Attributes:
        descriptor: The file descriptor.
        peer_port: The port that the socket is connected or connecting to.
    """

    descriptor: int
    peer_port: int

    def getsockopt(self, level: int, name: int, size: int, /) -> bytes:
        """Return the first `size` bytes of an option, which are zero after an error."""
        return _get_option(self.descriptor, level, name, size)

    def setsockopt(self, level: int, name: int, value: int, /) -> None:
        """Set an integer option, if the kernel supports it."""
        number = ctypes.c_int(value)
        _libc().setsockopt(
            self.descriptor, level, name, ctypes.byref(number), ctypes.sizeof(number)
        )

    def queued_bytes(self) -> int:
        """Return the number of bytes that are unsent or unacknowledged."""
        queued = ctypes.c_int()
        _libc().ioctl(self.descriptor, _SIOCOUTQ, ctypes.byref(queued))
        return queued.value


def ports_of(addresses: Iterable[str]) -> set[int]:
    """Return the ports of "host:port" addresses, except for the ports of web servers."""
    ports = (address.strip().rpartition(":")[2] for address in addresses)
    return {int(port) for port in ports if port.isdecimal()} - _WEB_PORTS


def sockets_to(ports: Container[int]) -> Iterator[NativeSocket]:
    """Yield this process's sockets whose peer has one of `ports`. Only Linux has any.

    Nothing is yielded if the process has run out of file descriptors.
    """
    try:
        descriptors = os.listdir("/proc/self/fd") if sys.platform == "linux" else []
    except OSError:
        return
    for descriptor in map(int, descriptors):
        # IPv4 and IPv6 addresses both start with the family and the port.
        address = _get_option(descriptor, socket.SOL_SOCKET, _SO_PEERNAME, 4)
        family, port = int.from_bytes(address[:2], sys.byteorder), int.from_bytes(address[2:])
        if family in (socket.AF_INET, socket.AF_INET6) and port in ports:
            yield NativeSocket(descriptor, port)


def _get_option(descriptor: int, level: int, name: int, size: int) -> bytes:
    value = ctypes.create_string_buffer(size)
    _libc().getsockopt(descriptor, level, name, value, ctypes.byref(ctypes.c_uint(size)))
    return value.raw


@functools.cache
def _libc() -> ctypes.PyDLL:
    # Python's socket objects would wait for the GIL again after each call. These calls do not
    # block, so they keep it.
    return ctypes.PyDLL(None)
