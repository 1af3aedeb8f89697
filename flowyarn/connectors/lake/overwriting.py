"""INSERT OVERWRITE: one commit adds new files and removes the old files of their partitions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from flowyarn.connectors.lake.files import Replacement
from flowyarn.connectors.lake.writer import LakeWriter, Layout
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import SinkWriterContext


def check_overwriting(table: str, keys: Sequence[str], configuration: Mapping[str, str]) -> None:
    """Check that the job can overwrite the table in a single commit.

    Args:
        table: The table name, for error messages.
        keys: The sink's upsert key columns.
        configuration: The job configuration.

    Raises:
        ConfigurationError: If the sink writes upserts or the job is not in batch mode.
    """
    if keys:
        raise ConfigurationError(
            f"cannot overwrite {table} in upsert mode",
            hint="INSERT OVERWRITE t /*+ OPTIONS('upsert-enabled' = 'false') */ ...",
        )
    if configuration.get("execution.runtime-mode", "").upper() != "BATCH":
        raise ConfigurationError(
            f"overwriting {table} requires batch mode",
            hint="env.set_runtime_mode(RuntimeExecutionMode.BATCH)",
        )


class OverwritingWriter(LakeWriter):
    """Writer for INSERT OVERWRITE that reports the partitions whose old data must be removed.

    An unpartitioned table is treated as a single partition.

    Args:
        layout: The table's file layout.
        context: The sink writer context.
        constants: Static partition values by column name. A fully specified partition is replaced
            even if no rows are written.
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
            self._named.append(
                tuple([column[0].as_py() for column in layout.partition_columns(row)])
            )

    def prepare_commit(self) -> list[Any]:
        files = super().prepare_commit()
        sink_id, layout_id = self._context.sink_id, self._layout.layout_id
        return files + [
            Replacement(sink_id, self._checkpoint_id(), "", 0, partition, layout_id=layout_id)
            for partition in dict.fromkeys([*self._named, *[file.partition for file in files]])
        ]
