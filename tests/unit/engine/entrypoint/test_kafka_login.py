"""Tests for the `KafkaClient` login context."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.config.check import check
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
    install_kafka_login(Configuration(with_keytab))
    assert os.environ[KEYTAB_VARIABLE] == str(keytab)
    install_kafka_login(Configuration(WITHOUT_CACHE))  # as in a container to which it was shipped
