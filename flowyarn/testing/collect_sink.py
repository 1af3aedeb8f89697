"""A test sink that collects the output of an embedded job."""

from __future__ import annotations

import pickle
import shutil
import tempfile
import weakref
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from flowyarn.common.java_format import to_java_string
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext
from flowyarn.records.batch import RecordBatch
from flowyarn.system import cloudpickle_io


class CollectSink(Sink):
    """A sink that collects the records of an embedded job exactly once, even after a recovery.

    A job can have several of these sinks. To iterate over the records of a single stream as they
    are produced, use `execute_and_collect` instead.

    To restore a savepoint with a different parallelism, use a new `CollectSink` for the second job.
    A reused sink can lose or duplicate records in that case.

    Example:
        >>> from flowyarn.testing import CollectSink
        >>> sink = CollectSink()
        >>> _ = env.from_collection([1, 2]).sink_to(sink)
        >>> _ = env.execute()
        >>> sink.records
        [1, 2]
    """

    supports_object_reuse = True

    def __init__(self) -> None:
        self._directory = tempfile.mkdtemp(prefix="flowyarn-collect-")
        weakref.finalize(self, shutil.rmtree, self._directory, ignore_errors=True)

    @property
    def records(self) -> list[Any]:
        """The records collected so far, ordered by subtask index."""
        return [value for value, _ in self._read()]

    def strings(self) -> list[str]:
        """Return the records collected so far, formatted as `print()` writes them.

        For example, a `Row` becomes `+I[a, 1]` and None becomes `null`.
        """
        return [to_java_string(value, type_info) for value, type_info in self._read()]

    def clear(self) -> None:
        """Discard the records collected so far."""
        for file in Path(self._directory).iterdir():
            file.unlink()

    def _read(self) -> Iterator[tuple[Any, TypeInformation | None]]:
        for path in sorted(Path(self._directory).iterdir(), key=lambda entry: int(entry.name)):
            with open(path, "rb") as file:
                while True:
                    try:
                        rows, type_info = pickle.load(file)
                    except (EOFError, pickle.UnpicklingError):
                        # The end of the file, or an unfinished batch.
                        break
                    yield from ((value, type_info) for value in rows)

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """Create the writer of one subtask.

        The subtask's file is truncated to its length in the restored checkpoint, or emptied if
        the restored state does not list the file, as in the savepoint of another sink.

        Args:
            context: The context that provides the subtask index and the input type.
            recovered: The restored writer state, as `(file path, length in bytes)` pairs.

        Returns:
            A writer that appends to the subtask's file.
        """
        path = Path(self._directory, str(context.subtask_index))
        lengths = dict(recovered)
        return _Writer(path, lengths.get(str(path), 0), context.input_type)


class _Writer(SinkWriter):
    def __init__(self, path: Path, length: int, input_type: TypeInformation | None) -> None:
        self._file = open(path, "ab", buffering=0)  # noqa: SIM115 (closed by close)
        self._file.truncate(length)
        self._file.seek(length)  # `truncate` does not move the position that checkpoints store
        self._path = str(path)
        self._type = input_type

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        """Write a batch without buffering, so that the test can read it immediately."""
        self._file.write(cloudpickle_io.dumps((batch.rows(), self._type), "a record"))

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        return [(self._path, self._file.tell())]

    def close(self) -> None:
        self._file.close()
