"""Which files a Hive table has, by the classes that its description names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from flowyarn.connectors.hive.files import HiveOrcFormat, HiveParquetFormat, HiveTextFormat
from flowyarn.connectors.hive.text_columns import SEPARATORS, TextLayout
from flowyarn.errors import SqlError
from flowyarn.hadoop.metastore.types import Storage, Table
from flowyarn.io.file_format import FileFormat
from flowyarn.records.data_types import RowField

_IO: Final = "org.apache.hadoop.hive.ql.io."
_SERDE: Final = "org.apache.hadoop.hive.serde2."

#: Format -> Hive's classes that read files, write them, and make rows.
CLASSES: Final = {
    "parquet": (
        f"{_IO}parquet.MapredParquetInputFormat",
        f"{_IO}parquet.MapredParquetOutputFormat",
        f"{_IO}parquet.serde.ParquetHiveSerDe",
    ),
    "orc": (f"{_IO}orc.OrcInputFormat", f"{_IO}orc.OrcOutputFormat", f"{_IO}orc.OrcSerde"),
    "text": (
        "org.apache.hadoop.mapred.TextInputFormat",
        f"{_IO}HiveIgnoreKeyTextOutputFormat",
        f"{_SERDE}lazy.LazySimpleSerDe",
    ),
}
_BY_SERDE: Final = {serde: name for name, (_, _, serde) in CLASSES.items()}

#: The property of transactional tables, which cannot be read as files.
_TRANSACTIONAL: Final = "transactional"
#: Properties of text tables that change the meaning of lines, and are not supported.
_UNKNOWN_TEXT: Final = ("skip.footer.line.count", "textinputformat.record.delimiter")
_UNKNOWN_SERDE: Final = ("timestamp.formats", "serialization.last.column.takes.rest")
_CHARSET: Final = "serialization.encoding"


@dataclass(frozen=True)
class StorageFormat:
    """What is in files. Plain data: it travels with splits.

    Attributes:
        name: of `CLASSES`.
        text: how lines are made, if they are text.
    """

    name: str
    text: TextLayout = field(default_factory=TextLayout)

    def reader(self, fields: Sequence[RowField]) -> FileFormat:
        """What reads such files, which have these columns."""
        if self.name == "parquet":
            return HiveParquetFormat(fields)
        return HiveOrcFormat(fields) if self.name == "orc" else HiveTextFormat(fields, self.text)


def check_readable(name: str, table: Table) -> None:
    """See whether a table's rows are in files that can be read as they are.

    Raises:
        SqlError: they are not.
    """
    parameters = table.parameters or {}
    if table.type == "VIRTUAL_VIEW":
        raise SqlError(
            f"{name!r} is a view of Hive's, whose query is not SQL as it is understood here",
            hint="CREATE TEMPORARY VIEW with that query says it anew: SHOW CREATE TABLE in Hive",
        )
    if table.type == "MATERIALIZED_VIEW" or parameters.get(_TRANSACTIONAL, "").lower() == "true":
        raise SqlError(
            f"{name!r} is a transactional table of Hive's: only Hive knows which of its rows count",
            hint="copy it in Hive: CREATE EXTERNAL TABLE ... STORED AS PARQUET AS SELECT ...",
        )
    if table.storage is None or not table.storage.location:
        raise SqlError(f"{name!r} has no files: another system has its rows")


def file_form(name: str, storage: Storage, parameters: Mapping[str, str]) -> StorageFormat:
    """What is in the files of a table or a partition.

    Args:
        name: the table's, for errors.
        storage: its description.
        parameters: the table's.

    Raises:
        SqlError: only Hive can read such files.
    """
    serde = storage.serde
    library = (serde.library if serde else None) or ""
    form = _BY_SERDE.get(library)
    if form is None or storage.input_format != CLASSES[form][0]:
        raise SqlError(
            f"{name!r} has files that only Hive reads: {library or storage.input_format}",
            detail=f"those of {', '.join(CLASSES)} are read",
            hint="copy it in Hive: CREATE TABLE ... STORED AS PARQUET AS SELECT ...",
        )
    if form != "text":
        return StorageFormat(form)
    given = (serde.parameters if serde else None) or {}
    unknown = [key for key in _UNKNOWN_TEXT if parameters.get(key, "0") != "0"]
    unknown += [key for key in _UNKNOWN_SERDE if key in given]
    if given.get(_CHARSET, "UTF-8").upper().replace("_", "-") not in ("UTF-8", "UTF8", "US-ASCII"):
        unknown.append(_CHARSET)
    if unknown:
        raise SqlError(f"{name!r} has {unknown[0]}, which only Hive understands")
    return StorageFormat(form, _text_layout(given, parameters))


def _text_layout(serde: Mapping[str, str], parameters: Mapping[str, str]) -> TextLayout:
    separators = list(SEPARATORS)
    # Hive 2 misspells one of the properties.
    keys = (("field.delim", "serialization.format"), ("collection.delim", "colelction.delim"))
    for level, names in enumerate((*keys, ("mapkey.delim",))):
        text = next((serde[name] for name in names if serde.get(name)), None)
        if text is not None:
            separators[level] = _sign(text)
    escape = serde.get("escape.delim", "")
    return TextLayout(
        tuple(separators),
        serde.get("serialization.null.format", "\\N"),
        _sign(escape) if escape else "",
        int(parameters.get("skip.header.line.count", "0")),
    )


def _sign(text: str) -> str:
    """A separator: Hive has some as the number of a byte."""
    return chr(int(text) % 256) if text.lstrip("-").isdecimal() else text[0]
