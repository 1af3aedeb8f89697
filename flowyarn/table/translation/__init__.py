"""Translation of logical relations into the stream operators that execute them."""

from flowyarn.table.translation import (
    joins,  # noqa: F401
    keyed,  # noqa: F401
    per_row,  # noqa: F401
    sources,  # noqa: F401
)
from flowyarn.table.translation.constant_queries import constant_rows
from flowyarn.table.translation.core import Translation

__all__ = ["Translation", "constant_rows"]
