"""Runs the code blocks of a documentation page, in page order, in an empty directory.

CONTRIBUTING.md describes the conventions for code blocks. To run one page that needs no server:

    .venv/bin/python tests/support/doc_pages.py docs/datastream/windows.md
"""

from __future__ import annotations

import ast
import json
import os
import re
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from deadline import DEADLINE_S

ROOT: Final = Path(__file__).parents[2]
DOCS: Final = ROOT / "docs"

_BLOCK: Final = re.compile(
    r"^(?: *<!-- test: (?P<directives>[^\n]*?) -->\n+)?"
    r'(?P<indent> *)```(?P<language>\w*)(?: title="(?P<title>[^"]*)")?\n'
    r"(?P<text>.*?)^(?P=indent)```$",
    re.MULTILINE | re.DOTALL,
)
_DIRECTIVE: Final = re.compile(r"retry|fails|needs [\w-]+|skip \(.+\)")
_FILE_NAME: Final = re.compile(r"[\w./-]+\.\w+")


@dataclass
class Block:
    """A fenced code block.

    Attributes:
        line: The line number of the block's first line of code.
        directives: The parts of the `<!-- test: ... -->` comment that precedes the block.
        output: The text of the following block if its title is "Output", or else None.
    """

    language: str
    title: str
    text: str
    line: int
    directives: list[str]
    output: str | None = None

    @property
    def is_file(self) -> bool:
        return _FILE_NAME.fullmatch(self.title) is not None

    @property
    def is_skipped(self) -> bool:
        return any(directive.startswith("skip") for directive in self.directives)

    @property
    def needs(self) -> set[str]:
        return {part.removeprefix("needs ") for part in self.directives if part.startswith("needs")}


def blocks_of(page: Path) -> list[Block]:
    """Return the code blocks of a page, with each "Output" block attached to its predecessor."""
    source = page.read_text()
    blocks: list[Block] = []
    for match in _BLOCK.finditer(source):
        text, line = textwrap.dedent(match["text"]), source.count("\n", 0, match.start("text")) + 1
        directives = match["directives"].split("; ") if match["directives"] else []
        for directive in directives:
            assert _DIRECTIVE.fullmatch(directive), f"{page}:{line}: unknown {directive!r}"
        if match["title"] == "Output":
            blocks[-1].output = text
        else:
            blocks.append(Block(match["language"], match["title"] or "", text, line, directives))
    return blocks


def file_of(page: str, title: str) -> str:
    """Return the text of the first block with a title. `page` is relative to docs/."""
    return next(block.text for block in blocks_of(DOCS / page) if block.title == title)


def runs_shell_commands(page: Path) -> bool:
    """Return whether a page's `bash` blocks are executed. Other pages have placeholders in them."""
    return page == ROOT / "README.md" or page.parent.name in ("getting-started", "tutorials")


def run_page(
    page: Path,
    directory: Path,
    *,
    replacements: Mapping[str, str] | None = None,
    available: Collection[str] = (),
    environ: Mapping[str, str] | None = None,
) -> None:
    """Run a page in a child process, and fail if a block fails or prints unexpected output.

    Args:
        page: The Markdown file.
        directory: The working directory.
        replacements: Strings to replace in every block, such as the addresses of servers.
        available: The names that satisfy `<!-- test: needs NAME -->`.
        environ: The environment variables of the child process. Defaults to those of this process.
    """
    settings = json.dumps({"replacements": dict(replacements or {}), "available": [*available]})
    with tempfile.TemporaryFile("w+") as log:
        code = subprocess.call(
            [sys.executable, __file__, str(page), settings],
            cwd=directory,
            env=environ,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
        log.seek(0)
        assert code == 0, log.read()


def matches(expected: str, actual: str) -> bool:
    """Compare output, ignoring the order of lines and the amount of white space.

    In an expected line, `...` matches any text. A line of only `...` allows additional lines.
    """
    remaining = [" ".join(line.split()) for line in actual.splitlines() if line.strip()]
    lines = [" ".join(line.split()) for line in expected.splitlines() if line.strip()]
    for line in sorted((line for line in lines if line != "..."), key=lambda line: "..." in line):
        pattern = re.compile(".*".join(map(re.escape, line.split("..."))))
        match = next(filter(pattern.fullmatch, remaining), None)
        if match is None:
            return False
        remaining.remove(match)
    return not remaining or "..." in lines


@contextmanager
def _stdout_to(file: Any) -> Iterator[None]:
    sys.stdout.flush()
    original = os.dup(1)
    os.dup2(file.fileno(), 1)
    try:
        yield
    finally:
        sys.stdout.flush()
        os.dup2(original, 1)
        os.close(original)


class _PageRun:
    """The Python namespace, the SQL session and the shell state that a page's blocks share."""

    def __init__(self, page: Path, scratch: Path) -> None:
        self._page = page
        self._names: dict[str, Any] = {"__name__": "__main__"}
        self._shell_state = scratch / "shell-state"
        self._shell_state.touch()

    def run(self, block: Block) -> None:
        if block.is_file:
            Path(block.title).parent.mkdir(parents=True, exist_ok=True)
            Path(block.title).write_text(block.text)
            assert block.output is None, "a file has no output"
            return
        deadline = time.monotonic() + (DEADLINE_S if "retry" in block.directives else 0)
        while (problem := self._attempt(block)) is not None:
            if time.monotonic() >= deadline:
                sys.exit(f"{self._page}:{block.line}: {problem}")
            time.sleep(0.2)

    def _attempt(self, block: Block) -> str | None:
        """Execute a block, and return a description of the problem if there is one."""
        with tempfile.TemporaryFile("a+") as file:
            with _stdout_to(file):
                error = self._execute(block)
            file.seek(0)
            output = file.read()
        if bool(error) != ("fails" in block.directives):
            return f"{error or 'the block did not fail'}\n{output}"
        if error and block.language != "bash":
            output += error
        if block.output is not None and not matches(block.output, output):
            return f"unexpected output:\n{output}"
        return None

    def _execute(self, block: Block) -> str | None:
        """Execute a block, and return its error as the user would see it, or None."""
        from flowyarn.system.error_text import describe

        try:
            if block.language == "python":
                self._python(block)
            elif block.language == "sql":
                self._sql_shell.run(block.text)
                self._sql_shell.wait()
            elif block.language == "bash" and runs_shell_commands(self._page):
                return self._bash(block.text)
            else:
                assert block.output is None or block.language == "bash", "the block is not code"
                block.output = None
        except Exception as error:
            return describe(error, verbose="fails" not in block.directives)
        return None

    def _python(self, block: Block) -> None:
        tree = ast.increment_lineno(ast.parse(block.text), block.line - 1)
        exec(compile(tree, str(self._page), "exec", dont_inherit=True), self._names)

    def _bash(self, commands: str) -> str | None:
        state = self._shell_state
        script = f'set -eao pipefail\n. "{state}"\n{commands}\n'
        script += f'{{ export -p; printf "cd %q\\n" "$PWD"; }} > "{state}"'
        code = subprocess.call(["bash", "-c", script], stderr=subprocess.STDOUT)
        return f"exit code {code}" if code else None

    @cached_property
    def _sql_shell(self) -> Any:
        from flowyarn.tools.sql.shell import Shell

        return Shell(is_embedded=True, as_json=False, verbose=False, cluster=_no_cluster)


def _no_cluster() -> Any:
    raise AssertionError("the SQL blocks of a page run embedded")


def _main(page: Path, replacements: Mapping[str, str], available: Collection[str]) -> None:
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    sys.path.insert(0, os.getcwd())
    with tempfile.TemporaryDirectory() as scratch:
        run = _PageRun(page, Path(scratch))
        for block in blocks_of(page):
            if block.is_skipped or not block.needs <= set(available):
                continue
            for old, new in replacements.items():
                block.text = block.text.replace(old, new)
                block.output = block.output and block.output.replace(old, new)
            run.run(block)


if __name__ == "__main__":
    if len(sys.argv) > 2:
        _main(Path(sys.argv[1]), **json.loads(sys.argv[2]))
    else:
        with tempfile.TemporaryDirectory() as empty:
            run_page(Path(sys.argv[1]).resolve(), Path(empty))
        print("ok")
