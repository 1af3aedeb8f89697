"""A sink that discards all records, for benchmarks and for jobs that only have side effects."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext


class DiscardingSink(Sink):
    """A sink that discards all records at no per-record cost, like Flink's `DiscardingSink`."""

    is_idempotent = True

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """Never called, because `sink_to` handles this sink without a writer."""
        raise AssertionError("DiscardingSink runs as a built-in operator and has no writer")
