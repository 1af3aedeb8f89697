"""Tables as objects, as PyFlink had them before connectors: `CsvTableSource`, `CsvTableSink`."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from flowyarn.common.config_options import format_value
from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType
from flowyarn.table.schema import Schema
from flowyarn.table.table_descriptor import TableDescriptor


@dataclass
class TableSource:
    """A table to be read: for `register_table_source` and `from_table_source`."""

    descriptor: TableDescriptor


@dataclass
class TableSink:
    """A table to be written: for `register_table_sink`."""

    descriptor: TableDescriptor


class WriteMode:
    """What becomes of a file that is there: the job fails, or replaces it."""

    NO_OVERWRITE = 0
    OVERWRITE = 1


class CsvTableSource(TableSource):
    """Lines of a file, or of the files in a directory. Columns behind the declared ones are left
    out.

    Args:
        source_path: the file or directory.
        field_names: of the columns.
        field_types: of the columns.
        field_delim: one character; None: a comma.
        line_delim: one character that ends a line, as a newline always does.
        quote_character: None: nothing is quoted.
        ignore_first_line: each file begins with a header.
        ignore_comments: "#": lines that begin so are left out.
        lenient: lines that do not fit the columns are left out.
        empty_column_as_null: an empty text is NULL, as an empty number always is.
    """

    def __init__(
        self,
        source_path: str | os.PathLike[str],
        field_names: Iterable[str],
        field_types: Iterable[DataType],
        field_delim: str | None = None,
        line_delim: str | None = None,
        quote_character: str | None = None,
        ignore_first_line: bool | None = None,
        ignore_comments: str | None = None,
        lenient: bool | None = None,
        empty_column_as_null: bool | None = None,
    ) -> None:
        options = {
            "path": os.fspath(source_path),
            "field-delimiter": field_delim,
            "line-delimiter": line_delim,
            "quote-character": quote_character,
            "ignore-first-line": ignore_first_line,
            "comment-prefix": ignore_comments,
            "ignore-parse-errors": lenient,
            "empty-column-as-null": empty_column_as_null,
        }
        super().__init__(_table(field_names, field_types, options))


class CsvTableSink(TableSink):
    """Rows as lines, without quotes: the file `path`, or the files `1` to `n` in such a directory.

    Args:
        field_names: of the columns.
        field_types: of the columns.
        path: the file or directory.
        field_delimiter: between columns.
        num_files: -1: one for each subtask that gives rows.
        write_mode: of `WriteMode`; None: nothing is overwritten.
    """

    def __init__(
        self,
        field_names: Iterable[str],
        field_types: Iterable[DataType],
        path: str | os.PathLike[str],
        field_delimiter: str = ",",
        num_files: int = -1,
        write_mode: int | None = None,
    ) -> None:
        if write_mode not in (None, WriteMode.NO_OVERWRITE, WriteMode.OVERWRITE):
            raise ProgramError(f"there is no write mode {write_mode!r}", hint="WriteMode.OVERWRITE")
        options = {
            "path": os.fspath(path),
            "field-delimiter": field_delimiter,
            "sink.parallelism": num_files if num_files > 0 else None,
            "write-mode": "OVERWRITE" if write_mode == WriteMode.OVERWRITE else None,
        }
        super().__init__(_table(field_names, field_types, options))


def _table(
    names: Iterable[str], types: Iterable[DataType], options: dict[str, Any]
) -> TableDescriptor:
    schema = Schema.new_builder().from_fields(list(names), list(types)).build()
    given = {key: format_value(value) for key, value in options.items() if value is not None}
    return TableDescriptor("old-csv", schema, given)
