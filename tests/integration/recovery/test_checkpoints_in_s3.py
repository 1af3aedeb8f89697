"""Checkpoints in an S3 object store, emulated by moto.

test_store.py tests the failure of each call, using the same class with in-memory storage.
"""

from __future__ import annotations

import pytest
from checkpoint_cases import *  # noqa: F403
from checkpoint_cases import Place
from checkpoint_job import *  # noqa: F403

from flowyarn.errors import FlowyarnError
from flowyarn_engine.checkpoint.files import files_of

pytestmark = pytest.mark.slow


@pytest.fixture
def place(bucket: str, request: pytest.FixtureRequest) -> Place:
    directory = f"{bucket}/{request.node.name}"
    files = files_of(directory)
    files.make_directories(directory)
    return Place(files, directory)


def test_missing_bucket_is_named_in_error(bucket: str) -> None:
    with pytest.raises(FlowyarnError, match="s3://nix/job/.directory does not exist"):
        files_of("s3://nix/job").make_directories("s3://nix/job")
