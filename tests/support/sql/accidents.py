"""What happens to jobs on their way: processes die, and savepoints are taken."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path
from random import Random
from typing import Any, Final

from flowyarn.datastream.functions import MapFunction
from flowyarn.errors import FlowyarnError

#: How long a source of a job takes to which something is to happen.
LASTS_S: Final = 1.5


class Slowly(MapFunction):
    """Gives records as they are, so slowly that something can happen meanwhile.

    Args:
        count: how many records there are.
        directory: where it is noted that the job has failed: it does so once.
        fails_at: the number of the record at which it does; 0: never.
        dies: its process dies, too.
    """

    def __init__(self, count: int, directory: Path, fails_at: int, dies: bool) -> None:
        self._wait_s = LASTS_S / max(1, count)
        self._mark = directory / "failed"
        self._left = fails_at
        self._dies = dies

    def map(self, value: Any) -> Any:
        time.sleep(self._wait_s)
        self._left -= 1
        if self._left == 0 and not self._mark.exists():
            self._mark.touch()
            if self._dies:
                os.kill(os.getpid(), signal.SIGKILL)
            raise ValueError("it was to fail once")
        return value


def stopped(client: Any, directory: Path, chance: Random) -> str | None:
    """The savepoint with which a job was stopped; None if it was through before."""
    while client.get_job_status().result().name != "FINISHED":
        time.sleep(chance.random() * LASTS_S / 2)
        try:
            savepoint: str = client.stop_with_savepoint(False, str(directory)).result()
            return savepoint
        except FlowyarnError:
            continue  # it does not run yet, or ends
    return None
