"""Replay one seed of the stream simulation: python -m tests.sim.stream_replay SEED [TEXT]

With TEXT, print only the lines that contain it.
"""

from __future__ import annotations

import sys
from typing import Any

from tests.sim.stream import World
from tests.sim.stream_leader import Leader


def replay(seed: int, only: str) -> None:
    """Run the simulation and print the events and commands of all leaders."""
    world = World(seed)

    def trace(leader: Leader, mark: str, item: object) -> None:
        line = f"{world.now:>6} leader {leader.epoch} {mark} {' '.join(str(item).split())}"[:300]
        if only in line and leader.alive:
            print(line)

    def telling(mark: str, method: Any) -> Any:
        def traced(self: Leader, item: object) -> None:
            trace(self, mark, item)
            method(self, item)

        return traced

    Leader.post = telling("->", Leader.post)  # type: ignore[method-assign]
    Leader.execute = telling("   <-", Leader.execute)  # type: ignore[method-assign]
    print(f"splits {world.splits}, {world.keys} keys, {world.settings}")
    world.run()


if __name__ == "__main__":
    replay(int(sys.argv[1]), sys.argv[2] if len(sys.argv) > 2 else "")
