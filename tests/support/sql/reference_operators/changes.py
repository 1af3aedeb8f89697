"""The changelog records with which the references replace a row."""

from __future__ import annotations

from flowyarn.table.functions.canonical_values import canonical
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    UPDATE_AFTER,
    UPDATE_BEFORE,
    ChangelogSpec,
    Record,
)


def update(changes: ChangelogSpec, before: Record | None, after: Record | None) -> list[Record]:
    """Return the records that replace `before` with `after`. None stands for no row."""
    if after is None:
        return [] if before is None else [(*before, DELETE)]
    if before is None:
        return [(*after, INSERT) if changes.output_has_row_kind else after]
    if not changes.ttl_ms and canonical(before) == canonical(after):
        return []
    key = changes.upsert_key
    if key is None or any(before[field] != after[field] for field in key):
        return [(*before, UPDATE_BEFORE), (*after, UPDATE_AFTER)]
    return [(*after, UPDATE_AFTER)]
