"""A sink that drops what it gets: for measuring, and for jobs that act by side effects."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext


class DiscardingSink(Sink):
    """Takes records and drops them, as Flink's class of that name; costs nothing per record."""

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """Not asked for: `sink_to` knows this sink, and no writer is needed to do nothing."""
        raise AssertionError("a DiscardingSink runs as an operator of the engine's own")
