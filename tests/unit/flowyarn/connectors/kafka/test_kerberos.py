"""Tests of the start of the Kerberos relay process."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

import flowyarn
from flowyarn.connectors.kafka.kerberos import RelayProcess
from flowyarn.connectors.kafka.relay_settings import RelaySettings


def test_relay_starts_if_working_directory_contains_flowyarn_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "flowyarn").mkdir()
    monkeypatch.chdir(tmp_path)
    # In an editable installation, Python imports that directory as a namespace package.
    monkeypatch.setattr(flowyarn, "__file__", None)
    with closing(RelayProcess(RelaySettings([], "kafka", "", "", None))) as relay:
        assert relay.last_failure() is None
