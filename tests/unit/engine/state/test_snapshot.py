from __future__ import annotations

import io

import pytest

from flowyarn.errors import StateError
from flowyarn_engine.state.snapshot import (
    Piece,
    StateInfo,
    items_of,
    items_piece,
    read_index,
    read_pieces,
    write_snapshot,
)

COUNTS = StateInfo("counts", content="map", by_namespace=True, namespace=7, key_groups=(3, 9))


def written() -> io.BytesIO:
    pieces = [Piece(COUNTS, 2, b"one"), Piece(COUNTS, 1, b"more"), items_piece("own", [1, "x"])]
    file = io.BytesIO()
    sizes = list(write_snapshot(file, {"a" * 32: pieces, "b" * 32: [], "c" * 32: pieces[:1]}))
    assert len(sizes) == 6, "the writer must yield before the first piece and after each piece"
    return file


def test_snapshot_data_can_be_read_back_by_operator_and_state_name() -> None:
    file = written()
    index = read_index(file)
    entries = [(section.operator_id[0], section.state.name, section.entries) for section in index]
    assert entries == [("a", "counts", 3), ("a", "own", 2), ("c", "counts", 2)]
    assert list(read_pieces(file, index[0])) == [
        Piece(COUNTS, 2, b"one"),
        Piece(COUNTS, 1, b"more"),
    ]
    [items] = read_pieces(file, index[1])
    assert items_of(items) == [1, "x"] and items.state.distribution == "list"


def test_corrupt_or_truncated_snapshot_is_rejected() -> None:
    whole = written().getvalue()
    sections = read_index(io.BytesIO(whole))
    pieces_end = max(section.offset + section.length for section in sections)
    for length in range(len(whole)):
        cut = io.BytesIO(whole[:length])
        with pytest.raises(StateError):
            read_index(cut)
        if length < pieces_end:
            with pytest.raises(StateError):
                for section in sections:
                    list(read_pieces(cut, section))
    for position in range(len(whole)):
        data = bytearray(whole)
        data[position] ^= 1
        file = io.BytesIO(data)
        with pytest.raises(StateError):
            for section in read_index(file):
                list(read_pieces(file, section))


def test_format_mismatch_error_includes_both_versions() -> None:
    data = bytearray(written().getvalue())
    data[15] = 9
    with pytest.raises(StateError, match="format 9, but format 1"):
        read_index(io.BytesIO(data))
