from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterator

import pytest
from deadline import DEADLINE_S

from flowyarn_engine.taskmanager.diagnostics.output import OutputPump, tagged, to_stderr, to_stdout


@pytest.fixture
def pump() -> Iterator[OutputPump]:
    pump = OutputPump()
    yield pump
    pump.close()


def drain(pump: OutputPump, *descriptors: int) -> None:
    drained = threading.Event()
    pump.drain(descriptors, drained.set)
    assert drained.wait(DEADLINE_S)


def test_process_output_is_forwarded_only_in_complete_lines(pump: OutputPump) -> None:
    read, write = os.pipe()
    seen: list[str] = []
    pump.add(read, seen.append)
    os.write(write, b"one\ntw")
    drain(pump, read)
    assert "".join(seen) == "one\n"
    os.write(write, b"o\n")
    drain(pump, read)
    assert "".join(seen) == "one\ntwo\n"
    os.close(write)


def test_incomplete_last_line_is_forwarded_at_eof(pump: OutputPump) -> None:
    read, write = os.pipe()
    seen: list[str] = []
    pump.add(read, seen.append)
    os.write(write, b"cut short")
    os.close(write)
    drain(pump, read)
    drain(pump, read)
    assert seen == ["cut short"]


def test_draining_a_pipe_forwards_all_pending_output_before_signaling_completion(
    pump: OutputPump,
) -> None:
    read, write = os.pipe()
    seen: list[str] = []
    pump.add(read, seen.append)
    text = "x" * 60_000 + "\n"
    os.write(write, text.encode())
    drain(pump, read)
    assert "".join(seen) == text
    os.close(write)


def test_broken_pipe_error_while_forwarding_output_is_ignored(pump: OutputPump) -> None:
    read, write = os.pipe()

    def broken(text: str) -> None:
        raise BrokenPipeError

    pump.add(read, broken)
    os.write(write, b"one\n")
    drain(pump, read)
    os.close(write)


def test_writing_output_does_not_fail_if_stdout_and_stderr_are_none(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sys, "stdout", None)
    monkeypatch.setattr(sys, "stderr", None)
    to_stdout("a\n")
    to_stderr("b\n")


def test_close_flushes_remaining_output() -> None:
    pump = OutputPump()
    read, write = os.pipe()
    seen: list[str] = []
    pump.add(read, seen.append)
    os.write(write, b"last words\n")
    pump.close()
    os.close(write)
    assert seen == ["last words\n"]


def test_each_output_line_is_prefixed_with_the_job_tag() -> None:
    seen: list[str] = []
    sink = tagged("[job 1]", seen.append)
    sink("a\nb\n")
    sink("cut short")
    assert seen == ["[job 1] a\n[job 1] b\n", "[job 1] cut short\n"]


def test_control_characters_cannot_overwrite_the_job_prefix_of_an_output_line() -> None:
    seen: list[str] = []
    tagged("[job 1]", seen.append)("10 %\r20 %\r\n\x1b[A\x1b[2K[job 2] forged\n\n")
    assert "".join(seen).split("\n") == [
        "[job 1] 10 %",
        "[job 1] 20 %",
        r"[job 1] \x1b[A\x1b[2K[job 2] forged",
        "[job 1] ",
        "",
    ]
