"""Transcript tests of checkpoint barrier alignment; see conftest.py."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from flowyarn_engine.checkpoint import aligner as core

TRANSCRIPTS = sorted((Path(__file__).parent / "testdata" / "aligner").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_barrier_aligner_produces_the_expected_output_for_each_scenario_file(
    path: Path, check_transcript: Callable[..., None]
) -> None:
    check_transcript(path, AlignerDriver().run)


class AlignerDriver:
    """A driver for `Aligner`. The first command sets the checkpointing mode and channel count."""

    def run(self, line: str) -> str:
        word, *numbers = line.split()
        if word in ("exactly-once", "at-least-once"):
            self.core = core.Aligner(int(numbers[0]), word == "exactly-once")
            return ""
        commands = self.core.handle(self.event(word, *map(int, numbers)))
        return "\n".join(map(self.show, commands))

    def event(self, word: str, number: int, checkpoint_id: int = 0) -> core.Event:
        match word:
            case "barrier":
                return core.BarrierArrived(number, checkpoint_id)
            case "ended":
                return core.ChannelEnded(number)
        assert word == "aborted"
        return core.Aborted(number)

    def show(self, command: core.Command) -> str:
        match command:
            case core.Block():
                return f"block {command.channel}"
            case core.Unblock():
                return f"unblock {' '.join(map(str, command.channels))}"
            case core.TakeSnapshot():
                return f"cut {command.checkpoint_id}"
        return f"decline {command.checkpoint_id}: {command.reason}"
