"""What a statement gives: `pyflink.table.table_result`."""

from __future__ import annotations

import sys
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.job_client import JobClient
from flowyarn.common.types import Row
from flowyarn.datastream.closeable_iterator import CloseableIterator
from flowyarn.records.data_types import DataType, DataTypes, RowField
from flowyarn.table.functions.casts import text_of
from flowyarn.table.functions.temporal import UTC
from flowyarn.table.resolved_schema import ResolvedSchema
from flowyarn.table.result_kind import ResultKind
from flowyarn.table.table_schema import TableSchema

__all__ = ["TableResult"]

if TYPE_CHECKING:
    from flowyarn.table.notebook import Contents

#: Data type -> the width of its column in printed results, for rows that are printed as they come.
_WIDTHS: Final = {"TINYINT": 4, "SMALLINT": 6, "INT": 11, "BIGINT": 20, "BOOLEAN": 5, "DATE": 10}
_NULL: Final = "<NULL>"


class TableResult:
    """The rows of a query, or what there is to say of another statement.

    Args:
        rows: as queries give them.
        job_client: of the job that makes them, or that writes a table.
        width: how many characters of a text are shown.
        is_text: there is one text, which is printed as it is: a plan, or a statement.

    Attributes:
        fields: the columns.
        with_kinds: rows may change: it is shown what each does.
        is_text: see above.
    """

    def __init__(
        self,
        fields: Sequence[RowField] = (),
        rows: Iterable[Row] = (),
        job_client: JobClient | None = None,
        with_kinds: bool = False,
        width: int = 30,
        is_text: bool = False,
    ) -> None:
        self.fields = tuple(fields)
        self._rows = rows
        self._job_client = job_client
        self.with_kinds = with_kinds
        self._width = width
        self.is_text = is_text
        #: What a notebook has shown.
        self._contents: Contents | None = None

    @classmethod
    def of_texts(cls, names: Sequence[str], rows: Iterable[Sequence[str | None]]) -> TableResult:
        """What a statement such as SHOW tells: texts, none of which is cut off."""
        fields = [RowField(name, DataTypes.STRING()) for name in names]
        return cls(fields, [Row(*row) for row in rows], width=sys.maxsize)

    def get_job_client(self) -> JobClient | None:
        """The job; None for a statement that started none."""
        return self._job_client

    def get_result_kind(self) -> ResultKind:
        """Whether there are rows of interest."""
        return ResultKind.SUCCESS_WITH_CONTENT if self.fields else ResultKind.SUCCESS

    def get_table_schema(self) -> TableSchema:
        """The columns."""
        names = [field.name for field in self.fields]
        return TableSchema(names, [field.data_type for field in self.fields])

    def get_resolved_schema(self) -> ResolvedSchema:
        """The columns."""
        return ResolvedSchema(self.fields)

    def wait(self, timeout_ms: int | None = None) -> None:
        """Wait for the end of the job.

        Raises:
            JobFailedError: it failed.
        """
        if self._job_client is not None:
            timeout_s = None if timeout_ms is None else timeout_ms / 1000
            self._job_client.get_job_execution_result().result(timeout_s)

    def collect(self) -> CloseableIterator:
        """The rows, as they come. Closing the iterator ends the job."""
        if isinstance(self._rows, CloseableIterator):
            return self._rows
        return CloseableIterator(iter(self._rows))

    def _ipython_display_(self) -> None:
        """Show the rows in a notebook's cell, as they change."""
        if not self.fields or self.is_text:
            print("\n".join(self.lines(self.collect())))
            return
        from flowyarn.table.notebook import follow, show

        if self._contents is None:
            self._contents = follow(self)
        else:
            show(self._contents)  # rows can be read once, and cells are run again

    def print(self) -> None:
        """Print the rows as a table, each as it comes."""
        with self.collect() as rows:
            for line in self.lines(rows):
                print(line, flush=True)

    def lines(self, rows: Iterable[Row]) -> Iterator[str]:
        """The lines of such a table."""
        if not self.fields:
            yield "OK"
            return
        texts = [_text_of(field.data_type) for field in self.fields]
        names = [field.name for field in self.fields]
        if self.is_text:
            yield from [str(value) for row in rows for value in row]
            return
        shown: Iterable[list[str]]
        if self.with_kinds:
            names, widths = ["op", *names], [2, *map(self._width_of, self.fields)]
            shown = ([row.get_row_kind().short_string, *_shown(row, texts)] for row in rows)
        else:
            # All rows are known before the first is printed, so columns are as wide as their texts.
            shown = [[_cut(one, self._width) for one in _shown(row, texts)] for row in rows]
            widths = [max(map(_columns, column)) for column in zip(names, *shown, strict=True)]
        border = "+".join(["", *["-" * (width + 2) for width in widths], ""])
        yield border
        yield _line(names, widths)
        yield border
        count = 0
        for row in shown:
            count += 1
            yield _line(row, widths)
        if count:
            yield border
        yield f"{count} row{'s' if count > 1 else ''} in set" if count else "Empty set"

    def _width_of(self, field: RowField) -> int:
        data_type = field.data_type
        width = _WIDTHS.get(data_type.name, self._width)
        if data_type.name == "DECIMAL":
            width = data_type.parameters[0] + 2
        if data_type.name.startswith("TIME"):
            digits = data_type.parameters[0]
            width = (8 if data_type.name == "TIME" else 19) + (digits + 1 if digits else 0)
        if data_type.nullable:
            width = max(width, len(_NULL))
        return max(width, _columns(field.name))


def _text_of(data_type: DataType) -> Callable[[Any], str]:
    """What writes values as they are shown. Points in time are local ones already."""
    write = text_of(data_type, UTC)
    return lambda value: _NULL if value is None else str(write(value))


def _shown(row: Row, texts: Sequence[Callable[[Any], str]]) -> list[str]:
    return [text(value) for text, value in zip(texts, row, strict=True)]


def _columns(text: str) -> int:
    """How wide a text is on a terminal."""
    return sum([2 if unicodedata.east_asian_width(one) in "WF" else 1 for one in text])


def _cut(text: str, width: int) -> str:
    if _columns(text) <= width:
        return text
    shown = text[: width - 3]
    while _columns(shown) > width - 3:
        shown = shown[:-1]
    return f"{shown}..."


def _line(texts: Sequence[str], widths: Sequence[int]) -> str:
    cells = []
    for text, width in zip(texts, widths, strict=True):
        shown = _cut(text, width)
        cells.append(f" {' ' * (width - _columns(shown))}{shown} ")
    return "|".join(["", *cells, ""])
