import os

import pytest

from flowyarn.system.user import user_name


@pytest.fixture(autouse=True)
def unset_user_variables(monkeypatch):
    for name in ("LOGNAME", "USER", "LNAME", "USERNAME"):
        monkeypatch.delenv(name, raising=False)


def test_user_name_falls_back_to_uid(monkeypatch):
    monkeypatch.setattr(os, "getuid", lambda: 123_456_789)
    assert user_name() == "123456789"


def test_user_name_prefers_environment_variable(monkeypatch):
    monkeypatch.setenv("USER", "ann")
    assert user_name() == "ann"
