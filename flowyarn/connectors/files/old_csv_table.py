"""The `old-csv` connector, which backs `CsvTableSource` and `CsvTableSink`.

It differs from the `filesystem` connector with the `csv` format. Quoting is off unless a quote
character is set. A line may have more columns than the table declares. With a parallelism of 1, the
sink writes `path` as a single file instead of a directory.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any, Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.files.options import LOOKUP_CACHE_TTL
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import SqlError
from flowyarn.formats.csv.format import CsvReaderFormat, CsvSchema
from flowyarn.io.file_source import FileSource, read_all
from flowyarn.io.text_sinks import CsvFileSink
from flowyarn.table.connectors.base import Connector
from flowyarn.table.runtime.operators.lookup import FullLookup
from flowyarn.table.table_descriptor import TableDescriptor

PATH: ConfigOption[str] = ConfigOption(
    "path",
    description="File or directory to read or write. With a parallelism of 1, the sink writes a "
    "single file at this path.",
)
FIELD_DELIMITER: ConfigOption[str] = ConfigOption(
    "field-delimiter",
    default=",",
    description="Separator between fields. You can use the escape sequences `\\t`, `\\r` and "
    "`\\n`. For reading, the separator must be a single-byte character.",
)
LINE_DELIMITER: ConfigOption[str] = ConfigOption(
    "line-delimiter",
    default="\\n",
    description="Separator between rows. You can use the escape sequences `\\t`, `\\r` and `\\n`. "
    "For reading, the separator must be `\\r\\n` or a single-byte character. When a file is read, "
    "a newline always ends a row, even if you set a different separator.",
)
QUOTE_CHARACTER: ConfigOption[str | None] = ConfigOption(
    "quote-character",
    description="Single-byte character that encloses quoted fields. By default, quoting is "
    "disabled. A table with this option cannot be written to.",
)
COMMENT_PREFIX: ConfigOption[str | None] = ConfigOption(
    "comment-prefix",
    description="Prefix of the lines that the source skips. Only `#` is supported. By default, no "
    "line is a comment.",
)
IGNORE_FIRST_LINE: ConfigOption[bool] = ConfigOption(
    "ignore-first-line",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source skips the first line of each file.",
)
IGNORE_PARSE_ERRORS: ConfigOption[bool] = ConfigOption(
    "ignore-parse-errors",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source skips lines that cannot be parsed, instead of failing the job.",
)
EMPTY_COLUMN_AS_NULL: ConfigOption[bool] = ConfigOption(
    "empty-column-as-null",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source reads an empty field of a string column as NULL.",
)
WRITE_MODE: ConfigOption[str] = ConfigOption(
    "write-mode",
    OptionType.ENUM,
    default="NO_OVERWRITE",
    choices=("NO_OVERWRITE", "OVERWRITE"),
    description="Whether the sink fails if its output exists, or overwrites the output.",
)

_RAW_FORMAT_HINT: Final = "read whole lines with the raw format and split them with SPLIT_INDEX"


class OldCsvTable(Connector):
    """Table connector for CSV files with the behavior of Flink's legacy CSV source and sink."""

    name = "old-csv"
    side_effect_free = True
    caches_lookup_table = True
    options = (
        PATH,
        FIELD_DELIMITER,
        LINE_DELIMITER,
        QUOTE_CHARACTER,
        COMMENT_PREFIX,
        IGNORE_FIRST_LINE,
        IGNORE_PARSE_ERRORS,
        EMPTY_COLUMN_AS_NULL,
        WRITE_MODE,
        LOOKUP_CACHE_TTL,
    )
    required = (PATH.key,)

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        return env.from_source(_source(table), watermarks, name)

    def full_lookup(self, table: TableDescriptor) -> FullLookup:
        ttl_ms = table.option(LOOKUP_CACHE_TTL).to_millis()
        return FullLookup(partial(read_all, _source(table)), ttl_ms)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        if QUOTE_CHARACTER.key in table.options:
            raise SqlError(
                f"table {name!r} has a quote character, but {self.name} cannot write quoted fields",
                hint="use 'connector' = 'filesystem' with 'format' = 'csv'",
            )
        mode = table.option(WRITE_MODE)
        lines, fields = (
            _unescaped_option(table, LINE_DELIMITER),
            _unescaped_option(table, FIELD_DELIMITER),
        )
        return rows.sink_to(CsvFileSink(table.option(PATH), mode == "OVERWRITE", lines, fields))


def _source(table: TableDescriptor) -> FileSource:
    form = CsvReaderFormat(_csv_schema(table), table.option(IGNORE_PARSE_ERRORS))
    source = FileSource.for_record_stream_format(form, table.option(PATH)).build()
    source.files_overlap = True
    return source


def _unescaped_option(table: TableDescriptor, option: ConfigOption[Any]) -> str:
    """Return an option's value with escaped tabs, carriage returns and newlines decoded."""
    text: str = table.option(option)
    return text.replace("\\t", "\t").replace("\\r", "\r").replace("\\n", "\n")


def _character(table: TableDescriptor, option: ConfigOption[Any]) -> str:
    """Return an option that must be a single-byte character, as Arrow's CSV reader requires."""
    character = _unescaped_option(table, option)
    if len(character.encode()) != 1:
        raise SqlError(f"cannot read files with {option.key} {character!r}", hint=_RAW_FORMAT_HINT)
    return character


def _line_end(table: TableDescriptor) -> str | None:
    """Return the line delimiter to accept in addition to newlines, or None."""
    if _unescaped_option(table, LINE_DELIMITER) in ("\n", "\r\n"):
        return None
    if QUOTE_CHARACTER.key in table.options:
        raise SqlError(
            "files with quoted fields can only be read with a newline as the line delimiter",
            hint=_RAW_FORMAT_HINT,
        )
    return _character(table, LINE_DELIMITER)


def _csv_schema(table: TableDescriptor) -> CsvSchema:
    """Return the CSV schema for reading the table's files.

    Raises:
        SqlError: If a delimiter, quote character or comment prefix is not supported.
    """
    if (prefix := table.option(COMMENT_PREFIX)) not in (None, "#"):
        raise SqlError(f"comment-prefix must be '#', got {prefix!r}", hint=_RAW_FORMAT_HINT)
    builder = CsvSchema.builder().disable_quote_char()
    builder.set_column_separator(_character(table, FIELD_DELIMITER))
    if QUOTE_CHARACTER.key in table.options:
        builder.set_quote_char(_character(table, QUOTE_CHARACTER))
    for field in table.schema.physical_fields:
        builder.add_column(field.name, field.data_type)
    builder.set_allow_comments(COMMENT_PREFIX.key in table.options)
    builder.set_skip_first_data_row(table.option(IGNORE_FIRST_LINE))
    if table.option(EMPTY_COLUMN_AS_NULL):
        builder.set_null_value("")
    return replace(builder.build(), allow_further_columns=True, further_line_end=_line_end(table))
