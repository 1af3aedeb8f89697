"""Runs `checkpoint_cases` on a real disk and on a file system without directories."""

from __future__ import annotations

from pathlib import Path

import pytest
from checkpoint_cases import *  # noqa: F403
from checkpoint_cases import Place
from checkpoint_failures import *  # noqa: F403

from flowyarn.errors import ConfigurationError
from flowyarn_engine.checkpoint.files import files_of


@pytest.fixture(params=["disk", "memory"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> Place:
    directory = f"memory:/{tmp_path}" if request.param == "memory" else str(tmp_path)
    place = Place(files_of(directory), directory)
    place.files.make_directories(directory)
    return place


def test_unknown_file_system_scheme_is_rejected() -> None:
    with pytest.raises(ConfigurationError, match="no file system for nix://"):
        files_of("nix://bucket/checkpoints")
