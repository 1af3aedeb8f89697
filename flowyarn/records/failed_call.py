"""Failed calls of user functions, in a form that can be inspected, masked and saved.

`flow debug` fetches a failed call from a cluster, or reads it from a file or a test. The call is
stored as a Python literal (see `flowyarn.records.literals`), so parsing it runs no code.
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
from flowyarn.records.literals import check_literals, format_literals, read_literals
from flowyarn.records.mask import Mask

#: The fields of a failed call that contain records or state, which may be confidential.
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
    """A recorded call of a user function that failed in a job.

    The call contains the error, the arguments and the state. You can inspect it, mask confidential
    fields, and replay it in a test with `run`.

    Args:
        text: The call as the source text of a Python literal, or as the parsed dict.

    Raises:
        InputError: If `text` is not a valid literal or does not describe a failed call.
    """

    def __init__(self, text: str | dict[str, Any]) -> None:
        try:
            data = read_literals(text) if isinstance(text, str) else text
            msgspec.convert(data, _Schema)
            check_literals(data)
        except (ValueError, msgspec.ValidationError, RecursionError) as error:
            raise InputError("not a valid failed call", detail=str(error)) from error
        self.data: dict[str, Any] = data

    @classmethod
    def from_file(cls, path: Path) -> FailedCall:
        """Return the failed call that is stored in a file.

        Args:
            path: The file that contains the call as a Python literal.

        Raises:
            InputError: If the file cannot be read or does not contain a failed call.
        """
        try:
            return cls(path.read_text())
        except (OSError, UnicodeDecodeError) as error:
            raise InputError(f"cannot read {path}", detail=str(error)) from error

    def summary(self) -> str:
        """Return a one-line summary with the time, the operator, the key and the error."""
        data = self.data
        failed_at = datetime.fromtimestamp(data.get("at_ms", 0) / 1000).strftime(
            "%d.%m.%Y %H:%M:%S"
        )
        key = f", key {format_literals(data['key'])}" if "key" in data else ""
        return f"{failed_at}  {data['operator']}{key}: {data['error'].partition(chr(10))[0]}"

    @property
    def text(self) -> str:
        """The call as a pretty-printed Python literal."""
        return pformat(self.data, width=_WIDTH, sort_dicts=False)

    def describe(self) -> Iterator[str]:
        """Return an iterator over the lines of a human-readable description of the call."""
        data = self.data
        yield from data["error"].split("\n")
        if data.get("line"):
            yield "  line      {}, line {}".format(*data["line"])
        yield f"  operator  {data['operator']}"
        for name, value in [*zip(data["names"], data["arguments"], strict=False)]:
            if not (type(value) is dict and "$part" in value):
                changed = (
                    " (as modified by the function)" if name in data.get("changed", ()) else ""
                )
                yield f"  {name:9} {format_literals(value)}{changed}"
        if "key" in data:
            yield f"  key       {format_literals(data['key'])}"
        for name, _, _, value in data.get("state", ()):
            yield f"  state     {name} = {format_literals(value)}"
        if data.get("state") and not data.get("state_is_before"):
            yield (
                "            (state after the call; the next failure records the state "
                "before the call)"
            )
        for name, timers in data.get("timers", {}).items():
            if timers:
                yield f"  timers    {name.rpartition('/')[2]}: {[time for time, _ in timers]}"

    def masked(self, fields: tuple[str, ...]) -> FailedCall:
        """Return a copy of the call in which confidential values are replaced by placeholders.

        Other occurrences of these values in the call's data are replaced too, except that values
        shorter than three characters may remain. The error message is removed, because it may quote
        the values.

        Args:
            fields: The names of the fields, attributes and arguments to mask.

        Raises:
            UsageError: If the call has no such field.
            OutputError: If a masked value occurs in a place where it cannot be replaced.
        """
        mask, data = self._apply(fields)
        if missing := set(fields) - mask.matched_fields:
            raise UsageError(f"the call has no field {', '.join(sorted(missing))}")
        for name in (*_DATA, "job", "operator", "error"):
            _check_clean(mask, data.get(name), f"the call's {name}")
        return FailedCall(data)

    def check_masked(self, fields: tuple[str, ...], literals: Any) -> None:
        """Check that other data does not contain the values of this call's masked fields.

        Args:
            fields: The names of the masked fields, attributes and arguments.
            literals: The data to check, in the format of `flowyarn.records.literals`.

        Raises:
            OutputError: If `literals` contains the value that one of the fields has in this call.
        """
        _check_clean(self._apply(fields)[0], literals, "the function's result or the arguments")

    def _apply(self, fields: tuple[str, ...]) -> tuple[Mask, dict[str, Any]]:
        mask, data = Mask(fields), self.data
        parts: dict[str, Any] = {name: data[name] for name in _DATA if name in data}
        # Arguments beyond the named ones belong to *args.
        names = [*data["names"], *map(str, range(len(data["arguments"])))]
        masked = mask.apply({**parts, "arguments": [{"$Row": data["arguments"], "names": names}]})
        masked["arguments"] = masked["arguments"][0]["$Row"]
        # A message can quote a value in any format, or only a part of it.
        error = f"{data['error'].partition(':')[0]}: (message removed by --mask)"
        return mask, {**data, **masked, "error": error}

    # -------------------------------------------------------------------------------------- replay

    def run(self, program: str | Path, *arguments: str, allow: Sequence[str] = ()) -> Any:
        """Replay the call against the current code of a program. Intended for tests.

        The function runs in a subprocess, through `flow debug`.

        Args:
            program: The path of the program, or any other target that `flow run` accepts.
            arguments: The program's command-line arguments.
            allow: The targets that are exempt from read-only mode, as with `--allow`.

        Returns:
            The function's result, or a list of the results if the function yields them. A Row or an
            instance of one of the program's classes is returned as the dict that represents it in
            literals.

        Raises:
            AssertionError: If the call still fails or the program cannot be run. The message
                contains the output of the subprocess.
        """
        __tracebackhide__ = True  # pytest shows the user's traceback without this method's source
        with tempfile.TemporaryDirectory(prefix="flowyarn-call-") as directory:
            case, result = Path(directory, "call"), Path(directory, "result")
            case.write_text(self.text)
            options = [f"--allow={target}" for target in allow]
            options += ["--case", str(case), "--result", str(result), str(program), *arguments]
            process = subprocess.run(
                [sys.executable, "-P", "-m", "flowyarn.cli.main", "debug", *options],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                check=False,
            )
            assert result.exists(), f"{process.stdout}{process.stderr}"
            return read_literals(result.read_text())


def record_of(call: dict[str, Any]) -> Any:
    """Return the record that a dead-lettered function call processed, as a Python literal.

    For a call of `on_timer`, the result is the timer's timestamp.
    """
    return call["record"] if "record" in call else call["arguments"][0]


def _check_clean(mask: Mask, literals: Any, place: str) -> None:
    if mask.occurs_in(literals):
        raise OutputError(
            f"a masked value also occurs in {place}, where it cannot be replaced",
            detail="nothing was written",
            hint="mask the field that contains it too",
        )
