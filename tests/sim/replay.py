"""Replay one seed and print its trace: python -m tests.sim.replay [WORLD:]SEED [TEXT]

With TEXT, print only the lines that contain it, such as part of a job ID or attempt ID.
"""

from __future__ import annotations

import sys

from flowyarn_engine.jobmanager.control import control_plane as cp
from tests.sim.bad_hosts import BadHostWorld, RelocationWorld
from tests.sim.local_recovery import LocalRecoveryWorld
from tests.sim.simulation import World
from tests.sim.stages import StagedWorld

WORLDS = {
    world.__name__: world
    for world in (World, BadHostWorld, RelocationWorld, LocalRecoveryWorld, StagedWorld)
}


def show(item: object) -> str:
    """Format an event or command as one line of at most 400 characters."""
    message = getattr(item, "message", None)
    if message is not None and "message" in message.DESCRIPTOR.oneofs_by_name:
        kind = message.WhichOneof("message")
        text = f"{kind}: {getattr(message, kind)}"
    else:
        text = str(item)
    connection = getattr(item, "connection", "")
    return f"{type(item).__name__} {connection} {' '.join(text.split())}"[:400]


def replay(world: World, only: str) -> None:
    """Run the simulation and print the events and commands that contain `only`."""
    before, saw = world.properties.before, world.properties.saw

    def trace(mark: str, item: object) -> None:
        line = f"{world.now:>7} {mark} {show(item)}"
        if only in line and "heartbeat" not in line:
            print(line)

    def trace_event(event: cp.Event) -> None:
        trace("->", event)
        before(event)

    def trace_command(command: cp.Command) -> None:
        trace("   <-", command)
        saw(command)

    world.properties.before = trace_event  # type: ignore[method-assign]
    world.properties.saw = trace_command  # type: ignore[method-assign]
    world.run()


if __name__ == "__main__":
    name, _, seed = sys.argv[1].rpartition(":")
    replay(WORLDS[name or "World"](int(seed)), sys.argv[2] if len(sys.argv) > 2 else "")
