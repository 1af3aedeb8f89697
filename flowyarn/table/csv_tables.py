"""PyFlink's legacy table sources and sinks: `CsvTableSource` and `CsvTableSink`."""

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
    """A legacy table source, for use with `register_table_source` and `from_table_source`.

    Args:
        descriptor: The connector, schema and options of the table.
    """

    descriptor: TableDescriptor


@dataclass
class TableSink:
    """A legacy table sink, for use with `register_table_sink`.

    Args:
        descriptor: The connector, schema and options of the table.
    """

    descriptor: TableDescriptor


class WriteMode:
    """The behavior of a `CsvTableSink` when an output file already exists.

    Attributes:
        NO_OVERWRITE: Fail the job.
        OVERWRITE: Replace the file.
    """

    NO_OVERWRITE = 0
    OVERWRITE = 1


class CsvTableSource(TableSource):
    """A table source that reads a CSV file or a directory of CSV files.

    Columns after the declared ones are ignored.

    Args:
        source_path: The file or directory to read.
        field_names: The column names.
        field_types: The column types.
        field_delim: The character that separates fields. Defaults to a comma.
        line_delim: An additional character that ends a line. A newline always ends a line.
        quote_character: The character that encloses quoted fields. By default, quoting is disabled.
        ignore_first_line: Whether to skip the first line of each file as a header.
        ignore_comments: The prefix of comment lines to skip. Only "#" is supported.
        lenient: Whether to skip lines that do not match the schema.
        empty_column_as_null: Whether to read empty string fields as NULL. Empty numeric fields are
            always NULL.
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
    """A table sink that writes rows as CSV lines without quoting.

    The output is either the single file `path` or the files `1` to `n` in the directory `path`.

    Args:
        field_names: The column names.
        field_types: The column types.
        path: The output file or directory.
        field_delimiter: The separator between fields.
        num_files: The number of output files, or -1 for one file per upstream subtask.
        write_mode: A `WriteMode` constant. By default, existing files are not overwritten.

    Raises:
        ProgramError: If `write_mode` is not a `WriteMode` constant or None.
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
            raise ProgramError(f"unknown write mode {write_mode!r}", hint="WriteMode.OVERWRITE")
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
    formatted_options = {
        key: format_value(value) for key, value in options.items() if value is not None
    }
    return TableDescriptor("old-csv", schema, formatted_options)
