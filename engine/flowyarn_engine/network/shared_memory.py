"""Shared memory transfer of large columnar payloads between slots on the same machine.

A sending slot owns a few memory blocks. It writes a payload into a block once and sends only a
reference to the block over the socket. The receiver reads the payload in place: its columns are
views of the block, and the block is freed when the last view is released. If no block is free (a
window may retain its columns for a long time), the sender falls back to the socket, so it never
waits for a block.

The memory is anonymous so that it cannot outlive a killed slot. Peers open it through /proc. Peers
with the same address are not always on the same machine, and process IDs differ between containers,
so a random token in the memory verifies that the peer opened the right region.
"""

from __future__ import annotations

import mmap
import os
import secrets
import threading
from typing import Any, Final

#: The number of blocks per slot, shared by all peers. It exceeds what two channels can have in
#: flight.
BLOCKS: Final = 8

#: The block size, which is also the maximum payload size. Only written pages consume memory.
BLOCK_BYTES: Final = 2 << 20

#: Smaller payloads are sent over the socket, because copying them costs less than managing a block.
PAYLOAD_BYTES_MIN: Final = 64 << 10

#: The size of the header that precedes the blocks. The header has one byte per block (1 while the
#: block is lent), followed by the verification token.
_HEAD_BYTES: Final = mmap.PAGESIZE
_TOKEN_BYTES: Final = 16

_NAME: Final = "flowyarn-frames"


class LentBlocks:
    """The sender's side of the shared memory. Any thread may write to it."""

    def __init__(self) -> None:
        self._file = os.memfd_create(_NAME, os.MFD_CLOEXEC)
        os.ftruncate(self._file, _HEAD_BYTES + BLOCKS * BLOCK_BYTES)
        self._memory = memoryview(mmap.mmap(self._file, 0))
        self._lock = threading.Lock()
        token = secrets.token_bytes(_TOKEN_BYTES)
        self._memory[BLOCKS : BLOCKS + _TOKEN_BYTES] = token
        #: The path at which peers on this machine open the memory, followed by the verification
        #: token.
        self.place = f"/proc/{os.getpid()}/fd/{self._file} {token.hex()}"

    def close(self) -> None:
        """Prevent further peers from opening the memory. Existing mappings stay valid."""
        os.close(self._file)

    def write(self, parts: tuple[Any, ...], length: int) -> int | None:
        """Copy a payload into a free block and mark the block as lent.

        Args:
            parts: The bytes-like parts of the payload.
            length: The total size of the parts in bytes.

        Returns:
            The block index, or None if no block is free or the payload is too large.
        """
        if length > BLOCK_BYTES:
            return None
        with self._lock:
            # Use the first free block, because its pages are the most likely to be in the CPU
            # cache.
            block = bytes(self._memory[:BLOCKS]).find(0)
            if block < 0:
                return None
            self._memory[block] = 1
        offset = _HEAD_BYTES + block * BLOCK_BYTES
        for part in parts:
            end = offset + len(part)
            self._memory[offset:end] = memoryview(part).cast("B")
            offset = end
        return block


class BorrowedBlocks:
    """The receiver's side of the shared memory.

    Args:
        place: The value of the sender's `LentBlocks.place`.

    Raises:
        OSError: If this process cannot open the memory.
        ValueError: If the path does not refer to the sender's memory.
    """

    def __init__(self, place: str) -> None:
        import pyarrow as pa

        path, token = place.split()
        if _NAME not in os.readlink(path):
            raise ValueError(f"{path} is {os.readlink(path)}, not the shared memory of a slot")
        file = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        try:
            self._memory = mmap.mmap(file, 0)
        finally:
            os.close(file)
        if self._memory[BLOCKS : BLOCKS + _TOKEN_BYTES] != bytes.fromhex(token):
            raise ValueError(f"{path} is the memory of another slot")
        self._address = pa.py_buffer(self._memory).address
        self._process = os.getpid()

    def read(self, block: int, length: int) -> memoryview:
        """Return a view of a block's payload. The block is freed when no references remain.

        Raises:
            ValueError: If `block` or `length` is out of range.
        """
        import pyarrow as pa

        if not (0 <= block < BLOCKS and 0 <= length <= BLOCK_BYTES):
            raise ValueError(f"there is no block {block} of {length} bytes")
        address = self._address + _HEAD_BYTES + block * BLOCK_BYTES
        return memoryview(pa.foreign_buffer(address, length, _Loan(self, block))).cast("B")

    def release(self, block: int) -> None:
        """Free a block that this process no longer refers to."""
        # User code may have forked this process. The child inherits the references to blocks but
        # must not free the blocks.
        if os.getpid() == self._process:
            self._memory[block] = 0


class _Loan:
    """The owner of a block's buffer, which frees the block when it is garbage collected."""

    __slots__ = ("_block", "_blocks")

    def __init__(self, blocks: BorrowedBlocks, block: int) -> None:
        self._blocks = blocks
        self._block = block

    def __del__(self) -> None:
        self._blocks.release(self._block)
