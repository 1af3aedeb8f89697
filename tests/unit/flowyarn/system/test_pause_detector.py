from __future__ import annotations

from flowyarn.system.pause_detector import PauseDetector


def test_process_reconfirms_it_is_still_needed_if_paused_again_during_confirmation() -> None:
    now_s, gaps = 0.0, [0.0, 100.0, 0.0]
    calls = []

    def ask() -> None:
        """Simulate another pause before the first reply arrives."""
        nonlocal now_s
        calls.append(now_s)
        now_s += gaps[len(calls)]
        process.resume()

    process = PauseDetector(10, ask, lambda: now_s)
    for _ in range(3):
        now_s += 9
        process.check()
    assert calls == []
    now_s = 40.0
    process.check()
    assert calls == [40.0, 140.0]
