from __future__ import annotations

from flowyarn_engine.taskmanager.task.timers import Timer, TimerQueue


def test_due_timers_are_returned_in_time_order() -> None:
    timers = TimerQueue()
    assert timers.next_ms() is None
    timers.register("task", "b", 20)
    timers.register("task", "a", 10)
    timers.register("other", "a", 30)
    assert timers.next_ms() == 10
    assert timers.due(9) == []
    assert timers.due(20) == [Timer(10, "task", "a"), Timer(20, "task", "b")]
    assert timers.next_ms() == 30


def test_duplicate_timer_fires_once() -> None:
    timers = TimerQueue()
    timers.register("task", "a", 10)
    timers.register("task", "a", 10)
    assert timers.due(10) == [Timer(10, "task", "a")]
    timers.register("task", "a", 10)
    assert len(timers.due(10)) == 1


def test_timers_of_finished_task_are_removed() -> None:
    timers = TimerQueue()
    timers.register("task", "a", 10)
    timers.register("other", "a", 5)
    timers.discard("task")
    assert timers.due(100) == [Timer(5, "other", "a")]
