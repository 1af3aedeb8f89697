import os
import tempfile

import pytest

from flowyarn.errors import ClusterError
from flowyarn.system.cache_directory import cache_directory


@pytest.fixture(autouse=True)
def temporary(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


def test_cache_directory_is_under_xdg_cache_home_or_the_home_directory(tmp_path, monkeypatch):
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    assert cache_directory("x") == tmp_path / "home" / ".cache" / "flowyarn" / "x"
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    assert cache_directory("x") == tmp_path / "cache" / "flowyarn" / "x"


def test_cache_directory_falls_back_to_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", os.devnull)
    directory = cache_directory("x")
    assert directory.is_dir() and directory == cache_directory("x")
    assert directory.parent == tmp_path / f"flowyarn-cache-{os.getuid()}"
    assert directory.parent.stat().st_mode & 0o777 == 0o700


def test_cache_owned_by_another_user_is_rejected(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "cache").mkdir()
    other = os.getuid() + 1
    monkeypatch.setattr(os, "getuid", lambda: other)
    with pytest.raises(ClusterError, match="belongs to another user"):
        cache_directory("x")


def test_world_writable_directory_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "cache/flowyarn").mkdir(parents=True)
    (tmp_path / "cache/flowyarn").chmod(0o777)
    assert cache_directory("x").parent == tmp_path / f"flowyarn-cache-{os.getuid()}"


def test_symlinked_cache_directory_is_rejected(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", os.devnull)
    (tmp_path / "elsewhere").mkdir(mode=0o700)
    (tmp_path / f"flowyarn-cache-{os.getuid()}").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(ClusterError, match="belongs to another user"):
        cache_directory("x")
    assert list((tmp_path / "elsewhere").iterdir()) == []
