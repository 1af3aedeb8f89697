import os
import tempfile

import pytest

from flowyarn.errors import ClusterError
from flowyarn.system.cache_directory import cache_directory


@pytest.fixture(autouse=True)
def temporary(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


def test_it_lies_in_the_users_cache(tmp_path, monkeypatch):
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    assert cache_directory("x") == tmp_path / "home" / ".cache" / "flowyarn" / "x"
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    assert cache_directory("x") == tmp_path / "cache" / "flowyarn" / "x"


def test_without_a_home_it_is_a_temporary_one(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", os.devnull)
    found = cache_directory("x")
    assert found.is_dir() and found == cache_directory("x")
    assert found.parent == tmp_path / f"flowyarn-cache-{os.getuid()}"
    assert found.parent.stat().st_mode & 0o777 == 0o700


def test_a_home_that_is_another_users_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "cache").mkdir()
    other = os.getuid() + 1
    monkeypatch.setattr(os, "getuid", lambda: other)
    with pytest.raises(ClusterError, match="belongs to another user"):
        cache_directory("x")


def test_a_directory_that_others_can_write_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "cache/flowyarn").mkdir(parents=True)
    (tmp_path / "cache/flowyarn").chmod(0o777)
    assert cache_directory("x").parent == tmp_path / f"flowyarn-cache-{os.getuid()}"


def test_a_link_in_its_place_is_not_followed(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", os.devnull)
    (tmp_path / "elsewhere").mkdir(mode=0o700)
    (tmp_path / f"flowyarn-cache-{os.getuid()}").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(ClusterError, match="belongs to another user"):
        cache_directory("x")
    assert list((tmp_path / "elsewhere").iterdir()) == []
