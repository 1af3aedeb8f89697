"""Tests of the Kerberos files that are shipped to all YARN containers."""

from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.deployment.yarn.kerberos_files import shared_kerberos_files
from flowyarn.errors import ConfigurationError

KEYTAB, CONTEXTS = "security.kerberos.login.keytab", "security.kerberos.login.contexts"
CONF = "security.kerberos.krb5-conf.path"


def shipped(directory: Path, options: dict[str, str]) -> list[str]:
    """Return the contents of the shipped files."""
    files = shared_kerberos_files(Configuration(options), directory)
    assert all(Path(path).stat().st_mode & 0o077 == 0 for path in files.values())
    return [Path(path).read_text() for path in files.values()]


@pytest.mark.parametrize(
    ("contexts", "is_shipped"),
    [("", False), ("Client", False), ("KafkaClient", True), ("Client, KafkaClient", True)],
)
def test_keytab_is_shipped_only_with_the_kafka_login_context(
    tmp_path: Path, contexts: str, is_shipped: bool
) -> None:
    (tmp_path / "mine").write_text("keys")
    contents = shipped(tmp_path, {KEYTAB: str(tmp_path / "mine"), CONTEXTS: contexts})
    assert ("keys" in contents) == is_shipped


@pytest.mark.parametrize("key", [KEYTAB, CONF])
def test_missing_file_is_reported(tmp_path: Path, key: str) -> None:
    with pytest.raises(ConfigurationError, match="/missing cannot be read"):
        shipped(tmp_path, {key: "/missing", CONTEXTS: "KafkaClient"})


def test_included_files_are_inlined_in_the_configuration(tmp_path: Path) -> None:
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d" / "realms").write_text("[realms]\n")
    (tmp_path / "conf.d" / "realms.rpmsave").write_text("[ignored]\n")
    (tmp_path / "main").write_text(f"[libdefaults]\nincludedir {tmp_path}/conf.d/\nrdns=false\n")
    [text] = shipped(tmp_path, {CONF: str(tmp_path / "main")})
    assert text.split() == ["[libdefaults]", "[realms]", "[libdefaults]", "rdns=false"]
