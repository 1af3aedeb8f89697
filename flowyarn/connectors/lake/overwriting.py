"""INSERT OVERWRITE: one commit adds files, and takes away those that their partitions had."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from flowyarn.connectors.lake.files import Replacement
from flowyarn.connectors.lake.writer import LakeWriter, Layout
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import SinkWriterContext


def check_overwriting(table: str, keys: Sequence[str], configuration: Mapping[str, str]) -> None:
    """See whether a job can replace what a table has, in one commit.

    Args:
        table: its name, for errors.
        keys: by which the sink finds older rows.
        configuration: the job's.

    Raises:
        ConfigurationError: it cannot.
    """
    if keys:
        raise ConfigurationError(
            f"{table} cannot be overwritten by upserts",
            hint="INSERT OVERWRITE t /*+ OPTIONS('upsert-enabled' = 'false') */ ...",
        )
    if configuration.get("execution.runtime-mode", "").upper() != "BATCH":
        raise ConfigurationError(
            f"overwriting {table} needs batch mode: a stream replaces nothing",
            hint="env.set_runtime_mode(RuntimeExecutionMode.BATCH)",
        )


class OverwritingWriter(LakeWriter):
    """Writes files, and says which partitions they replace. A table without any is one.

    Args:
        layout: the table's.
        context: the engine's.
        constants: columns -> the value of all rows. A partition that they name in full is replaced
            even if there is no row.
    """

    def __init__(
        self, layout: Layout, context: SinkWriterContext, constants: Mapping[str, Any]
    ) -> None:
        import pyarrow as pa

        super().__init__(layout, context)
        self._named: list[tuple[Any, ...]] = []
        if constants.keys() >= set(layout.partition_keys):
            schema = pa.schema([layout.schema.field(name) for name in constants])
            row = pa.RecordBatch.from_pylist([constants], schema)
            self._named.append(tuple([one[0].as_py() for one in layout.partition_columns(row)]))

    def prepare_commit(self) -> list[Any]:
        files = super().prepare_commit()
        sink_id, layout_id = self._context.sink_id, self._layout.layout_id
        return files + [
            Replacement(sink_id, self._checkpoint_id(), "", 0, partition, layout_id=layout_id)
            for partition in dict.fromkeys([*self._named, *[one.partition for one in files]])
        ]
