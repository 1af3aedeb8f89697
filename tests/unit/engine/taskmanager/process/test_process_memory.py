from __future__ import annotations

import os
import queue
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import await_condition

from flowyarn_engine.taskmanager.process import process_memory
from flowyarn_engine.taskmanager.process.process_memory import (
    SlotsMemory,
    oom_kill_count,
    over_virtual_limit,
    resident_bytes,
    tree_resident_bytes,
)
from flowyarn_engine.taskmanager.process.process_tree import descendants
from flowyarn_engine.taskmanager.task_executor import MEMORY_WATCH_S

HOUR_S = 3600
#: The address space of `FORKING`, which dwarfs that of the test's own processes.
RESERVED_BYTES = 1 << 42
#: A slot whose forked child appears to double its memory. Both run until their input ends.
FORKING = f"""
import mmap, os, sys
reserved = mmap.mmap(-1, {RESERVED_BYTES}, flags=mmap.MAP_PRIVATE, prot=0)
if os.fork():
    print(flush=True)
    os.wait()
sys.stdin.read()
"""


@pytest.fixture
def forked_slot() -> Iterator[dict[str, int]]:
    command = [sys.executable, "-c", FORKING]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline()
        yield {"a": process.pid}


def test_resident_bytes_of_current_process_is_plausible() -> None:
    assert 1 << 20 < resident_bytes([]) < 1 << 36
    assert tree_resident_bytes(os.getpid()) >= resident_bytes([]) * 0.9


def test_exited_process_counts_as_zero_bytes() -> None:
    assert tree_resident_bytes(2**22 + 1) == 0
    assert resident_bytes([2**22 + 1]) < 1 << 36


def test_descendant_processes_include_those_started_by_other_threads() -> None:
    started: queue.Queue[subprocess.Popen[bytes]] = queue.Queue()

    def start() -> None:
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
            started.put(process)
            process.wait()  # keep the thread alive so that the process is listed as its child

    thread = threading.Thread(target=start)
    thread.start()
    process = started.get()
    try:
        assert process.pid in descendants(os.getpid())
    finally:
        process.kill()
        thread.join()


def test_slot_exceeding_memory_share_is_reported() -> None:
    process = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    try:
        slots = {"a": process.pid}
        assert list(SlotsMemory(slots, 1 << 40, 2).over_their_share()) == []
        [(name, reason)] = SlotsMemory(slots, 1, 2).over_their_share()
        assert name == "a"
        assert f"slot process {process.pid} was killed" in reason.message
        assert "slots: 2" in reason.detail
    finally:
        process.kill()
        process.communicate()


def test_slot_is_reported_before_its_container_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    def is_reported(free_mib: int) -> bool:
        sizes = {os.getpid(): 80 << 20, -1: (1728 - 80 - free_mib) << 20}
        monkeypatch.setattr(process_memory, "tree_resident_bytes", lambda pid, *_: sizes[pid])
        return any(SlotsMemory({"a": -1}, 1728 << 20, 1).over_their_share())

    assert is_reported(50) and not is_reported(70)


def test_new_child_process_may_use_twice_the_resident_limit(
    forked_slot: dict[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    resident_mib = {forked_slot["a"]: 100}

    def size(pid: int, _: int) -> int:  # the test runner's own size would blur the limits
        return resident_mib.get(pid, 0) << 20

    def is_reported(limit_mib: int) -> bool:
        return any(SlotsMemory(forked_slot, limit_mib << 20, 1).over_their_share())

    [child] = descendants(forked_slot["a"])
    resident_mib[child] = 250
    monkeypatch.setattr(process_memory, "_size", size)
    await_condition(lambda: is_reported(200))
    monkeypatch.setattr(process_memory, "RESIDENT_AGE_S", HOUR_S)
    assert not is_reported(200)
    assert is_reported(170)


def test_child_that_starts_during_a_check_is_not_charged_to_the_neighbor(
    forked_slot: dict[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    [child] = descendants(forked_slot["a"])
    resident_mib = {forked_slot["a"]: 300, -1: 300}

    def size(pid: int, _: int) -> int:
        mib = resident_mib.get(pid, 0)
        if pid == child:  # it has no memory at the first reading, and its parent's afterward
            resident_mib[child] = 300
        return mib << 20

    monkeypatch.setattr(process_memory, "_size", size)
    monkeypatch.setattr(process_memory, "RESIDENT_AGE_S", 0)
    slots = forked_slot | {"neighbor": -1}
    assert "neighbor" not in dict(SlotsMemory(slots, 900 << 20, 2).over_their_share())
    assert dict(SlotsMemory(slots, 900 << 20, 2).over_their_share()).keys() == {"a"}


def test_child_processes_count_before_the_second_check_of_yarn() -> None:
    assert 0 < process_memory.RESIDENT_AGE_S <= process_memory.VIRTUAL_AGE_S < 3 - MEMORY_WATCH_S


def test_new_child_process_may_use_twice_the_virtual_limit(
    forked_slot: dict[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_reported(reservations: float) -> bool:
        return any(over_virtual_limit(forked_slot, int(reservations * RESERVED_BYTES)))

    await_condition(lambda: is_reported(1.5))
    assert not is_reported(2.5)
    monkeypatch.setattr(process_memory, "VIRTUAL_AGE_S", HOUR_S)
    assert not is_reported(1.5)
    assert is_reported(0.9)


def test_omitted_process_hides_its_descendants(forked_slot: dict[str, int]) -> None:
    tree = {forked_slot["a"], *descendants(forked_slot["a"])}
    assert len(tree) == 2 and tree <= set(descendants(os.getpid()))
    assert tree.isdisjoint(descendants(os.getpid(), without=forked_slot.values()))


@pytest.mark.parametrize(
    ("membership", "counter_file"),
    [
        ("0::/jobs/a", "jobs/a/memory.events"),
        ("0::/", "memory.events"),
        ("5:cpu:/\n4:memory:/jobs/a\n0::/", "memory/jobs/a/memory.oom_control"),
        ("4:memory:/kubepods/pod1", "memory/memory.oom_control"),
    ],
)
def test_oom_kills_are_counted_with_both_cgroup_versions(
    tmp_path: Path, membership: str, counter_file: str
) -> None:
    assert oom_kill_count(tmp_path) == 0
    files = {
        "proc/self/cgroup": membership,
        f"sys/fs/cgroup/{counter_file}": "oom_kill_disable 0\noom 5\noom_kill 3\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
    assert oom_kill_count(tmp_path) == 3
