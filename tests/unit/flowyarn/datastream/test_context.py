from __future__ import annotations

import pytest

from flowyarn.datastream import context as module
from flowyarn.datastream.context import CONTEXT_VARIABLE, ContextEnvironment, get_context
from flowyarn.errors import ProgramError


@pytest.fixture(autouse=True)
def fresh(monkeypatch):
    monkeypatch.setattr(module, "_context", None)
    monkeypatch.delenv(CONTEXT_VARIABLE, raising=False)


def test_get_context_defaults_to_a_cached_context_in_attached_mode():
    context = get_context()
    assert context.target is None
    assert context.attached
    assert get_context() is context


def test_context_is_read_from_environment_variable(monkeypatch):
    context = ContextEnvironment(
        target="remote",
        parallelism=3,
        configuration={"a": "b"},
        attached=False,
        python_archives=(("a.zip", None),),
        python_requirements=("r.txt", "cache"),
    )
    monkeypatch.setenv(CONTEXT_VARIABLE, context.to_json())
    assert get_context() == context


@pytest.mark.parametrize("text", ["{", '{"no_such_field": 1}', "3"])
def test_error_for_a_malformed_context_includes_the_environment_variable_name(monkeypatch, text):
    monkeypatch.setenv(CONTEXT_VARIABLE, text)
    with pytest.raises(ProgramError, match=CONTEXT_VARIABLE):
        get_context()
