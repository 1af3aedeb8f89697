"""Tests for the `KafkaClient` login context."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.config.check import check
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import ConfigurationError
from flowyarn.hadoop.security.login_contexts import KEYTAB_VARIABLE
from flowyarn_engine.entrypoint.kafka_login import install_kafka_login

WITHOUT_CACHE = {
    "security.kerberos.login.contexts": "KafkaClient",
    "security.kerberos.login.use-ticket-cache": "false",
}


def test_context_without_the_ticket_cache_requires_a_keytab(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "environ", {})
    assert check(WITHOUT_CACHE) == (WITHOUT_CACHE, [])
    with pytest.raises(ConfigurationError, match="neither a keytab nor a ticket cache"):
        install_kafka_login(Configuration(WITHOUT_CACHE))

    keytab = tmp_path / "alice.keytab"
    keytab.touch()
    with_keytab = {**WITHOUT_CACHE, "security.kerberos.login.keytab": str(keytab)}
    remove = install_kafka_login(Configuration(with_keytab))
    assert os.environ[KEYTAB_VARIABLE] == str(keytab)
    install_kafka_login(Configuration(WITHOUT_CACHE))()  # as in a container with a shipped keytab
    remove()


def login(keytab: Path) -> Configuration:
    keytab.touch()
    paths = ("security.kerberos.login.keytab", "security.kerberos.krb5-conf.path")
    return Configuration({**WITHOUT_CACHE, **dict.fromkeys(paths, str(keytab))})


@pytest.mark.parametrize("first_to_end", [0, 1])
def test_overlapping_logins_restore_the_environment(
    first_to_end: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "environ", {"KRB5_CONFIG": "/own.conf"})
    keytabs = [tmp_path / "alice.keytab", tmp_path / "bob.keytab"]
    removers = [install_kafka_login(login(keytab)) for keytab in keytabs]
    removers[first_to_end]()
    assert os.environ[KEYTAB_VARIABLE] == str(keytabs[1 - first_to_end])
    for remove in removers:
        remove()
    assert os.environ["KRB5_CONFIG"] == "/own.conf"
    assert not [name for name in os.environ if name.startswith("FLOW_KAFKA")]


def test_embedded_job_has_its_keytab_only_while_it_runs(tmp_path: Path) -> None:
    keytab = tmp_path / "alice.keytab"
    env = StreamExecutionEnvironment.get_execution_environment(login(keytab)).set_parallelism(1)
    paths = env.from_collection([KEYTAB_VARIABLE]).map(lambda name: os.getenv(name))
    assert list(paths.execute_and_collect()) == [str(keytab)]
    assert KEYTAB_VARIABLE not in os.environ
