"""The scanner thread. `tests/network` tests its effect on connections."""

from __future__ import annotations

import subprocess
import sys

from deadline import DEADLINE_S

# The thread never ends, so the program runs in its own process.
PROGRAM = """
import os, threading
from flowyarn.system.dead_connections import detect_dead_connections

def connect(barrier):
    barrier.wait()
    detect_dead_connections(["broker:9092"])

def count_scanners():
    barrier = threading.Barrier(16)
    clients = [threading.Thread(target=connect, args=(barrier,)) for _ in range(barrier.parties)]
    for client in clients:
        client.start()
    for client in clients:
        client.join()
    print(sum(thread.name == "dead-connections" for thread in threading.enumerate()), flush=True)

count_scanners()
if os.fork():
    os.wait()
else:
    count_scanners()
"""


def test_concurrent_clients_start_one_scanner_per_process() -> None:
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True, timeout=DEADLINE_S)
    assert output.split() == ["1", "1"]
