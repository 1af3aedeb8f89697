"""The connector `old-csv`: files as `CsvTableSource`, `CsvTableSink` and `OldCsv` had them.

It differs from `filesystem` with the format `csv`: nothing is quoted unless a character is given,
a line may have more columns than are declared, and one subtask writes the file `path` itself.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.files.source import FileSource
from flowyarn.connectors.files.text_sinks import CsvFileSink
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import SqlError
from flowyarn.formats.csv import CsvReaderFormat, CsvSchema
from flowyarn.formats.table import is_true
from flowyarn.table.connectors.base import Connector, choice
from flowyarn.table.table_descriptor import TableDescriptor

#: Option -> the only values with which files can be read.
_READABLE: Final = {"line-delimiter": ("\n", "\r\n"), "comment-prefix": ("#",)}


class OldCsvTable(Connector):
    """See the module's text."""

    name = "old-csv"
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
        form = CsvReaderFormat(_lines(table), is_true(table.options, "ignore-parse-errors"))
        source = FileSource.for_record_stream_format(form, table.options["path"])
        return env.from_source(source.build(), watermarks, name)

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        if "quote-character" in table.options:
            raise SqlError(
                f"the table {name!r} has a quote character, and {self.name} writes no quotes",
                hint="'connector' = 'filesystem' with 'format' = 'csv' does",
            )
        mode = choice(table, "write-mode", ("NO_OVERWRITE", "OVERWRITE"))
        lines, fields = _sign(table, "line-delimiter", "\n"), _sign(table, "field-delimiter", ",")
        return rows.sink_to(CsvFileSink(table.options["path"], mode == "OVERWRITE", lines, fields))


def _sign(table: TableDescriptor, key: str, default: str) -> str:
    """An option of characters, in which SQL has to write tabs and newlines with backslashes."""
    text = table.options.get(key, default)
    return text.replace("\\t", "\t").replace("\\r", "\r").replace("\\n", "\n")


def _lines(table: TableDescriptor) -> CsvSchema:
    """What the lines of a table's files look like.

    Raises:
        SqlError: they cannot be read with such signs.
    """
    hint = "read whole lines by the format raw, and cut them by SPLIT_INDEX"
    for key, readable in _READABLE.items():
        if (given := _sign(table, key, readable[0])) not in readable:
            raise SqlError(f"files with the {key} {given!r} cannot be read", hint=hint)
    builder = CsvSchema.builder().disable_quote_char()
    for key, setter in (
        ("field-delimiter", builder.set_column_separator),
        ("quote-character", builder.set_quote_char),
    ):
        if key in table.options:
            given = _sign(table, key, "")
            if len(given.encode()) != 1:
                raise SqlError(f"the {key} is one character of ASCII, not {given!r}", hint=hint)
            setter(given)
    for field in table.schema.physical_fields:
        builder.add_column(field.name, field.data_type)
    builder.set_allow_comments("comment-prefix" in table.options)
    builder.set_skip_first_data_row(is_true(table.options, "ignore-first-line"))
    if is_true(table.options, "empty-column-as-null"):
        builder.set_null_value("")
    return replace(builder.build(), allow_further_columns=True)
