"""Recognition of the errors that RocksDB raises for corrupt files."""

from __future__ import annotations


def is_corruption(error: BaseException | None) -> bool:
    """Return whether RocksDB has caused `error` by finding a corrupt file."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        # rocksdict raises a bare `Exception` with the text of RocksDB's status.
        if type(error) is Exception and str(error).startswith("Corruption:"):
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False
