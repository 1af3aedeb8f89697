from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from flowyarn.errors import ClusterError
from flowyarn_engine.jobmanager.storage.blob_store import BlobStore


def named(*contents: bytes) -> dict[str, bytes]:
    return {hashlib.sha256(data).hexdigest(): data for data in contents}


@pytest.fixture(params=["memory", "directory"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> BlobStore:
    return BlobStore(tmp_path if request.param == "directory" else None)


def test_blob_is_retained_while_a_job_references_it(store: BlobStore) -> None:
    blobs = named(b"a", b"b")
    a, b = blobs
    store.add("job1", blobs, blobs)
    store.add("job2", [a], {})
    store.drop("job1")
    assert store.get(a) == b"a"
    assert store.get(b) is None
    store.drop("job2")
    assert store.get(a) is None
    store.drop("job2")


def test_adding_a_job_fails_if_one_of_its_blobs_is_missing(store: BlobStore) -> None:
    with pytest.raises(ClusterError, match="1 of its blobs did not arrive"):
        store.add("job", named(b"a"), {})


def test_blob_with_a_wrong_digest_is_rejected(store: BlobStore) -> None:
    [digest] = named(b"a")
    with pytest.raises(ClusterError, match="damaged"):
        store.add("job", [digest], {digest: b"something else"})


def test_digest_cannot_be_used_for_path_traversal(tmp_path: Path) -> None:
    (tmp_path / "outside").write_bytes(b"secret")
    directory = tmp_path / "blobs"
    directory.mkdir()
    assert BlobStore(directory).get("../outside") is None


def test_job_is_rejected_if_its_blobs_cannot_be_stored(tmp_path: Path) -> None:
    store = BlobStore(tmp_path / "gone")
    blobs = named(b"a")
    with pytest.raises(ClusterError, match="files cannot be stored: No such file") as caught:
        store.add("job", blobs, blobs)
    assert str(tmp_path) in (caught.value.detail or "")
    (tmp_path / "gone").mkdir()
    with pytest.raises(ClusterError, match="did not arrive"):
        store.add("job", blobs, {})
