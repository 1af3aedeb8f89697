"""The supported version of skein, and the patch that binds its gRPC server to loopback.

skein's ApplicationMaster calls `NettyServerBuilder.forPort(0)`, which listens on all interfaces,
and has no option to change that. Only the JobManager in the same container needs the server. To
avoid a Java compiler, this module replaces the method's bytecode in a copy of the class.
"""

from __future__ import annotations

import struct
import zipfile
from importlib import metadata
from pathlib import Path
from typing import Final

from flowyarn.errors import ConfigurationError

#: flowyarn relies on the internals of this version. `pyproject.toml` requires the same version.
SKEIN_VERSION: Final = "0.8.2"
#: The name of the jar with the patched class in the JobManager's container.
PATCH_FILE: Final = "skein-loopback.jar"
#: The address on which the patched server listens.
LOOPBACK: Final = "127.0.0.1"

_BUILDER: Final = "com/anaconda/skein/shaded/io/grpc/netty/NettyServerBuilder"

# The tags of constants (Java Virtual Machine Specification, section 4.4).
_UTF8, _LONG, _DOUBLE, _CLASS, _STRING, _METHOD, _NAME_AND_TYPE = 1, 5, 6, 7, 8, 10, 12
#: The size of a constant after its tag, if that is not four bytes.
_SIZES: Final = {_LONG: 8, _DOUBLE: 8, _CLASS: 2, _STRING: 2, 15: 3, 16: 2}
_POOL_START: Final = 10


def check_skein_version() -> None:
    """Check that the supported version of skein is installed.

    Raises:
        ConfigurationError: If skein is missing or has another version.
    """
    try:
        installed = f"skein {metadata.version('skein')}"
    except metadata.PackageNotFoundError:
        installed = "no skein"
    if installed != f"skein {SKEIN_VERSION}":
        raise ConfigurationError(
            f"deployment on YARN needs skein {SKEIN_VERSION}, but {installed} is installed",
            detail="flowyarn relies on the internals of that version",
            hint=f"pip install skein=={SKEIN_VERSION}",
        )


def write_patch(skein_jar: Path, path: Path) -> None:
    """Write the jar that must precede `skein_jar` on the ApplicationMaster's class path."""
    name = f"{_BUILDER}.class"
    with zipfile.ZipFile(skein_jar) as source, zipfile.ZipFile(path, "w") as patch:
        patch.writestr(name, _bound_to_loopback(source.read(name)))


class _ConstantPool:
    """The constant pool of a class file, to which constants can be appended."""

    def __init__(self, class_file: bytes) -> None:
        (self.count,) = struct.unpack_from(">H", class_file, _POOL_START - 2)
        #: The index of each string.
        self.indexes: dict[bytes, int] = {}
        index, end = 1, _POOL_START
        while index < self.count:
            tag, size = struct.unpack_from(">BH", class_file, end)
            if tag == _UTF8:
                self.indexes[class_file[end + 3 : end + 3 + size]] = index
            end += 1 + (2 + size if tag == _UTF8 else _SIZES.get(tag, 4))
            index += 2 if tag in (_LONG, _DOUBLE) else 1
        self.data = class_file[_POOL_START:end]

    def add(self, tag: int, *parts: bytes) -> bytes:
        """Append a constant and return its index as two bytes."""
        self.data += bytes([tag]) + b"".join(parts)
        self.count += 1
        return struct.pack(">H", self.count - 1)

    def add_text(self, text: str) -> bytes:
        return self.add(_UTF8, struct.pack(">H", len(text)), text.encode())

    def add_method(self, owner: bytes, name: str, descriptor: str) -> bytes:
        signature = self.add(_NAME_AND_TYPE, self.add_text(name), self.add_text(descriptor))
        return self.add(_METHOD, owner, signature)


def _bound_to_loopback(class_file: bytes) -> bytes:
    """Make `forPort(port)` return `forAddress(new InetSocketAddress(LOOPBACK, port))`."""
    pool = _ConstantPool(class_file)
    rest = class_file[_POOL_START + len(pool.data) :]
    address = pool.add(_CLASS, pool.add_text("java/net/InetSocketAddress"))
    builder = pool.add(_CLASS, pool.add_text(_BUILDER))
    for_address = f"(Ljava/net/SocketAddress;)L{_BUILDER};"
    instructions = b"".join(
        [
            b"\xbb" + address,  # new
            b"\x59",  # dup
            b"\x13" + pool.add(_STRING, pool.add_text(LOOPBACK)),  # ldc_w
            b"\x1a",  # iload_0
            b"\xb7" + pool.add_method(address, "<init>", "(Ljava/lang/String;I)V"),  # invokespecial
            b"\xb8" + pool.add_method(builder, "forAddress", for_address),  # invokestatic
            b"\xb0",  # areturn
        ]
    )
    # The stack has four entries, and there is one variable. No handlers or attributes follow.
    code = struct.pack(">HHI", 4, 1, len(instructions)) + instructions + bytes(4)
    # A method starts with its flags (public static), name and descriptor. Its code is the first
    # attribute, after the number of attributes and the attribute's name.
    names = (pool.indexes[text.encode()] for text in ("forPort", f"(I)L{_BUILDER};"))
    start = rest.index(struct.pack(">HHH", 0x0009, *names)) + 10
    (size,) = struct.unpack_from(">I", rest, start)
    rest = rest[:start] + struct.pack(">I", len(code)) + code + rest[start + 4 + size :]
    return class_file[: _POOL_START - 2] + struct.pack(">H", pool.count) + pool.data + rest
