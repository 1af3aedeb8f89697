import inspect
import pickle

import pytest

from flowyarn import errors
from flowyarn.errors import FlowyarnError, JobFailedError, TaskCancelled

ALL = [kind for _, kind in inspect.getmembers(errors, inspect.isclass)]


@pytest.mark.parametrize("kind", ALL)
def test_error_class_is_documented_and_has_expected_base(kind):
    assert f" {kind.__name__}" in f" {errors.__doc__}"
    assert issubclass(kind, FlowyarnError) != (kind is TaskCancelled)


def test_error_string_includes_message_detail_and_hint():
    assert str(FlowyarnError("it failed")) == "it failed"
    assert str(FlowyarnError("it failed", detail="so", hint="do")) == "it failed\nso\nHint: do"


def test_only_usage_error_has_an_exit_code_other_than_1():
    assert {kind.__name__ for kind in ALL if getattr(kind, "exit_code", 1) != 1} == {"UsageError"}


def test_errors_survive_pickling():
    error = JobFailedError("m", detail="d", hint="h", cause_traceback="t", task="Map (1/2)")
    copy = pickle.loads(pickle.dumps(error))
    assert str(copy) == str(error)
    assert (copy.cause_traceback, copy.task) == ("t", "Map (1/2)")


def test_task_cancelled_is_not_a_subclass_of_exception():
    assert not issubclass(TaskCancelled, Exception)
