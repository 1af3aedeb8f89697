from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Iterator
from itertools import chain
from pathlib import Path

import pytest

from flowyarn_engine.state import timers
from flowyarn_engine.state.pickling import loads_all
from flowyarn_engine.state.rocks import timers as rocks_timers
from flowyarn_engine.state.rocks.store import RocksStore
from flowyarn_engine.state.rocks.timers import RocksTimerQueue, timers_in
from flowyarn_engine.state.timers import TimerQueue


@pytest.fixture(params=["hashmap", "hashmap, short buckets", "rocksdb", "rocksdb, short buckets"])
def new_queue(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Iterator[Callable[[], TimerQueue]]:
    """Yield a timer queue factory. RocksDB queues keep very few timers in memory."""
    monkeypatch.setattr(timers, "_DELETED_MAX", 1)
    monkeypatch.setattr(timers, "_LISTED_MAX", 5)
    if request.param.endswith("short buckets"):
        monkeypatch.setattr(timers, "_BUCKET_BITS", 1)
        monkeypatch.setattr(timers, "_BUCKETS_MAX", 4)
    if request.param.startswith("hashmap"):
        yield TimerQueue
        return
    monkeypatch.setattr(rocks_timers, "IN_MEMORY_TIMERS_MAX", 3)
    monkeypatch.setattr(rocks_timers, "FETCHED_MAX", 2)
    store = RocksStore({}, str(tmp_path))
    numbers = itertools.count()
    yield lambda: RocksTimerQueue(store, next(numbers), 2)
    store.close()


@pytest.mark.parametrize("seed", range(20))
def test_original_and_restored_queues_fire_each_timer_once_in_timestamp_order(
    new_queue, seed: int
) -> None:
    rng = random.Random(seed)
    steps = [
        (rng.random() < 0.7, rng.randrange(-1, 20), rng.choice("abc"))
        for _ in range(rng.randrange(60))
    ]
    queue = new_queue()
    alive = set()
    for add, time, key in steps:
        if add:
            queue.add(time, key)
            alive.add((time, key))
        else:
            queue.delete(time, key)
            alive.discard((time, key))
    restored = new_queue()
    parts = list(queue.snapshot())
    if isinstance(queue, RocksTimerQueue):
        parts += timers_in(queue._store.rows(queue.number.to_bytes(2, "big")))
    for _, data in parts:
        for timer in chain.from_iterable(loads_all(data)):
            restored.add(*timer)
    for timer_queue in (queue, restored):
        fired = [(time, key) for time, key, _ in timer_queue.due(15)]
        assert [t for t, _ in fired] == sorted(t for t, _ in alive if t <= 15)
        assert len(fired) == len(set(fired))
        assert set(fired) == {timer for timer in alive if timer[0] <= 15}
        remaining = [(time, key) for time, key, _ in timer_queue.due(30)]
        assert (
            set(remaining) == {timer for timer in alive if timer[0] > 15}
            and timer_queue.next_ms() is None
        )


def test_timers_added_or_deleted_while_others_are_firing_take_effect_immediately() -> None:
    queue = TimerQueue()
    for key in "abcd":
        queue.add(10, key)
    fired = []
    for time, key, namespace in queue.due(10):
        fired.append((time, key, namespace))
        if key == "a":
            queue.add(5, "earlier", "window")
            queue.add(11, "not due")
            queue.delete(10, "c")
        if key == "d" and len(fired) < 6:
            queue.add(10, "d")
    expected = [(10, "a", None), (5, "earlier", "window"), (10, "b", None)]
    assert fired == [*expected, (10, "d", None), (10, "d", None), (10, "d", None)]
    assert queue.next_ms() == 11 and list(queue.due(11)) == [(11, "not due", None)]
    assert queue.next_ms() is None


@pytest.mark.parametrize("seed", range(30))
@pytest.mark.parametrize("bucket_bits", [2, 10])
def test_timers_with_equal_timestamps_fire_in_registration_order(
    monkeypatch: pytest.MonkeyPatch, seed: int, bucket_bits: int
) -> None:
    monkeypatch.setattr(timers, "_BUCKET_BITS", bucket_bits)
    monkeypatch.setattr(timers, "_BUCKETS_MAX", 3)
    monkeypatch.setattr(timers, "_LISTED_MAX", 9)
    rng = random.Random(seed)
    queue = TimerQueue()
    model: dict[tuple[int, str, None], None] = {}
    for now in range(0, 60, 3):
        for _ in range(rng.randrange(20)):
            timer = (now + rng.randrange(-2, 12), rng.choice("abc"), None)
            if rng.random() < 0.7:
                queue.add(*timer)
                model.setdefault(timer)
            else:
                queue.delete(*timer)
                model.pop(timer, None)
        due = sorted((timer for timer in model if timer[0] <= now), key=lambda timer: timer[0])
        next_ms = queue.next_ms()
        assert not model or (next_ms is not None and next_ms <= min(model)[0])
        # the caller may stop early
        fired_first = list(itertools.islice(queue.due(now), rng.randrange(8)))
        assert fired_first + list(queue.due(now)) == due
        for timer in due:
            del model[timer]


def test_repeatedly_registered_timers_do_not_accumulate() -> None:
    queue = TimerQueue()
    for start in (0, 500):  # first in a later bucket, then in the nearest bucket
        for _ in range(50_000):
            queue.add(start + 100, "a")
            queue.delete(start + 100, "a")
            queue.add(start + 200, "a")
        assert sum(count for count, _ in queue.snapshot()) < 20_000
        assert len(queue._added) < 100
        assert list(queue.due(start + 400)) == [(start + 200, "a", None)]


@pytest.mark.parametrize(("key_bytes", "count_max"), [(8, 3_000), (8_000, 600)])
def test_rocksdb_limits_timers_in_memory_by_key_size(
    tmp_path: Path, key_bytes: int, count_max: int
) -> None:
    store = RocksStore({}, str(tmp_path))
    queue = RocksTimerQueue(store, 0, 8)
    counts = []
    for time in range(3_000):
        queue.add(time, time.to_bytes(key_bytes))
        counts.append(queue.count())
    for time in range(3_000):
        # Like a SQL operator, take only some of the due timers per call.
        assert next(queue.due(3_000)) == (time, time.to_bytes(key_bytes), None)
        counts.append(queue.count())
    store.close()
    assert count_max * 0.8 < max(counts) <= count_max


def test_timestamps_beyond_int64_fire_in_order() -> None:
    queue = TimerQueue()
    for time in range(2**63 + 200, 2**63, -1):
        queue.add(time, "a")
    assert [time for time, _, _ in queue.due(2**64)] == list(range(2**63 + 1, 2**63 + 201))


def test_queue_scales_to_many_timers_with_same_timestamp() -> None:
    queue = TimerQueue()
    for key in range(100_000):
        queue.add(1, key)
    assert [key for _, key, _ in queue.due(1)] == list(range(100_000))


@pytest.mark.parametrize("seed", range(10))
def test_firing_timers_can_register_new_timers(new_queue, seed: int) -> None:
    rng = random.Random(seed)
    queue = new_queue()
    alive = set()

    def register(time: int) -> None:
        key = rng.choice("abcdef")
        queue.add(time, key, "window")
        alive.add((time, key))

    for _ in range(20):
        register(rng.randrange(100))
    last = 0
    for time, key, namespace in queue.due(80):
        assert (time, namespace) >= (last, "window") and time == min(alive)[0]
        alive.remove((time, key))
        last = time
        for _ in range(rng.randrange(3)):
            if last < 70:
                register(last + rng.randrange(40))
    assert min(alive, default=(81, ""))[0] > 80
