from __future__ import annotations

from flowyarn_engine.taskmanager.task.timers import Timer, TimerQueue


def test_timers_come_in_order_of_time_when_they_are_due() -> None:
    timers = TimerQueue()
    assert timers.next_ms() is None
    timers.register("task", "b", 20)
    timers.register("task", "a", 10)
    timers.register("other", "a", 30)
    assert timers.next_ms() == 10
    assert timers.due(9) == []
    assert timers.due(20) == [Timer(10, "task", "a"), Timer(20, "task", "b")]
    assert timers.next_ms() == 30


def test_the_same_instant_twice_is_one_call() -> None:
    timers = TimerQueue()
    timers.register("task", "a", 10)
    timers.register("task", "a", 10)
    assert timers.due(10) == [Timer(10, "task", "a")]
    timers.register("task", "a", 10)
    assert len(timers.due(10)) == 1


def test_timers_of_a_task_that_ended_are_forgotten() -> None:
    timers = TimerQueue()
    timers.register("task", "a", 10)
    timers.register("other", "a", 5)
    timers.forget("task")
    assert timers.due(100) == [Timer(5, "other", "a")]
