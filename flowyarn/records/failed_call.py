"""A call of a user's function that failed in a job: what is known of it, to read, mask and keep.

`flow debug` gets the text of such a call from a cluster, or reads it from a file or a test. It is a
Python literal (`flowyarn.records.literals`): to read it runs nothing.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import Path
from pprint import pformat
from typing import Annotated, Any, Final

import msgspec

from flowyarn.errors import InputError, OutputError, UsageError
from flowyarn.records.literals import check_literals, read_literals, shown
from flowyarn.records.mask import Mask

#: Fields with records and state, which may be confidential.
_DATA: Final = (
    "arguments",
    "record",
    "keywords",
    "attributes",
    "key",
    "window",
    "state",
    "broadcast",
    "timers",
)

#: The width of printed literals.
_WIDTH: Final = 96


class _Schema(msgspec.Struct, forbid_unknown_fields=True):
    """The fields of a failed call. Values of type `Any` are literals."""

    job: str
    operator: str
    operator_id: str
    error: str
    function: tuple[str, int]
    names: list[str]
    arguments: list[Any]
    at_ms: Annotated[int, msgspec.Meta(ge=0, le=221_845_392_000_000)] = 0
    job_id: str = ""
    subtask: Annotated[int, msgspec.Meta(ge=0, le=1 << 15)] = 0
    line: tuple[str, int] | None = None
    keywords: dict[str, Any] = {}
    changed: list[str] = []
    attributes: dict[str, Any] = {}
    time: int = 0
    watermark: int = 0
    broadcast: dict[str, Any] = {}
    record: Any = None
    key: Any = None
    window: Any = None
    state_is_before: bool = False
    state: list[tuple[str, Any, bool, Any]] = []
    timers: dict[str, list[tuple[int, Any]]] = {}


class FailedCall:
    """See the module's text.

    Args:
        text: the literal, or what it stands for.

    Raises:
        InputError: it is none, or not of a failed call.
    """

    def __init__(self, text: str | dict[str, Any]) -> None:
        try:
            said = read_literals(text) if isinstance(text, str) else text
            msgspec.convert(said, _Schema)
            check_literals(said)
        except (ValueError, msgspec.ValidationError, RecursionError) as error:
            raise InputError("this is no failed call", detail=str(error)) from error
        self.said: dict[str, Any] = said

    @classmethod
    def of_file(cls, path: Path) -> FailedCall:
        """The call whose literal is in a file.

        Raises:
            InputError: it cannot be read, or is no failed call.
        """
        try:
            return cls(path.read_text())
        except (OSError, UnicodeDecodeError) as error:
            raise InputError(f"{path} cannot be read", detail=str(error)) from error

    def summary(self) -> str:
        """The call in a line."""
        said = self.said
        when = datetime.fromtimestamp(said.get("at_ms", 0) / 1000).strftime("%d.%m.%Y %H:%M:%S")
        key = f", key {shown(said['key'])}" if "key" in said else ""
        return f"{when}  {said['operator']}{key}: {said['error'].partition(chr(10))[0]}"

    @property
    def text(self) -> str:
        """The literal, over as many lines as it needs."""
        return pformat(self.said, width=_WIDTH, sort_dicts=False)

    def describe(self) -> Iterator[str]:
        """The call for people, line by line."""
        said = self.said
        yield said["error"]
        if said.get("line"):
            yield "  line      {}, line {}".format(*said["line"])
        yield f"  operator  {said['operator']}"
        for name, value in [*zip(said["names"], said["arguments"], strict=False)]:
            if not (type(value) is dict and "$part" in value):
                changed = " (as the function left it)" if name in said.get("changed", ()) else ""
                yield f"  {name:9} {shown(value)}{changed}"
        if "key" in said:
            yield f"  key       {shown(said['key'])}"
        for name, _, _, value in said.get("state", ()):
            yield f"  state     {name} = {shown(value)}"
        if said.get("state") and not said.get("state_is_before"):
            yield "            (as the function left it; the next failure has it as it was before)"
        for name, timers in said.get("timers", {}).items():
            if timers:
                yield f"  timers    {name.rpartition('/')[2]}: {[time for time, _ in timers]}"

    def masked(self, fields: tuple[str, ...]) -> FailedCall:
        """Return the call with placeholders for these fields and arguments, wherever they occur.

        Raises:
            UsageError: If the call has no such field.
            OutputError: If a masked value would remain in the call.
        """
        mask, said = self._apply(fields)
        if missing := set(fields) - mask.met:
            raise UsageError(f"the call has no field {', '.join(sorted(missing))}")
        for name in (*_DATA, "job", "operator", "error"):
            _check_clean(mask, said.get(name), f"the call's {name}")
        return FailedCall(said)

    def check_masked(self, fields: tuple[str, ...], literals: Any) -> None:
        """Raise `OutputError` if literals contain the value that one of these fields has here."""
        _check_clean(self._apply(fields)[0], literals, "the function's result or the arguments")

    def _apply(self, fields: tuple[str, ...]) -> tuple[Mask, dict[str, Any]]:
        mask, said = Mask(fields), self.said
        parts: dict[str, Any] = {name: said[name] for name in _DATA if name in said}
        # Arguments beyond the named ones belong to *args.
        names = [*said["names"], *map(str, range(len(said["arguments"])))]
        masked = mask.put_on({**parts, "arguments": [{"$Row": said["arguments"], "names": names}]})
        masked["arguments"] = masked["arguments"][0]["$Row"]
        # A message can quote a value in any format, or only a part of it.
        error = f"{said['error'].partition(':')[0]}: (message removed by --mask)"
        return mask, {**said, **masked, "error": error}

    # ----------------------------------------------------------------------------- call it again

    def run(self, program: str | Path, *arguments: str, allow: Sequence[str] = ()) -> Any:
        """Call the function as a program has it now, for tests.

        Args:
            program: a file, or what else `flow run` takes.
            arguments: the program's own.
            allow: The targets that are exempt from read-only mode, as with `--allow`.

        Returns:
            What the function gives, as a list where it gives one by one. A Row, or an object of a
            class of the program's, is the dict that stands for it in literals.

        Raises:
            AssertionError: it still fails, or the program cannot be run; with what was printed.
        """
        with tempfile.TemporaryDirectory(prefix="flowyarn-call-") as directory:
            case, result = Path(directory, "call"), Path(directory, "result")
            case.write_text(self.text)
            options = [f"--allow={target}" for target in allow]
            options += ["--case", str(case), "--result", str(result), str(program), *arguments]
            done = subprocess.run(
                [sys.executable, "-P", "-m", "flowyarn.cli.main", "debug", *options],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                check=False,
            )
            assert result.exists(), f"{done.stdout}{done.stderr}"
            return read_literals(result.read_text())


def record_of(call: dict[str, Any]) -> Any:
    """Return the literal of the record, or of the timer's timestamp, in a dead-letter call."""
    return call["record"] if "record" in call else call["arguments"][0]


def _check_clean(mask: Mask, literals: Any, place: str) -> None:
    if mask.occurs_in(literals):
        raise OutputError(
            f"a masked value also occurs in {place}, where it cannot be replaced",
            detail="nothing was written",
            hint="mask the field that contains it too",
        )
