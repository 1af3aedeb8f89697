from __future__ import annotations

import tarfile
from pathlib import Path

import fsspec
import pytest

from flowyarn.deployment.archive_store import ArchiveStore
from flowyarn.deployment.yarn.environment import shipping
from flowyarn.deployment.yarn.environment.installation import Installation
from flowyarn.hadoop.security import gssapi


def test_environment_is_packed_again_after_kerberos_was_installed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "python").touch()
    installation = Installation(tmp_path / "python", "lib/python3")
    monkeypatch.setattr(shipping, "find_installation", lambda _: installation)
    monkeypatch.setattr(gssapi, "LIBRARY", "libkerberos.so")
    monkeypatch.setenv("LD_LIBRARY_PATH", str(tmp_path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))

    def shipped_names() -> list[str]:
        store = ArchiveStore(fsspec.filesystem("file"), f"file://{tmp_path}/cluster", print)
        url = shipping.upload_environment(store, print).files["env"]
        with tarfile.open(url.removeprefix("file://")) as archive:
            return archive.getnames()

    assert "lib/libkerberos.so" not in shipped_names()
    (tmp_path / "libkerberos.so").touch()
    assert "lib/libkerberos.so" in shipped_names()
