"""Help formatting that all commands and command groups share."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from typing import Any

import click


class CommandWithExamples(click.Command):
    """A command whose help ends with examples, and whose summary is never truncated.

    Args:
        examples: Shell command lines by their description.
    """

    def __init__(self, *args: Any, examples: Mapping[str, str], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.examples = examples

    def get_short_help_str(self, limit: int = 45) -> str:
        """Return the whole first paragraph of the help. click wraps it in a list of commands."""
        return " ".join(inspect.cleandoc(self.help or "").partition("\n\n")[0].split())

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the epilog and the examples."""
        super().format_epilog(ctx, formatter)
        with formatter.section("Examples"):
            # Examples are not wrapped, so that they can be copied into a shell.
            for line in self.examples_script().splitlines():
                formatter.write(f"{' ' * formatter.current_indent}{line}".rstrip() + "\n")

    def examples_script(self) -> str:
        """Return the examples as shell code, with each description as a comment."""
        return "\n".join(f"# {title}\n{line}\n" for title, line in self.examples.items())


class GroupWithExamples(CommandWithExamples, click.Group):
    """A command group whose help ends with examples."""
