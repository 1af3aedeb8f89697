"""Recognition of the errors that corrupt RocksDB files and failing disks cause."""

from __future__ import annotations

from collections.abc import Iterator

from flowyarn.errors import StateError


class CorruptFileError(StateError):
    """A local RocksDB file differs from the checkpoint's file, which a restart downloads."""

    suppresses_restarts = False


def is_corruption(error: BaseException | None) -> bool:
    """Return whether a corrupt RocksDB file has caused `error`."""
    return any(
        isinstance(cause, CorruptFileError) or _has_status(cause, "Corruption:")
        for cause in _causes(error)
    )


def is_disk_failure(error: BaseException) -> bool:
    """Return whether a corrupt file or an I/O error of RocksDB has caused `error`."""
    return is_corruption(error) or any(_has_status(cause, "IO error:") for cause in _causes(error))


def _has_status(error: BaseException, prefix: str) -> bool:
    # rocksdict raises a bare `Exception` with the text of RocksDB's status.
    return type(error) is Exception and str(error).startswith(prefix)


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        yield error
        seen.add(id(error))
        error = error.__cause__ or error.__context__
