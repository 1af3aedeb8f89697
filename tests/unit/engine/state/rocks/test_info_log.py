"""RocksDB's own log does not grow with the number of checkpoints."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from flowyarn_engine.state.rocks import store
from flowyarn_engine.state.rocks.store import RocksStore

LOG_BYTES_MAX = 100_000


def test_log_is_rotated_and_old_logs_are_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store, "_LOG_BYTES_MAX", LOG_BYTES_MAX)
    with closing(RocksStore({}, str(tmp_path))) as database:
        for number in range(200):  # each checkpoint logs several kilobytes
            batch = database.new_batch()
            batch.put(b"key", b"%d" % number)
            database.write(batch)
            database.freeze()
        log_bytes = sum(path.stat().st_size for path in database.directory.rglob("LOG*"))
    assert 0 < log_bytes < 2 * LOG_BYTES_MAX
