"""Tests for listing the classes that a pickle references without executing it."""

from __future__ import annotations

import datetime
import pickle
from collections import OrderedDict
from decimal import Decimal
from typing import Any

import pytest

from flowyarn_engine.state import pickling
from flowyarn_engine.state.pickled_names import names_in


class Order:
    def __setstate__(self, state: Any) -> None:
        raise AssertionError("it was loaded")

    def __getstate__(self) -> Any:
        return {"items": [Decimal(1)], "at": datetime.date(2020, 1, 1)}


OWN = f"{__name__}.Order"


def test_pickle_of_primitive_values_contains_no_class_names() -> None:
    assert names_in(pickle.dumps([1, "a", {"x": (2.0, None, b"")}], 5)) == set()


def test_class_names_are_found_in_all_of_several_concatenated_pickles() -> None:
    data = pickle.dumps([Order(), Order()], 5) + pickle.dumps([OrderedDict(a=1), Order()], 5)
    named = {OWN, "decimal.Decimal", "datetime.date", "collections.OrderedDict"}
    assert names_in(data) == named


def test_names_of_classes_pickled_by_value_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    class Local:
        pass

    Local.__module__, Local.__qualname__ = "__main__", "Local"
    monkeypatch.setattr(pickling, "_by_value", lambda module, name: Local)
    assert names_in(pickling.dumps([Local(), Local()], "a state")) >= {"__main__.Local"}
