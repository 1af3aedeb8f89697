"""Tests of the user as whom a process acts if a scheduler passes it a token file."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from flowyarn.deployment.yarn.preparation import Preparation
from flowyarn.deployment.yarn.properties_file import properties_file
from flowyarn.errors import AuthenticationError, ConfigurationError
from flowyarn.hadoop import hdfs, site_files
from flowyarn.hadoop.security.identity import handed_over_tokens, uses_kerberos
from flowyarn.hadoop.security.tokens import (
    FILE_VARIABLE,
    HDFS_KIND,
    RESOURCE_MANAGER_KIND,
    Credentials,
    Token,
)
from flowyarn.system.user import PROXY_USER_VARIABLE


def tokens_of(owners: dict[str, str]) -> bytes:
    """Return a token file with one token for each kind in `owners`."""
    tokens = [
        Token(kind.encode(), bytes([0, len(owner)]) + owner.encode(), b"secret", kind, "server")
        for kind, owner in owners.items()
    ]
    return Credentials(tuple(tokens)).to_bytes()


@pytest.fixture
def token_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    site = {"hadoop.security.authentication": "kerberos"}
    (tmp_path / "core-site.xml").write_bytes(site_files.content(site))
    (tmp_path / "yarn-site.xml").write_bytes(site_files.content({}))
    monkeypatch.setenv("HADOOP_CONF_DIR", str(tmp_path))
    monkeypatch.setenv(FILE_VARIABLE, str(tmp_path / "tokens"))
    return tmp_path / "tokens"


@pytest.mark.parametrize("content", [None, b"HDTS\1\0"], ids=["missing", "protobuf"])
def test_unreadable_token_file_is_rejected(token_file: Path, content: bytes | None) -> None:
    if content is not None:
        token_file.write_bytes(content)
    with pytest.raises(AuthenticationError, match="cannot read the delegation tokens"):
        Preparation({})


def test_submission_needs_the_users_resource_manager_token(token_file: Path) -> None:
    token_file.write_bytes(tokens_of({HDFS_KIND: "alice", RESOURCE_MANAGER_KIND: "scheduler"}))
    with pytest.raises(ConfigurationError, match="no ResourceManager token of alice"):
        Preparation({})


def test_proxy_user_without_a_resource_manager_token_is_impersonated(
    token_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(PROXY_USER_VARIABLE, "alice")
    token_file.write_bytes(tokens_of({HDFS_KIND: "alice", RESOURCE_MANAGER_KIND: "alice"}))
    assert len(handed_over_tokens({}, ())) == 2
    token_file.write_bytes(tokens_of({HDFS_KIND: "alice"}))
    assert handed_over_tokens({}, ()) == ()
    assert FILE_VARIABLE not in os.environ


def test_each_token_owner_has_its_own_default_session(
    token_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    of_scheduler = properties_file({})
    token_file.write_bytes(tokens_of({HDFS_KIND: "bob"}))
    of_bob = properties_file({})
    token_file.write_bytes(tokens_of({HDFS_KIND: "alice@COMPANY.COM"}))
    of_alice = properties_file({})
    assert len({of_scheduler, of_bob, of_alice}) == 3
    assert properties_file({"security.kerberos.login.keytab": "own.keytab"}) == of_scheduler
    token_file.unlink()
    monkeypatch.setenv(PROXY_USER_VARIABLE, "alice")
    assert properties_file({}) == of_alice


@pytest.mark.parametrize(
    ("method", "expected"), [("", False), ("SIMPLE", False), ("Kerberos", True), ("${ours}", True)]
)
def test_authentication_method_may_have_any_case_and_variables(method: str, expected: bool) -> None:
    assert uses_kerberos({"hadoop.security.authentication": method, "ours": "kerberos"}) is expected


def test_misspelled_authentication_method_is_rejected(token_file: Path) -> None:
    site = {"hadoop.security.authentication": "kerbros"}
    token_file.with_name("core-site.xml").write_bytes(site_files.content(site))
    with pytest.raises(ConfigurationError, match="unsupported value 'kerbros'"):
        Preparation({})
    with pytest.raises(ConfigurationError, match="unsupported value 'kerbros'"):
        hdfs.client_settings("hdfs://name-node")
