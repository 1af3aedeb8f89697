"""Tests of a Hive Metastore that requires a Kerberos ticket or a delegation token."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from hive import MetastoreServer

from flowyarn.deployment.yarn.application_tokens import metastore_tokens
from flowyarn.errors import AuthenticationError
from flowyarn.hadoop.metastore import creation
from flowyarn.hadoop.metastore.client import Metastore, MetastoreSettings
from flowyarn.hadoop.metastore.tokens import new_token, renew_token
from flowyarn.hadoop.metastore.types import Database
from flowyarn.hadoop.security.gssapi import Keytab
from flowyarn.hadoop.security.tokens import FILE_VARIABLE, Credentials

pytestmark = [pytest.mark.integration, pytest.mark.external]


@pytest.fixture(scope="module")
def server(realm: Path) -> Iterator[MetastoreServer]:
    with MetastoreServer.running("hive-metastore", f"--kerberos={realm}") as server:
        yield server


def test_client_authenticates_with_ticket_or_delegation_token(
    server: MetastoreServer, realm: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KRB5_CONFIG", str(realm / "krb5.conf"))
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/tickets")
    settings = MetastoreSettings.of(server.conf_dir)
    with pytest.raises(AuthenticationError, match="you have no Kerberos ticket"):
        Metastore(settings).databases()

    subprocess.run(["kinit", "-kt", str(realm / "flow.keytab"), "flow"], check=True)
    by_ticket = Metastore(settings)
    # The request exceeds the maximum size of one SASL-protected message.
    parameters = {f"key{number}": "x" * 1000 for number in range(150)}
    place = (
        # the server cannot access root's directories
        f"file:{server.directory}/data/warehouse/large"
    )
    creation.create_database(by_ticket, Database("large", "", place, parameters))
    assert by_ticket.databases() == ["default", "large"]
    # Fetch the token that a YARN application would receive.
    monkeypatch.setenv("HIVE_CONF_DIR", server.conf_dir)
    (token,) = metastore_tokens("flow")

    (tmp_path / "tickets").unlink()
    (tmp_path / "tokens").write_bytes(Credentials((token,)).to_bytes())
    monkeypatch.setenv(FILE_VARIABLE, str(tmp_path / "tokens"))
    assert Metastore(settings).databases() == ["default", "large"]
    # The JobManager renews the token itself or obtains a new token with a keytab.
    ends_ms = [renew_token(Metastore(settings), token) for _ in range(2)]
    assert ends_ms[0] < ends_ms[1]
    keytab = Keytab(str(realm / "flow.keytab"), "flow", str(tmp_path / "of-keytab"))
    assert new_token(Metastore(settings, keytab), "flow").identifier != token.identifier
    changed = Credentials((type(token)(**{**vars(token), "password": b"guessed"}),))
    (tmp_path / "tokens").write_bytes(changed.to_bytes())
    with pytest.raises(AuthenticationError, match="authentication with the Hive Metastore failed"):
        Metastore(settings).databases()
