"""Tests for redirecting `pyflink` imports to flowyarn."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator

import pytest

import flowyarn.common.types
import flowyarn.datastream.connectors.kafka
from flowyarn.pyflink_names import PyFlinkNames, stand_in_for_pyflink


@pytest.fixture
def standing_in(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    before = set(sys.modules)
    stand_in_for_pyflink(announces=True)
    stand_in_for_pyflink()
    yield
    for name in set(sys.modules) - before:
        if name.startswith("pyflink"):
            del sys.modules[name]


def test_pyflink_imports_resolve_to_flowyarn_modules(
    standing_in: None, capsys: pytest.CaptureFixture[str]
) -> None:
    assert sum(isinstance(finder, PyFlinkNames) for finder in sys.meta_path) == 1
    names: dict[str, object] = {}
    exec("import pyflink.common.types as types; from pyflink.datastream import connectors", names)
    assert names["types"] is flowyarn.common.types
    assert names["connectors"] is flowyarn.datastream.connectors
    spec = flowyarn.common.types.__spec__
    assert spec is not None and spec.name == "flowyarn.common.types"
    assert capsys.readouterr().err == "The program imports pyflink; using flowyarn instead.\n"


def test_error_for_an_unsupported_pyflink_import_identifies_the_missing_module(
    standing_in: None,
) -> None:
    with pytest.raises(ModuleNotFoundError, match="flowyarn has no module pyflink.ml"):
        importlib.import_module("pyflink.ml")
    with pytest.raises(ModuleNotFoundError, match="flowyarn has no connector for Pulsar yet"):
        importlib.import_module("pyflink.datastream.connectors.pulsar")
