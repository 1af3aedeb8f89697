from __future__ import annotations

import importlib.util
import os
import py_compile
import sys
from pathlib import Path

import pytest

from flowyarn.client.packaging.bytecode import cache_name, compiled


def run(code: bytes, source: Path, monkeypatch: pytest.MonkeyPatch) -> int:
    """Import a module from its bytecode alone and return its `VALUE`."""
    monkeypatch.setattr(sys, "path", [str(source.parent), *sys.path])
    target = Path(importlib.util.cache_from_source(str(source)))
    target.parent.mkdir(exist_ok=True)
    target.write_bytes(code)
    # Change the source to prove that the import does not read it.
    source.write_text("VALUE = 'the source'")
    spec = importlib.util.spec_from_file_location("compiled_module", source)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    value: int = module.VALUE
    assert module.code.__code__.co_filename == str(source)
    return value


TEXT = "VALUE = 1\ndef code(): pass\n"


def test_bytecode_is_loaded_without_checking_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = tmp_path / "module.py"
    source.write_text(TEXT)
    code = compiled(source, TEXT.encode(), tmp_path)
    assert code is not None
    assert run(code, source, monkeypatch) == 1


@pytest.mark.parametrize("mode", list(py_compile.PycInvalidationMode))
def test_existing_pyc_is_reused_only_if_it_matches_source(
    tmp_path: Path, mode: py_compile.PycInvalidationMode
) -> None:
    source, cache = tmp_path / "module.py", tmp_path / "cache"
    cache.mkdir()
    source.write_text(TEXT)
    py_compile.compile(str(source), invalidation_mode=mode)
    code = compiled(source, TEXT.encode(), cache)
    assert code is not None
    assert code[4:8] == b"\x01\0\0\0"
    assert list(cache.iterdir()) == []
    changed = TEXT.replace("1", "2").encode()
    source.write_bytes(changed)
    os.utime(source, (1, 1))
    assert compiled(source, changed, cache) != code
    assert len(list(cache.iterdir())) == 1


def test_compiled_bytecode_is_cached(tmp_path: Path) -> None:
    source = tmp_path / "module.py"
    cache = tmp_path / "cache"
    cache.mkdir()
    first = compiled(source, TEXT.encode(), cache)
    (cached,) = cache.iterdir()
    cached.write_bytes(b"kept")
    assert first is not None
    assert compiled(source, TEXT.encode(), cache) == first[:16] + b"kept"


def test_compiling_invalid_source_code_returns_none(tmp_path: Path) -> None:
    for text in (b"print 'old'", b"{{ template }} x", b"\0"):
        assert compiled(tmp_path / "module.py", text, tmp_path) is None


def test_bytecode_path_of_a_module_is_in_its_pycache_directory() -> None:
    tag = sys.implementation.cache_tag
    assert cache_name("a/b.py") == f"a/__pycache__/b.{tag}.pyc"
    assert cache_name("b.py") == f"__pycache__/b.{tag}.pyc"
