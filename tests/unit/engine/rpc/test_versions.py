from __future__ import annotations

import pytest

from flowyarn.errors import ClusterError
from flowyarn_engine.rpc import versions


def test_equal_versions_are_compatible() -> None:
    versions.check_compatible(versions.hello(b"n"), "we", "they")


def test_protocol_mismatch_error_includes_both_versions() -> None:
    peer = versions.hello(b"n")
    peer.protocol, peer.version = "0", "0.0.9"
    with pytest.raises(ClusterError) as error:
        versions.check_compatible(peer, "the JobManager", "the TaskManager")
    text = str(error.value)
    assert "speaks protocol 0" in text
    assert f"speaks {versions.PROTOCOL_VERSION}" in text
    assert "0.0.9" in text


def test_other_release_with_the_same_protocol_is_rejected() -> None:
    peer = versions.hello(b"n")
    peer.version = "0.1.0"
    with pytest.raises(ClusterError, match="the TaskManager runs flowyarn 0.1.0"):
        versions.check_compatible(peer, "the JobManager", "the TaskManager")


def test_python_mismatch_error_includes_both_versions() -> None:
    peer = versions.hello(b"n")
    peer.python = "2.7"
    with pytest.raises(ClusterError, match=f"2.7.*{versions.PYTHON_VERSION}"):
        versions.check_compatible(peer, "the JobManager", "the TaskManager")
