"""What a table has for each key, when several subtasks tell what becomes of its row."""

from __future__ import annotations

from typing import Any

from flowyarn.datastream.process_functions import KeyedProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.functions.not_a_number import findable
from flowyarn.table.runtime.operators.changelog import DELETE, ChangelogSpec, QueryFunction, Record


class SinkUpsertMaterializer(QueryFunction, KeyedProcessFunction):
    """Keeps the rows of a key that have not gone yet: the table has the one that came last.

    So it does not matter whether the end of a row is told before or after the next one.
    """

    def __init__(self, changes: ChangelogSpec) -> None:
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        self._rows = runtime_context.get_state(self._changes.value_state("rows"))

    def process_element(self, value: Record, ctx: KeyedProcessFunction.Context) -> Any:
        """Tell what the table has now, if that is another row."""
        before: list[Record] = self._rows.value() or []
        row = self._changes.without_kind(value)
        if self._changes.takes_back(value):
            wanted = findable(row)
            places = [place for place, one in enumerate(before) if findable(one) == wanted]
            if not before:
                # The state of the key has expired, or an old savepoint had none. The table still
                # has the row, so it is deleted there.
                return [(*row, DELETE)]
            if not places:
                return None
            after = [*before[: places[-1]], *before[places[-1] + 1 :]]
        else:
            after = [*before, row]
        if after:
            self._rows.update(after)
        else:
            self._rows.clear()
        return self._changes.update(before[-1] if before else None, after[-1] if after else None)
