"""Tests for the help output: sections, complete summaries and valid examples."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import click
import pytest
from command_lines import PROGRAMS, check_command_line
from deadline import DEADLINE_S

from flowyarn.cli.help import CommandWithExamples
from flowyarn.cli.main import COMMANDS, SECTIONS, flow


def command_tree(path: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    yield path, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            yield from command_tree(f"{path} {name}", subcommand)


ALL_COMMANDS = dict(entry for item in PROGRAMS.items() for entry in command_tree(*item))


def test_help_lists_commands_by_section(capsys: pytest.CaptureFixture[str]) -> None:
    assert flow(["--help"]) == 0
    output = capsys.readouterr().out
    for title, names in SECTIONS.items():
        section = output.partition(f"\n{title}:\n")[2].partition("\n\n")[0]
        listed = [line.split()[0] for line in section.splitlines() if line[2] != " "]
        assert listed == list(names)


@pytest.mark.parametrize("width", [30, 50, 80, 200])
@pytest.mark.parametrize("path", ["flow", "flow cluster"])
def test_command_summaries_are_not_truncated(path: str, width: int) -> None:
    group = ALL_COMMANDS[path]
    output = "".join(group.get_help(click.Context(group, terminal_width=width)).split())
    for subpath, command in ALL_COMMANDS.items():
        if subpath.rpartition(" ")[0] == path:
            assert command.help is not None
            assert "".join(command.help.partition("\n\n")[0].split()) in output


@pytest.mark.parametrize("path", ALL_COMMANDS)
def test_help_ends_with_valid_examples(path: str) -> None:
    command = ALL_COMMANDS[path]
    assert isinstance(command, CommandWithExamples)
    lines = list(command.examples.values())
    assert 1 <= len(lines) <= 3
    assert command.get_help(click.Context(command)).endswith(lines[-1].splitlines()[-1])
    for line in lines:
        assert path in line
        check_command_line(line)


def test_subcommand_does_not_import_other_subcommands() -> None:
    program = (
        "import sys; from flowyarn.cli.main import flow; flow(['web', '-h']); print(*sys.modules)"
    )
    output = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=DEADLINE_S)
    modules = {f"flowyarn.cli.{location.partition(':')[0]}" for location in COMMANDS.values()}
    assert modules & set(output.split()) == {"flowyarn.cli.web"}


@pytest.mark.parametrize(
    "line",
    [
        "flow",
        "flow --version",
        "flow COMMAND --help",
        "flow run -s",
        "flow run -p N -Dkey=value -yDkey=value job.py --input orders.csv",
        "flow apply missing/ --dry-run  # don't use --nope",
        "flow info job.py --nope",
        "flow debug orders --test test.py job.py --nope",
        "flow rehearse --against orders job.py --nope",
        "flow stop -p JOB_ID",
        "flow sql -e \"SELECT '#', COUNT(*)\nFROM t; -- all\" > out.txt 2>&1",
        "flow list | grep --count RUNNING",
        "pip install --nope flow",
    ],
)
def test_check_command_line_accepts_known_commands_and_flags(line: str) -> None:
    check_command_line(line)


@pytest.mark.parametrize(
    "line",
    [
        "flow nope",
        "flow --nope",
        "flow cluster nope",
        "flow sql-gateway nope",
        "flow cluster start --nope",
        "flow run -nope job.py",
        "flow run -d \\\n  --nope job.py",
        "flow run -pyreq requirements.txt#cache --nope job.py",
        "flow cancel JOB_ID --nope",
        'flow info "$JOB_ID" --nope',
        "flow debug orders --nope job.py",
        "flow rehearse job.py --against orders --nope",
        "echo stop | yarn-session --nope",
        "cd jobs\nA=1 .venv/bin/kubernetes-session --nope",
        "TOKEN=\"$(flow web --nope | sed 's/.*#token=//')\"",
    ],
)
def test_check_command_line_rejects_unknown_commands_and_flags(line: str) -> None:
    with pytest.raises(AssertionError, match=r"unknown .*nope.* in: "):
        check_command_line(line)
