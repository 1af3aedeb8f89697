"""Recognition of the errors that corrupt RocksDB files cause."""

from __future__ import annotations

from flowyarn.errors import StateError


class CorruptFileError(StateError):
    """A local RocksDB file differs from the checkpoint's file, which a restart downloads."""

    suppresses_restarts = False


def is_corruption(error: BaseException | None) -> bool:
    """Return whether a corrupt RocksDB file has caused `error`."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, CorruptFileError):
            return True
        # rocksdict raises a bare `Exception` with the text of RocksDB's status.
        if type(error) is Exception and str(error).startswith("Corruption:"):
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False
