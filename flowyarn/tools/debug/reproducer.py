"""Generation of a readable, editable regression test from a user function call that raised."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path

from flowyarn.records.failed_call import FailedCall

# The template of the generated test. Recorded values are inserted only as Python literals, never as
# code, because they may be from an untrusted `--case` file.
_TEST = '''"""A regression test for a record on which a function has failed."""

from pathlib import Path

from flowyarn.testing import FailedCall

CALL = FailedCall(
{call}
)


def test_{name}() -> None:
    program = Path(__file__).parent / {program!r}
    {check}
'''


def test_of(
    call: FailedCall, path: Path, program: Path, arguments: Sequence[str], result: str | None
) -> str:
    """Return the source code of a regression test.

    Args:
        call: The failed call to reproduce.
        path: The path that the test will be written to.
        program, arguments: The program that builds the job, and its arguments.
        result: The function's result as a literal, or None if the function failed.
    """
    fields = call.data
    function = fields["function"][0]
    name = fields["operator"] if "<" in function else function
    run = f"CALL.run({', '.join(['program', *map(repr, arguments)])})"
    check = f"{run}  # add the expected result: assert ... == ..."
    if result is not None:
        check = f"assert {run} == {result}  # check that this is the expected result"
    text = call.text.replace("\n", "\n    ")
    return _TEST.format(
        call=f"    {text}",
        name=re.sub(r"\W+", "_", name, flags=re.ASCII).strip("_").lower() or "call",
        program=os.path.relpath(program, path.parent),
        check=check,
    )
