"""Support for transcript tests of the engine's state machines.

A transcript is a file `testdata/<core>/*.txt` next to its test. Each block contains commands, a
`----` line, and the complete output of the state machine. To record the current output, run:

    pytest tests/unit/engine --rewrite

Review the diff and commit only intended changes.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

#: Executes one line of a transcript and returns the state machine's output.
Driver = Callable[[str], str]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="rewrite the transcripts")


@pytest.fixture
def check_transcript(request: pytest.FixtureRequest) -> Callable[[Path, Driver], None]:
    rewrite = request.config.getoption("--rewrite", default=False)

    def check(path: Path, driver: Driver) -> None:
        expected = path.read_text()
        actual = run_transcript(expected, driver)
        if rewrite:
            path.write_text(actual)
        else:
            assert actual == expected

    return check


def run_transcript(text: str, driver: Driver) -> str:
    """Return the transcript with the driver's current output, preserving comments."""
    blocks = []
    for block in text.strip("\n").split("\n\n"):
        lines = block.split("----")[0].rstrip("\n").split("\n")
        commands = [line for line in lines if line and not line.startswith("#")]
        if not commands:
            blocks.append(block)
            continue
        answer = "\n".join(filter(None, (driver(command) for command in commands)))
        blocks.append("\n".join([*lines, "----", answer or "ok"]))
    return "\n\n".join(blocks) + "\n"
