"""Chaos run that snapshots a changing table in a real database and captures its changes."""

from __future__ import annotations

import random
import shutil
import tempfile
from pathlib import Path
from typing import Final

import pytest
from changing_table import ChangingTable
from copied_table import copy_while_slots_die
from database_server import DatabaseServer
from services import service_directory
from standalone import StandaloneCluster

#: Consecutive seeds cycle through these servers.
_SERVERS: Final = ("postgresql", "mariadb", "mysql")
_ROWS: Final = 5_000
_KILLS_MAX: Final = 10


class DatabaseTrial:
    """A run that kills slots of a job while it copies a table that three clients modify.

    Args:
        seed: Determines the server, the key type, the changes and the kills.
        calm: Whether to inject no faults.
        keep: Whether to keep the job's files even if the run passes.
    """

    def __init__(self, seed: int, calm: bool = False, keep: bool = False) -> None:
        self.seed = seed
        self._chance = random.Random(seed)
        self._keep = keep
        self.faults = 0 if calm else self._chance.randint(1, _KILLS_MAX)

    def run(self) -> list[str]:
        """Run the job and return the problems found, or an empty list on success."""
        kind = _SERVERS[self.seed % len(_SERVERS)]
        string_keys = self._chance.random() < 0.5
        parallelism = self._chance.randint(1, 3)
        print(
            f"seed {self.seed}, {kind}, key type: {'strings' if string_keys else 'numbers'}, "
            f"parallelism {parallelism}, {self.faults} kills",
            flush=True,
        )
        directory = Path(tempfile.mkdtemp(prefix=f"fy-chaos-{self.seed}-"))
        with service_directory() as services, pytest.MonkeyPatch.context() as patch:
            server = DatabaseServer(kind, services)
            server.start()
            cluster = StandaloneCluster(1, 3)
            patch.setenv("FLOW_CONF_DIR", str(cluster.directory / "conf"))
            try:
                table = ChangingTable(server, _ROWS, self.seed, string_keys)
                copy_while_slots_die(
                    cluster, table, directory, parallelism, self.faults, self._chance
                )
            except AssertionError as error:
                print(f"    FAILED, see {directory}: {error}", flush=True)
                return [str(error)]
            finally:
                cluster.stop()
                server.stop()
        print("    passed", flush=True)
        if not self._keep:
            shutil.rmtree(directory)
        return []
