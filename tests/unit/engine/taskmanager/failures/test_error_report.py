from __future__ import annotations

import importlib
import pickle
import re
import sys
from importlib.util import find_spec
from types import ModuleType

import pytest

from flowyarn.connectors.kafka.transactions import LostTransactionError
from flowyarn.errors import TypeMismatchError
from flowyarn_engine.taskmanager.failures.error_report import TEXT_MAX, failure_of, user_traceback


def users_function(value: int) -> float:
    return 1 / value


def raised(call: object, *arguments: object) -> BaseException:
    with pytest.raises(BaseException) as caught:
        call(*arguments)  # type: ignore[operator]
    return caught.value


def test_failure_reports_class_message_task_and_user_traceback() -> None:
    error = raised(users_function, 0)
    assert error.__traceback__ is not None
    error.__traceback__ = error.__traceback__.tb_next  # skip the frame of `raised`
    failure = failure_of(error, task="Map (1/2)#0", operator="Map")
    assert failure.error_class == "ZeroDivisionError"
    assert failure.message == "division by zero"
    assert failure.task == "Map (1/2)#0"
    assert failure.detail == "in operator Map, called with value=0"
    assert "return 1 / value" in failure.traceback
    assert failure.traceback.endswith("ZeroDivisionError: division by zero\n")


def test_error_caused_by_a_none_record_suggests_a_missing_return_statement() -> None:
    def first(record: tuple[int, ...]) -> int:
        return record[0]

    error = raised(first, None)
    assert error.__traceback__ is not None
    error.__traceback__ = error.__traceback__.tb_next  # skip the frame of `raised`
    assert "is missing a `return`" in failure_of(error, operator="Map").hint
    error = raised(first, 1)
    assert failure_of(error, operator="Map").hint == ""


def test_function_with_wrong_signature_is_reported_with_location() -> None:
    from flowyarn.common.completable_future import CompletableFuture

    future: CompletableFuture[int] = CompletableFuture.completed(1)
    error = raised(future.add_done_callback, lambda: 0)
    error.__traceback__ = error.__traceback__.tb_next if error.__traceback__ else None
    detail = failure_of(error, operator="Map").detail
    assert re.fullmatch(
        r"in operator Map, running <lambda>\(\) \(.*test_error_report.py:\d+\)", detail
    )


def test_internal_frames_before_user_frames_are_omitted() -> None:
    from flowyarn.common.completable_future import CompletableFuture

    future: CompletableFuture[int] = CompletableFuture.completed(1)
    error = raised(future.add_done_callback, lambda _: users_function(0))
    error.__traceback__ = error.__traceback__.tb_next if error.__traceback__ else None
    text = user_traceback(error)
    assert "completable_future" not in text
    assert "users_function" in text


def test_internal_frames_between_user_frames_are_omitted() -> None:
    from flowyarn.common.completable_future import CompletableFuture

    def callback(_: object) -> None:
        future.add_done_callback(lambda _: users_function(0))

    future: CompletableFuture[int] = CompletableFuture.completed(1)
    text = user_traceback(raised(future.add_done_callback, callback))
    assert "completable_future" not in text
    assert text.index("in callback") < text.index("in users_function")


def test_error_can_suppress_restarts() -> None:
    assert failure_of(LostTransactionError("lost")).suppresses_restarts
    assert not failure_of(TypeMismatchError("no number")).suppresses_restarts


def test_internal_error_has_no_user_traceback() -> None:
    from flowyarn.common.job_id import JobID

    error = raised(JobID, "x")
    error.__traceback__ = error.__traceback__.tb_next if error.__traceback__ else None
    assert user_traceback(error) == ""
    failure = failure_of(error)
    assert failure.hint.startswith("a JobID has 32 hex digits")
    assert failure.error_class == "UsageError"


def test_traceback_includes_cause() -> None:
    def outer() -> None:
        try:
            users_function(0)
        except ZeroDivisionError as error:
            raise ValueError("no good") from error

    text = user_traceback(raised(outer))
    assert "ZeroDivisionError" in text
    assert "direct cause" in text
    assert text.endswith("ValueError: no good\n")


def test_importlib_frames_are_omitted() -> None:
    error = raised(importlib.import_module, "json.nothing_of_that_name")
    assert "frozen importlib" not in user_traceback(error)


def test_fsspec_frames_are_omitted() -> None:
    import fsspec

    error = raised(fsspec.filesystem("memory").cat_file, "/none")
    error.__traceback__ = error.__traceback__.tb_next if error.__traceback__ else None
    assert user_traceback(error) == ""


def test_failure_report_keeps_the_detail_and_hint_of_the_exception() -> None:
    failure = failure_of(TypeMismatchError("wrong type", detail="it is a str", hint="make it int"))
    assert (failure.message, failure.detail, failure.hint) == (
        "wrong type",
        "it is a str",
        "make it int",
    )


def test_failure_report_tolerates_unprintable_or_oversized_exception_messages() -> None:
    class BrokenError(Exception):
        def __str__(self) -> str:
            raise RuntimeError("no")

    assert "cannot convert the exception to a string" in failure_of(BrokenError()).message
    assert len(failure_of(ValueError("x" * TEXT_MAX * 2)).message) < TEXT_MAX + 100


def test_user_traceback_omits_the_chained_cause_of_an_error_raised_by_flowyarn() -> None:
    from flowyarn.io.filesystems import list_files

    error = raised(list_files, "/nothing/of/that/name")
    assert isinstance(error.__cause__, FileNotFoundError)
    error.__traceback__ = error.__traceback__.tb_next if error.__traceback__ else None
    assert user_traceback(error) == ""


def test_traceback_of_internal_error_ends_at_user_frame() -> None:
    from flowyarn.io.filesystems import list_files

    def users() -> None:
        list_files("/nothing/of/that/name")

    error = raised(users)
    text = user_traceback(error)
    assert 'list_files("/nothing/of/that/name")' in text
    assert text.endswith(f"InputError: {error.message}\n"), "hint and detail are separate fields"
    assert "filesystems.py" not in text


def test_import_error_gets_a_hint_that_the_tasks_also_need_the_module() -> None:
    failure = failure_of(raised(importlib.import_module, "nothing_of_that_name"))
    assert failure.hint.startswith("the tasks also need nothing_of_that_name")


@pytest.mark.parametrize("error_class", [ImportError, OSError])  # ctypes raises OSError
def test_library_for_a_newer_glibc_gets_a_hint_about_wheels(error_class: type[Exception]) -> None:
    error = error_class("/lib64/libc.so.6: version `GLIBC_2.34' not found (required by /a/b.so)")
    assert "older manylinux tag" in failure_of(error).hint


@pytest.mark.parametrize(
    ("pickled", "hint"),
    [
        (b"cflowyarn.datastream.gone\nSpec\n.", "flowyarn has changed since"),
        (b"cflowyarn.version\nGone\n.", "flowyarn has changed since"),
        (b"ctextwrap\ngone\n.", "if that module has changed since"),
        (b"c__main__\ngone\n.", "move it to a module that the program imports"),
    ],
)
def test_unpickling_a_missing_class_or_function_suppresses_restarts(
    pickled: bytes, hint: str
) -> None:
    failure = failure_of(raised(pickle.loads, pickled))
    assert failure.hint.startswith(hint) and failure.suppresses_restarts


def test_missing_class_of_the_main_script_is_recognized_in_a_slot_process(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    main = ModuleType("__main__")
    main.__spec__ = find_spec("flowyarn_engine.taskmanager.process.zygote")  # as with `python -m`
    monkeypatch.setitem(sys.modules, "__main__", main)
    failure = failure_of(raised(pickle.loads, b"c__main__\ngone\n."))
    assert failure.hint.startswith("move it to a module that the program imports")


def test_non_utf8_text_is_escaped() -> None:
    def reads(name: str) -> None:
        raise ValueError(f"no readings in {name}")

    failure = failure_of(raised(reads, "caf\udce9"), operator="Map")  # as os.listdir returns it
    assert failure.message == r"no readings in caf\udce9"
    assert failure.traceback.endswith(r"caf\udce9" + "\n")


def test_failure_report_tolerates_an_exception_whose_str_method_raises_system_exit() -> None:
    class Odd(Exception):
        def __str__(self) -> str:
            raise SystemExit(4)

    assert failure_of(Odd()).message == "<cannot convert the exception to a string: SystemExit(4)>"
