"""Case files of `flow debug` run no code, and `--mask` leaves no masked value in them."""

from __future__ import annotations

import ast
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from commands import flow

from flowyarn.common import Row
from flowyarn.errors import InputError, OutputError
from flowyarn.records.failed_call import FailedCall
from flowyarn.records.literals import plain
from flowyarn.tools.debug.reproducer import test_of as written_test

pytestmark = pytest.mark.integration

PROGRAM = """
import shutil
from flowyarn.datastream import MapFunction, StreamExecutionEnvironment
class Check(MapFunction):
    def parse(self, text):
        return len(text)
    def map(self, value):
        return self.parse(value)
class Cleaner:
    def __del__(self):
        open(self.path, "w")
env = StreamExecutionEnvironment.get_execution_environment()
env.from_collection(["x"]).map(Check()).name("check").print()
env.execute()
"""
CALL = {
    **{"job": "job", "operator": "check", "operator_id": "", "error": "ValueError"},
    **{"function": ("Check.map", 0), "names": ("value",), "arguments": ["open('marker', 'w')"]},
}
CARD, IBAN = 4929123456781234, "DE02120300000000202051"


def instance(name: str, **attributes: Any) -> dict[str, Any]:
    return {"arguments": [{"$object": name, "attributes": attributes}]}


@pytest.mark.extended(except_for=["alias"])
@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        {"attributes": {"parse": {"$enum": "__builtin__:__dict__", "name": "exec"}}},
        {"attributes": {"parse": "data in place of a method"}},
        instance("canary:Class"),
        instance("__main__:Cleaner", path="marker"),
        instance("__main__:shutil"),
        instance("types:FunctionType"),
        {"arguments": [{"$part": "spec", "attributes": {}}]},
    ],
    ids=["alias", "method", "import", "finalizer", "module", "function", "part"],
)
def test_malicious_failed_call_file_cannot_make_flow_debug_execute_code(
    change: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("job.py").write_text(PROGRAM)
    Path("canary.py").write_text("open('marker', 'w')")
    Path("case").write_text(repr(CALL | change))
    output = flow("debug", "--case", "case", "job.py", code=1)
    assert "error: " in output and "Traceback" not in output
    assert not Path("marker").exists()


@pytest.mark.parametrize(
    "change",
    [
        {"operator": 1},
        {"function": "exec"},
        {"at_ms": 10**30},
        {"state": [("name",)]},
        {"unknown": 1},
        {"arguments": [{"$object": 1, "attributes": {}}]},
        {"arguments": [{"$unknown": 1}]},
        {"arguments": [{1: 2}]},
        {"arguments": [{"$dict": [1]}]},
        {"arguments": [...]},
    ],
)
def test_malformed_recording_of_a_failed_function_call_is_rejected(change: dict[str, Any]) -> None:
    with pytest.raises(InputError, match="not a valid failed call"):
        FailedCall(repr(CALL | change).replace("Ellipsis", "..."))


def test_recorded_failure_data_cannot_inject_code_into_the_generated_regression_test() -> None:
    payload = '"""; injected(); """\n\'\'\'\ninjected()\\'
    call = FailedCall(CALL | {"operator": payload, "error": payload, "function": (payload, 0)})
    tree = ast.parse(written_test(call, Path("test.py"), Path("job.py"), [payload], None))
    names = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
    assert names == {"CALL", "FailedCall", "Path", "__file__", "program"}


def masked(record: Any, **more: Any) -> FailedCall:
    return FailedCall(CALL | {"arguments": [plain(record)], **more}).masked(("secret",))


@pytest.mark.parametrize(
    "secret", [CARD, IBAN, Decimal(CARD), IBAN.encode(), {"iban": [IBAN]}, {IBAN: 1}]
)
def test_redaction_replaces_a_sensitive_value_in_the_record_key_state_and_error(
    secret: Any,
) -> None:
    value = CARD if isinstance(secret, int | Decimal) else IBAN
    record = {
        "secret": secret,
        "note": f"to{value}.".lower(),
        "raw": f"id={value}".encode(),
        "row": Row(text=f"[{value}]"),
        "by_value": {f"user:{value}": 1, (str(value),): 2},
    }
    key = value if type(secret) in (int, str) else str(value)
    state = [("last", "value", False, [key])]
    call = masked(record, key=key, state=state, error=f"KeyError: {value!r}")
    assert str(value).lower() not in call.text.lower()
    assert call.data["state"][0][3] == [call.data["key"]]


def test_redaction_does_not_replace_a_short_sensitive_value_inside_longer_words() -> None:
    [record] = masked({"secret": "ann", "note": "ann plans an annual visit"}).data["arguments"]
    assert record == {"secret": "secret-1", "note": "secret-1 plans an annual visit"}


@pytest.mark.parametrize(
    "other",
    [
        Decimal(CARD),
        CARD * 100 + 7,
        pa.table({"card": [CARD]}),
        pa.table({"a": [{"secret": "other"}]}),
    ],
)
def test_redaction_fails_if_an_occurrence_of_the_sensitive_value_cannot_be_replaced(
    other: Any,
) -> None:
    with pytest.raises(OutputError, match="cannot be replaced"):
        masked({"secret": CARD, "other": other})


@pytest.mark.slow
def test_no_regression_test_is_generated_if_the_function_result_reveals_a_redacted_value(
    tmp_path: Path,
) -> None:
    (tmp_path / "job.py").write_text(PROGRAM.replace("len(text)", repr(f"owner of {IBAN}")))
    (tmp_path / "case").write_text(repr(CALL | {"arguments": [IBAN]}))
    options = ("--case", tmp_path / "case", "--mask", "value", "--test", tmp_path / "test.py")
    assert "cannot be replaced" in flow("debug", *options, tmp_path / "job.py", code=1)
    assert not (tmp_path / "test.py").exists()


def test_redaction_rejects_a_recorded_failure_that_contains_corrupt_arrow_data() -> None:
    with pytest.raises(InputError, match="damaged Arrow data"):
        masked({"secret": CARD}, key={"$arrow": "x", "as": "pyarrow.Table"})
