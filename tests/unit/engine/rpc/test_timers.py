from __future__ import annotations

import asyncio

from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey
from flowyarn_engine.rpc.timers import Timers


def test_timer_fires_once_unless_stopped_or_restarted() -> None:
    async def check() -> None:
        fired: asyncio.Queue[TimerKey] = asyncio.Queue()
        timers = Timers(fired.put_nowait)
        timers.carry_out(StartTimer(("anew", ""), 0))
        timers.carry_out(StartTimer(("stopped", ""), 0))
        timers.carry_out(StopTimer(("stopped", "")))
        timers.carry_out(StopTimer(("unknown", "")))
        timers.carry_out(StartTimer(("anew", ""), 1))
        timers.carry_out(StartTimer(("last", ""), 2))
        assert [await fired.get(), await fired.get()] == [("anew", ""), ("last", "")]
        timers.carry_out(StartTimer(("closed", ""), 0))
        timers.close()
        await asyncio.sleep(0.001)
        assert fired.empty()

    asyncio.run(check())
