"""A real local Kerberos KDC with test users, on a free port and without Hadoop."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from deadline import DEADLINE_S
from hadoop import wait_until
from hadoop_cluster.home import Home, Settings
from hadoop_cluster.kerberos import REALM, Realm
from ports import free_port

__all__ = ["REALM", "Kdc"]


class Kdc:
    """A running KDC. Each user's password is the user name."""

    def __init__(self, directory: Path) -> None:
        home = Home(directory / "kdc")
        home.make()
        self.realm = Realm(home)
        self.realm.make(Settings(nodes=1, ports={"kdc": free_port()}, node_memory_mib=1024))
        self.environ = {**os.environ, **self.realm.environ}
        self._process = subprocess.Popen(
            self.realm.server(home.path / "run"), env=self.environ, stderr=subprocess.DEVNULL
        )
        cache = f"FILE:{directory}/first"
        wait_until(lambda: self.log_in("alice", cache) == 0, "the KDC serves", timeout=DEADLINE_S)

    def log_in(self, user: str, cache: str, *options: str) -> int:
        """Run `kinit` with the ticket cache `cache`, and return its exit code."""
        return subprocess.run(
            ["kinit", "-c", cache, *options, user],
            env=self.environ,
            input=f"{user}\n",
            text=True,
            capture_output=True,
        ).returncode

    def stop(self) -> None:
        """Terminate the KDC and wait for it to exit."""
        self._process.terminate()
        self._process.wait()
