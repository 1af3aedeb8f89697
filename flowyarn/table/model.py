"""Model inference in the Table API."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any

from flowyarn.common.config_options import format_value
from flowyarn.records.data_types import DataTypes
from flowyarn.table.model_descriptor import ModelDescriptor
from flowyarn.table.resolved_schema import ResolvedSchema
from flowyarn.table.sql import nodes
from flowyarn.table.table import Table

__all__ = ["Model"]


class Model:
    """A model that can be applied to tables. Use `TableEnvironment.from_model` to obtain one.

    Args:
        name: The model's name in plans, savepoints and error messages.
        descriptor: The model's definition.
    """

    def __init__(self, name: str, descriptor: ModelDescriptor) -> None:
        self._name = name
        self._descriptor = descriptor

    def get_resolved_input_schema(self) -> ResolvedSchema:
        """Return the columns that the model receives."""
        return ResolvedSchema(self._descriptor.input_schema.physical_fields)

    def get_resolved_output_schema(self) -> ResolvedSchema:
        """Return the columns that the model returns."""
        return ResolvedSchema(self._descriptor.output_schema.physical_fields)

    def predict(
        self, table: Table, input_columns: Sequence[str], options: Mapping[str, Any] | None = None
    ) -> Table:
        """Return a table with the model's output columns appended, like `ML_PREDICT`.

        Args:
            table: The input, which must be insert-only in streaming mode.
            input_columns: The names of the columns to pass, in the order of the input schema.
            options: The entries of the `CONFIG` argument of `ML_PREDICT`, such as `timeout`.

        Raises:
            SqlError: If the table is updating, or a column or an option is invalid.
        """
        names = [input_columns] if isinstance(input_columns, str) else input_columns
        entries = map(format_value, chain(*(options or {}).items()))
        arguments = (
            nodes.TableArgument(table._source),
            nodes.ModelArgument((self._name,), self._descriptor),
            nodes.Call("DESCRIPTOR", tuple([nodes.Name((name,)) for name in names])),
            nodes.Call("MAP", tuple([nodes.Literal(text, DataTypes.STRING()) for text in entries])),
        )
        source = nodes.TableFunction(nodes.Call("ML_PREDICT", arguments))
        return table._query(nodes.Select((nodes.SelectItem(nodes.Star()),), source))
