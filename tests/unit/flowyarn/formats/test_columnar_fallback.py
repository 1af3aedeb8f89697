"""Merging of declined messages into a columnar batch."""

from __future__ import annotations

import itertools
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.common import Row, RowKind, Types
from flowyarn.common.serialization import DeserializationSchema
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.formats.columnar_fallback import batch_of, with_declined_messages
from flowyarn.records.arrow import MESSAGE_INDEX, changelog_from_rows

TYPE = Types.ROW_NAMED(["$kind"], [Types.INT()])


class Numbers(DeserializationSchema):
    """A schema that reads each number as a row, which is a deletion if it is negative."""

    returns_lists = True

    def deserialize(self, message: bytes) -> list[Row]:
        numbers = map(int, message.split())
        return [Row.of_kind(RowKind.DELETE if n < 0 else RowKind.INSERT, n) for n in numbers]

    def get_produced_type(self) -> TypeInformation:
        return TYPE


def merged(messages: list[bytes], declined: list[int]) -> Any:
    accepted = [index for index in range(len(messages)) if index not in declined]
    pairs = [(index, row) for index in accepted for row in Numbers().deserialize(messages[index])]
    columns = changelog_from_rows([row for _, row in pairs], TYPE)
    if not any(columns.column(1).to_pylist()):
        columns = columns.select([0])
    if (indexes := [index for index, _ in pairs]) != accepted:
        columns = columns.append_column(MESSAGE_INDEX, pa.array(indexes, pa.int32()))
    return with_declined_messages(Numbers(), messages, columns, declined)


@pytest.mark.parametrize(
    "messages",
    [[b"1", b"2", b"3"], [b"1", b"-2", b"3"], [b"1", b"", b"3 4"], [b"-1 2", b"3", b""], [b""] * 3],
)
def test_fallback_result_does_not_depend_on_declined_messages(messages: list[bytes]) -> None:
    expected = merged(messages, [])
    for count in (1, 2, 3):
        for declined in itertools.combinations(range(3), count):
            assert merged(messages, list(declined)).equals(expected)
    batch = batch_of(expected, TYPE)
    rows = [row for message in messages for row in Numbers().deserialize(message)]
    assert [(row.get_row_kind(), *row) for row in (batch.rows() if batch else [])] == [
        (row.get_row_kind(), *row) for row in rows
    ]


def test_fallback_returns_none_for_invalid_message() -> None:
    assert merged([b"1", b"x"], [1]) is None
