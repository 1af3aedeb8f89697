from __future__ import annotations

import asyncio

from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey
from flowyarn_engine.rpc.timers import Timers


def test_timer_fires_once_unless_stopped_or_restarted() -> None:
    async def check() -> None:
        fired: asyncio.Queue[TimerKey] = asyncio.Queue()
        timers = Timers(fired.put_nowait)
        timers.execute(StartTimer(("anew", ""), 0))
        timers.execute(StartTimer(("stopped", ""), 0))
        timers.execute(StopTimer(("stopped", "")))
        timers.execute(StopTimer(("unknown", "")))
        timers.execute(StartTimer(("anew", ""), 1))
        timers.execute(StartTimer(("last", ""), 2))
        assert [await fired.get(), await fired.get()] == [("anew", ""), ("last", "")]
        timers.execute(StartTimer(("closed", ""), 0))
        timers.close()
        await asyncio.sleep(0.001)
        assert fired.empty()

    asyncio.run(check())
