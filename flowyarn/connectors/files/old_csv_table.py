"""The `old-csv` connector, which backs `CsvTableSource`, `CsvTableSink` and `OldCsv`.

It differs from the `filesystem` connector with the `csv` format. Quoting is off unless a quote
character is set. A line may have more columns than the table declares. With a parallelism of 1, the
sink writes `path` as a single file instead of a directory.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import SqlError
from flowyarn.formats.csv.format import CsvReaderFormat, CsvSchema
from flowyarn.io.file_source import FileSource
from flowyarn.io.text_sinks import CsvFileSink
from flowyarn.table.connectors.base import Connector, choice
from flowyarn.table.formats.base import is_true
from flowyarn.table.table_descriptor import TableDescriptor

_RAW_FORMAT_HINT: Final = "read whole lines with the raw format and split them with SPLIT_INDEX"


class OldCsvTable(Connector):
    """Table connector for CSV files with the behavior of Flink's legacy CSV source and sink."""

    name = "old-csv"
    side_effect_free = True
    options = (
        "path",
        "field-delimiter",
        "line-delimiter",
        "quote-character",
        "comment-prefix",
        "ignore-first-line",
        "ignore-parse-errors",
        "empty-column-as-null",
        "write-mode",
    )
    required = ("path",)

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        form = CsvReaderFormat(_csv_schema(table), is_true(table.options, "ignore-parse-errors"))
        source = FileSource.for_record_stream_format(form, table.options["path"])
        return env.from_source(source.build(), watermarks, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        if "quote-character" in table.options:
            raise SqlError(
                f"table {name!r} has a quote character, but {self.name} cannot write quoted fields",
                hint="use 'connector' = 'filesystem' with 'format' = 'csv'",
            )
        mode = choice(table, "write-mode", ("NO_OVERWRITE", "OVERWRITE"))
        lines, fields = (
            _unescaped_option(table, "line-delimiter", "\n"),
            _unescaped_option(table, "field-delimiter", ","),
        )
        return rows.sink_to(CsvFileSink(table.options["path"], mode == "OVERWRITE", lines, fields))


def _unescaped_option(table: TableDescriptor, key: str, default: str) -> str:
    """Return an option's value with escaped tabs, carriage returns and newlines decoded."""
    text = table.options.get(key, default)
    return text.replace("\\t", "\t").replace("\\r", "\r").replace("\\n", "\n")


def _character(table: TableDescriptor, key: str, default: str) -> str:
    """Return an option that must be a single-byte character, as Arrow's CSV reader requires."""
    character = _unescaped_option(table, key, default)
    if len(character.encode()) != 1:
        raise SqlError(f"cannot read files with {key} {character!r}", hint=_RAW_FORMAT_HINT)
    return character


def _line_end(table: TableDescriptor) -> str | None:
    """Return the line delimiter to accept in addition to newlines, or None."""
    if _unescaped_option(table, "line-delimiter", "\n") in ("\n", "\r\n"):
        return None
    if "quote-character" in table.options:
        raise SqlError(
            "files with quoted fields can only be read with a newline as the line delimiter",
            hint=_RAW_FORMAT_HINT,
        )
    return _character(table, "line-delimiter", "\n")


def _csv_schema(table: TableDescriptor) -> CsvSchema:
    """Return the CSV schema for reading the table's files.

    Raises:
        SqlError: If a delimiter, quote character or comment prefix is not supported.
    """
    if (prefix := table.options.get("comment-prefix", "#")) != "#":
        raise SqlError(f"comment-prefix must be '#', got {prefix!r}", hint=_RAW_FORMAT_HINT)
    builder = CsvSchema.builder().disable_quote_char()
    builder.set_column_separator(_character(table, "field-delimiter", ","))
    if "quote-character" in table.options:
        builder.set_quote_char(_character(table, "quote-character", '"'))
    for field in table.schema.physical_fields:
        builder.add_column(field.name, field.data_type)
    builder.set_allow_comments("comment-prefix" in table.options)
    builder.set_skip_first_data_row(is_true(table.options, "ignore-first-line"))
    if is_true(table.options, "empty-column-as-null"):
        builder.set_null_value("")
    return replace(builder.build(), allow_further_columns=True, further_line_end=_line_end(table))
