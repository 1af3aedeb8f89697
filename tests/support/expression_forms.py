"""Helpers that build functions from expressions like `a + b` and convert their results."""

from __future__ import annotations

import importlib.util
import struct
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from flowyarn.expressions.values import Integers


def functions_of(path: Path, forms: list[str]) -> dict[str, Any]:
    lines = [f"FORM_{i} = lambda a, b: {form}" for i, form in enumerate(forms)]
    path.write_text("\n".join(["OUTER = 3", *lines]) + "\n")
    spec = importlib.util.spec_from_file_location(path.stem, path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return {form: getattr(module, f"FORM_{i}") for i, form in enumerate(forms)}


def bits(value: Any) -> Any:
    """Return a key that distinguishes equal values such as -0.0 and 0.0, or 1, 1.0 and True."""
    if type(value) is float:
        return "nan" if value != value else struct.pack("d", value)
    return tuple(map(bits, value)) if isinstance(value, tuple) else (type(value), value)


def rows_of(value: Any, length: int) -> list[Any]:
    """Convert a vectorized result to a list with one Python value per row."""
    if isinstance(value, tuple):
        return list(zip(*[rows_of(item, length) for item in value], strict=True))
    if isinstance(value, Integers):
        value = value.values
    if isinstance(value, np.ndarray):
        return value.tolist()
    return value.to_pylist() if isinstance(value, pa.Array) else [value] * length
