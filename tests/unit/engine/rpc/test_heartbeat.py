from __future__ import annotations

from flowyarn_engine.rpc.heartbeat import (
    HeartbeatMonitor,
    HeartbeatReceived,
    HeartbeatTimedOut,
    Joined,
    Left,
    Request,
    Tick,
)


def test_monitor_requests_heartbeats_until_timeout() -> None:
    monitor: HeartbeatMonitor[str] = HeartbeatMonitor(timeout_ms=50)
    monitor.handle(Joined("a", at_ms=0))
    assert monitor.handle(Tick(10)) == [Request("a", 1)]
    monitor.handle(HeartbeatReceived("a", at_ms=20))
    assert monitor.handle(Tick(40)) == [Request("a", 2)]
    assert monitor.handle(Tick(70)) == [Request("a", 3)]
    assert monitor.handle(Tick(71)) == [HeartbeatTimedOut("a", 51)]
    assert monitor.handle(Tick(90)) == []


def test_heartbeat_timeout_restarts_after_the_monitor_itself_was_suspended() -> None:
    monitor: HeartbeatMonitor[str] = HeartbeatMonitor(timeout_ms=50)
    monitor.handle(Joined("a", at_ms=0))
    assert monitor.handle(Tick(10)) == [Request("a", 1)]
    assert monitor.handle(Tick(1_000)) == [Request("a", 2)], "the monitor was suspended and resumed"
    assert monitor.handle(Tick(1_040)) == [Request("a", 3)]
    assert monitor.handle(Tick(1_051)) == [HeartbeatTimedOut("a", 51)]


def test_unregistered_peer_does_not_cause_a_heartbeat_timeout() -> None:
    monitor: HeartbeatMonitor[str] = HeartbeatMonitor(timeout_ms=50)
    monitor.handle(Joined("a", at_ms=0))
    monitor.handle(Left("a"))
    monitor.handle(HeartbeatReceived("a", at_ms=10))
    assert monitor.handle(Tick(100)) == []
    assert monitor.last_heard_ms("a") is None
