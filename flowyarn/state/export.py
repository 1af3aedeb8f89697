"""Export of savepoint state to Parquet, CSV and JSON Lines files."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from flowyarn.errors import UsageError
from flowyarn.io.filesystems import exists, write_all, write_durably
from flowyarn.system.read_only import reject_write

if TYPE_CHECKING:
    from flowyarn.state.savepoint_state import SavepointState

#: Buffered text is flushed when it reaches this many characters.
_TEXT_CHARACTERS: Final = 1 << 20


def write(state: SavepointState, path: str) -> None:
    """Write a state in the format of the path's extension, leaving no partial file on failure.

    Raises:
        FlowyarnError: If the extension is not supported or the file cannot be written.
    """
    ending = path.rpartition(".")[2].lower()
    if ending not in _WRITERS:
        raise UsageError(
            f"cannot determine the output format of {path}",
            hint=f"use one of the extensions .{', .'.join(_WRITERS)}",
        )
    if exists(path):
        reject_write(f"overwrite {path}")
    write_durably(path, lambda file: _WRITERS[ending](state, file))


def json_lines(state: SavepointState) -> Iterator[str]:
    """Yield each row as a JSON string."""
    for row in state.rows():
        yield json.dumps(row, ensure_ascii=False)


def _write_parquet(state: SavepointState, file: BinaryIO) -> None:
    from pyarrow import parquet

    with parquet.ParquetWriter(file, state.schema) as writer:
        for batch in state.to_batches():
            writer.write_batch(batch)


def _write_json(state: SavepointState, file: BinaryIO) -> None:
    text = io.StringIO()
    for line in json_lines(state):
        text.write(line + "\n")
        _flush(text, file, _TEXT_CHARACTERS)
    _flush(text, file)


def _write_csv(state: SavepointState, file: BinaryIO) -> None:
    """Write a state as CSV, with nested values encoded as JSON."""
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(state.column_names)
    for row in state.rows():
        writer.writerow(
            json.dumps(value, ensure_ascii=False) if isinstance(value, dict | list) else value
            for value in row.values()
        )
        _flush(text, file, _TEXT_CHARACTERS)
    _flush(text, file)


def _flush(text: io.StringIO, file: BinaryIO, least: int = 0) -> None:
    if text.tell() >= least:
        write_all(file, text.getvalue().encode())
        text.seek(0)
        text.truncate()


_WRITERS: Final[dict[str, Callable[[Any, BinaryIO], None]]] = {
    "parquet": _write_parquet,
    "csv": _write_csv,
    "json": _write_json,
    "jsonl": _write_json,
}
