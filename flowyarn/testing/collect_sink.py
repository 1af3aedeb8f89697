"""A sink for tests: what a job wrote is in it when the job has ended."""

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
    """Keeps the records of an embedded job, each once, also where the job recovered from a failure.

        sink = CollectSink()
        stream.sink_to(sink)
        env.execute()
        assert sink.records == [1, 2]

    A job may have several; `execute_and_collect` gives the records of one stream as they come.
    """

    only_reads = True

    def __init__(self) -> None:
        self._directory = tempfile.mkdtemp(prefix="flowyarn-collect-")
        weakref.finalize(self, shutil.rmtree, self._directory, ignore_errors=True)

    @property
    def records(self) -> list[Any]:
        """The records so far, those of the first subtask first."""
        return [value for value, _ in self._read()]

    def texts(self) -> list[str]:
        """The records so far as `print()` writes them: a Row is `+I[a, 1]`, None `null`."""
        return [to_java_string(value, type_info) for value, type_info in self._read()]

    def clear(self) -> None:
        """Forget the records so far."""
        for file in Path(self._directory).iterdir():
            file.unlink()

    def _read(self) -> Iterator[tuple[Any, TypeInformation | None]]:
        for path in sorted(Path(self._directory).iterdir(), key=lambda one: int(one.name)):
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
        """Goes on where the restored checkpoint was, or writes the subtask's file anew."""
        path = Path(self._directory, str(context.subtask_index))
        lengths = dict(recovered)
        return _Writer(path, lengths.get(path.name, 0), context.input_type)


class _Writer(SinkWriter):
    def __init__(self, path: Path, length: int, input_type: TypeInformation | None) -> None:
        self._file = open(path, "ab", buffering=0)  # noqa: SIM115 (closed by close)
        self._file.truncate(length)
        self._name = path.name
        self._type = input_type

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        """Seen by the test at once."""
        self._file.write(cloudpickle_io.dumps((batch.rows(), self._type), "a record"))

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        return [(self._name, self._file.tell())]

    def close(self) -> None:
        self._file.close()
