"""Generation of docs/reference/cli.md from the click commands."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from flowyarn.cli import kubernetes_session, main, options, yarn_options, yarn_session
from flowyarn.cli.help import CommandWithExamples
from reference.markdown import DOCS, GENERATED, described, table

_INTRODUCTION: Final = """\
# Command-line interface

flowyarn installs three commands. `flow` runs and manages jobs, and `yarn-session` and
`kubernetes-session` start session clusters. Every command prints its options and examples with `-h`
or `--help`.

Commands that take a `JOBID` accept the full job ID or its first eight digits. `flow list` shows the
job IDs.
"""

_CONCLUSION: Final = f"""\
## Exit codes

| Code | Meaning |
| --- | --- |
| 0 | The command succeeded. |
| 1 | The command failed, or the job that the command waited for failed. |
| {main.EXIT_USAGE} | The command line is invalid, for example because an option is unknown. |
| {main.EXIT_INTERRUPTED} | The command was interrupted with Ctrl-C. |

If your program calls `sys.exit()` with a code, `flow run` exits with that code. Error messages are
written to standard error. The `--verbose` option adds the traceback of an error.

## Shell completion

`flow` can complete commands, options and job IDs when you press Tab. To enable completion, add the
line for your shell to the shell's startup file.

| Shell | Startup file | Line |
| --- | --- | --- |
| Bash | `~/.bashrc` | `eval "$(_FLOW_COMPLETE=bash_source flow)"` |
| Zsh | `~/.zshrc` | `eval "$(_FLOW_COMPLETE=zsh_source flow)"` |
"""

#: The title, introduction and decorator of each set of shared options. An option belongs to the
#: first set whose decorator adds it.
_SHARED: Final[tuple[tuple[str, str, Callable[[Any], Any]], ...]] = (
    (
        "Configuration options",
        "The configuration options set [configuration](configuration.md) values for one command, "
        "and control its error output. A value from `-D` overrides `flow-conf.yaml`.",
        options.configuration_options,
    ),
    (
        "Target options",
        "The target options select the cluster that a command connects to or deploys.",
        options.target_options,
    ),
    (
        "YARN application option",
        "The YARN application option selects a cluster that is already running on YARN.",
        yarn_options.application_options,
    ),
    (
        "YARN cluster options",
        "The YARN cluster options configure the cluster that a command starts on YARN. Most are "
        "options of `yarn-session` with the prefix `y`.",
        yarn_options.run_options,
    ),
    (
        "Program options",
        "The program options specify the program to run, its dependencies and its parallelism.",
        options.program_options,
    ),
)

#: Code in help output: a quoted span, which is left alone, or a flag, a path that starts with an
#: environment variable, a URL, a file name or a configuration key.
_CODE: Final = re.compile(
    r"`[^`]*`|\"[^\"]*\"|(?<![\w/-])(?P<code>--?[A-Za-z][\w-]*|\$[\w/]+|\w+://[\w/.]*\w"
    r"|\w+\(\)|\.[a-z]+\b|[A-Za-z][\w/-]+(?:\.[a-z][\w-]+)+)"
)

#: The flags and the description of an option.
_Row = tuple[str, str]


class _SharedOptions(NamedTuple):
    title: str
    introduction: str
    rows: list[_Row]


def pages() -> dict[Path, str]:
    """Return the command-line reference."""
    shared = list(_shared_options())
    sections = {
        title: {f"flow {name}": main.load_command(name) for name in names}
        for title, names in main.SECTIONS.items()
    }
    sections["Clusters"] |= {
        "yarn-session": yarn_session.cli,
        "kubernetes-session": kubernetes_session.cli,
    }
    overview = [
        (title, _link(f"`{path}`"), _markdown(command.get_short_help_str()))
        for title, commands in sections.items()
        for path, command in commands.items()
    ]
    parts = [
        GENERATED,
        _INTRODUCTION,
        _paragraph(_markdown(described("flow", main.cli.epilog))),
        table(("Group", "Command", "Description"), overview),
        "`flow --version` prints the installed version of flowyarn.\n",
    ]
    for title, commands in sections.items():
        parts.append(f"## {title}\n")
        for path, command in commands.items():
            parts += _command(path, command, shared)
    parts.append("## Shared options\n")
    for title, introduction, rows in shared:
        parts += [f"### {title}\n", _paragraph(introduction), _options_table(rows)]
    return {DOCS / "reference" / "cli.md": "\n".join([*parts, _CONCLUSION])}


def _shared_options() -> Iterator[_SharedOptions]:
    earlier_rows: list[_Row] = []
    for title, introduction, decorate in _SHARED:
        command = click.command(title)(decorate(lambda: None))
        rows = [row for row in _rows(title, command) if row not in earlier_rows]
        earlier_rows += rows
        yield _SharedOptions(title, introduction, rows)


def _command(path: str, command: click.Command, shared: list[_SharedOptions]) -> Iterator[str]:
    """Yield the Markdown blocks for a command and its subcommands."""
    assert isinstance(command, CommandWithExamples), f"{path} has no examples"
    yield f"### {path}\n"
    summary, *details = inspect.cleandoc(described(path, command.help)).split("\n\n")
    yield _paragraph(f"`{path}` {_markdown(summary[0].lower() + summary[1:])}")
    usage = " ".join([path, *command.collect_usage_pieces(click.Context(command))])
    yield f"```text\n{usage}\n```\n"
    yield from (_paragraph(_markdown(text)) for text in (*details, command.epilog) if text)

    rows = _rows(path, command)
    option_sets = [option_set for option_set in shared if set(option_set.rows) <= set(rows)]
    if own_rows := [row for row in rows if not any(row in part.rows for part in option_sets)]:
        yield _options_table(own_rows)
    if option_sets:
        links = ", ".join(_link(option_set.title) for option_set in option_sets)
        yield f"Shared options of `{path}`: {links}.\n"
    yield f"```bash\n{command.examples_script()}```\n"
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            yield from _command(f"{path} {name}", subcommand, shared)


def _rows(path: str, command: click.Command) -> list[_Row]:
    return [
        (_flags(option), _description(path, option))
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden
    ]


def _flags(option: click.Option) -> str:
    metavar = option.metavar or "N"
    is_optional = option.flag_value == ""  # see `options.optional_directory`
    value = "" if option.is_flag else f" [{metavar}]" if is_optional else f" {metavar}"
    *aliases, last = option.opts
    return ", ".join(f"`{flag}`" for flag in (*aliases, last + value))


def _description(path: str, option: click.Option) -> str:
    text = _markdown(described(f"{path} {option.opts[0]}", option.help))
    if option.show_default:
        text += f" Defaults to {option.default}."
    return f"{text} Required." if option.required else text


def _options_table(rows: list[_Row]) -> str:
    return table(("Option", "Description"), rows)


def _markdown(text: str) -> str:
    """Convert terminal help to Markdown by formatting flags, paths and quoted values as code."""

    def as_code(match: re.Match[str]) -> str:
        return f"`{match['code'] or match[0][1:-1]}`"

    return _CODE.sub(as_code, " ".join(text.split()))


def _link(heading: str) -> str:
    return f"[{heading}](#{heading.strip('`').lower().replace(' ', '-')})"


def _paragraph(text: str) -> str:
    return textwrap.fill(text, 100, break_on_hyphens=False, break_long_words=False) + "\n"
