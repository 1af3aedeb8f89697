from __future__ import annotations

import os
import random
from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pytest

from flowyarn_engine.network.shared_memory import BLOCK_BYTES, BLOCKS, BorrowedBlocks, LentBlocks


@pytest.fixture
def lent() -> Iterator[LentBlocks]:
    blocks = LentBlocks()
    yield blocks
    blocks.close()


@pytest.fixture
def borrowed(lent: LentBlocks) -> BorrowedBlocks:
    return BorrowedBlocks(lent.place)


def write(lent: LentBlocks, *parts: bytes) -> int:
    block = lent.write(parts, sum(map(len, parts)))
    assert block is not None
    return block


def test_payload_round_trips_through_shared_memory(
    lent: LentBlocks, borrowed: BorrowedBlocks
) -> None:
    first, second = write(lent, b"abc", b"", b"de"), write(lent, b"other")
    assert bytes(borrowed.read(first, 5)) == b"abcde"
    assert bytes(borrowed.read(second, 5)) == b"other"


def test_shared_buffer_becomes_reusable_when_its_last_view_is_released(
    lent: LentBlocks, borrowed: BorrowedBlocks
) -> None:
    numbers = np.arange(100)
    view = borrowed.read(write(lent, numbers.tobytes()), numbers.nbytes)
    array = pa.Array.from_buffers(pa.int64(), 100, [None, pa.py_buffer(view)])
    part = array[40:60]
    as_numpy = part.to_numpy()
    del view, array
    others = [write(lent, b"x") for _ in range(BLOCKS - 1)]
    assert lent.write((b"x",), 1) is None
    del part
    assert lent.write((b"x",), 1) is None
    assert as_numpy.tolist() == list(range(40, 60))
    del as_numpy
    reused = write(lent, b"new")
    assert reused not in others
    assert bytes(borrowed.read(reused, 3)) == b"new"


def test_payload_larger_than_one_shared_buffer_is_not_written(
    lent: LentBlocks, borrowed: BorrowedBlocks
) -> None:
    assert lent.write((bytes(BLOCK_BYTES + 1),), BLOCK_BYTES + 1) is None
    whole = random.Random(1).randbytes(BLOCK_BYTES)
    blocks = [write(lent, whole) for _ in range(BLOCKS)]
    assert all(borrowed.read(block, BLOCK_BYTES) == whole for block in blocks)


@pytest.mark.parametrize(("block", "length"), [(BLOCKS, 1), (0, BLOCK_BYTES + 1)])
def test_reading_with_an_invalid_buffer_index_or_length_raises_value_error(
    borrowed: BorrowedBlocks, block: int, length: int
) -> None:
    with pytest.raises(ValueError, match=f"no block {block} of {length} bytes"):
        borrowed.read(block, length)


def test_forked_child_does_not_release_shared_buffers_that_its_parent_is_reading(
    lent: LentBlocks, borrowed: BorrowedBlocks
) -> None:
    """A user function may fork while its slot is still reading a block."""
    view = borrowed.read(write(lent, b"kept"), 4)
    child = os.fork()
    if child == 0:
        del view
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
    assert write(lent, b"lost") != 0
    assert bytes(view) == b"kept"


def test_opening_shared_memory_that_does_not_belong_to_the_expected_peer_fails(
    lent: LentBlocks,
) -> None:
    """If the peer has a different PID in this namespace, its path refers to another file."""
    path, mark = lent.place.split()
    with pytest.raises(FileNotFoundError):
        BorrowedBlocks(f"{path}0 {mark}")
    with pytest.raises(ValueError, match="memory of another slot"):
        BorrowedBlocks(f"{path} {bytes(16).hex()}")
    with open("/dev/null") as other, pytest.raises(ValueError, match="is /dev/null"):
        BorrowedBlocks(f"/proc/{os.getpid()}/fd/{other.fileno()} {mark}")
