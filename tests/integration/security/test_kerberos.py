"""Kerberos against a real KDC: principals, errors for missing tickets, and SPNEGO."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from hadoop import wait_until
from kdc import REALM, Kdc
from requirements import require

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.skein_client import SkeinDriver
from flowyarn.errors import AuthenticationError, ClusterError, ConfigurationError
from flowyarn.hadoop.security import gssapi, kerberos
from flowyarn.hadoop.web_client import HadoopWebClient

# skein leaks an open file if its JVM fails to start.
pytestmark = [
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.external,
]


@pytest.fixture(scope="module")
def kdc(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kdc]:
    require("krb5kdc", "kadmin.local", "kinit")
    started = Kdc(tmp_path_factory.mktemp("kerberos"))
    yield started
    started.stop()


@pytest.fixture(autouse=True)
def _no_ticket(kdc: Kdc, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("KRB5_CONFIG", str(kdc.realm.configuration))
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/ticket")
    # A keytab login changes this variable. Set it here so that monkeypatch restores it.
    monkeypatch.setenv("KRB5_CLIENT_KTNAME", "FILE:/none")
    yield
    gc.collect()  # trigger skein's warnings within this test


@pytest.mark.parametrize("kind", ["FILE", "DIR"])
def test_ticket_is_copied_from_any_cache_type_to_file_cache(
    kdc: Kdc, tmp_path: Path, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache = f"{kind}:{tmp_path}/{'tickets' if kind == 'DIR' else 'ticket'}"
    (tmp_path / "tickets").mkdir(mode=0o700)
    assert kdc.log_in("alice", cache) == 0
    monkeypatch.setenv("KRB5CCNAME", cache)
    assert kerberos.principal() == f"alice@{REALM}"
    gssapi.copy_ticket(str(tmp_path / "copy"))
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/copy")
    assert kerberos.principal() == f"alice@{REALM}"


def test_jvm_that_submits_to_yarn_receives_the_kerberos_ticket_and_krb5_conf(
    kdc: Kdc, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A stub `java` script records its arguments and its ticket cache."""
    java = tmp_path / "java"
    java.write_text(f'#!/bin/sh\necho "$@" > {tmp_path}/said; klist >> {tmp_path}/said; exit 1\n')
    (tmp_path / "yarn").write_text("#!/bin/sh\n")
    for command in (java, tmp_path / "yarn"):
        command.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.delenv("JAVA_HOME", raising=False)
    (tmp_path / "tickets").mkdir(mode=0o700)
    monkeypatch.setenv("KRB5CCNAME", f"DIR:{tmp_path}/tickets")
    with SkeinDriver.start(kerberos=True) as driver, pytest.raises(AuthenticationError):
        driver.started()
    assert kdc.log_in("alice", os.environ["KRB5CCNAME"]) == 0
    with SkeinDriver.start(kerberos=True) as driver, pytest.raises(ClusterError):
        driver.started()
    output = (tmp_path / "said").read_text()
    assert f"-Djava.security.krb5.conf={kdc.realm.configuration}" in output
    assert "Ticket cache: FILE:" in output and f"alice@{REALM}" in output


def test_missing_and_expired_tickets_raise_different_errors(kdc: Kdc) -> None:
    with pytest.raises(AuthenticationError, match="you have no Kerberos ticket"):
        kerberos.principal()
    assert kdc.log_in("alice", os.environ["KRB5CCNAME"], "-l", "1s") == 0

    def expired() -> str:
        try:
            return "" if kerberos.principal() else "no principal"
        except AuthenticationError as error:
            return error.message

    assert wait_until(expired, "the ticket ends") == "your Kerberos ticket has expired"


def test_hadoop_user_is_derived_from_principal(kdc: Kdc, tmp_path: Path) -> None:
    (tmp_path / "core-site.xml").write_text(
        "<configuration><property><name>hadoop.security.authentication</name>"
        "<value>kerberos</value></property></configuration>"
    )
    environ = {"HADOOP_CONF_DIR": str(tmp_path), "HADOOP_USER_NAME": "mallory"}
    with pytest.raises(AuthenticationError, match="`kinit` to get a ticket"):
        HadoopConfiguration.load(environ)
    assert kdc.log_in("bob", os.environ["KRB5CCNAME"]) == 0
    assert HadoopConfiguration.load(environ).user == "bob"


def test_keytab_login_needs_no_ticket(kdc: Kdc) -> None:
    services = str(kdc.realm.services)
    kerberos.log_in(services, f"HTTP/localhost@{REALM}", None)
    assert kerberos.principal() == f"HTTP/localhost@{REALM}"  # not the keytab's first entry
    with pytest.raises(AuthenticationError, match="login failed for carol in"):
        kerberos.log_in(services, "carol", None)
    with pytest.raises(ConfigurationError, match="/none cannot be read"):
        kerberos.log_in("/none", None, None)


class Guarded(BaseHTTPRequestHandler):
    """Requires SPNEGO authentication, like Hadoop's web endpoints."""

    def do_PUT(self) -> None:
        proof = self.headers.get("Authorization", "")
        data = self.rfile.read(int(self.headers["Content-Length"]))
        if proof.startswith("Negotiate YII"):
            self.send_response(200)
        else:
            self.send_response(401)
            self.send_header("WWW-Authenticate", "Negotiate")
            data = b""
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *args: object) -> None:
        pass


def test_web_client_answers_spnego_challenge(kdc: Kdc) -> None:
    server = HTTPServer(("127.0.0.1", 0), Guarded)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        url = f"http://127.0.0.1:{server.server_port}/"
        with pytest.raises(gssapi.GssError):
            HadoopWebClient().request("PUT", url, DEADLINE_S, b"body")
        assert kdc.log_in("alice", os.environ["KRB5CCNAME"]) == 0
        with HadoopWebClient().request("PUT", url, DEADLINE_S, b"body") as answer:
            assert answer.read() == b"body"
        keytab = gssapi.Keytab(str(kdc.realm.keytab("bob")), "", f"{os.environ['KRB5CCNAME'][5:]}2")
        with HadoopWebClient(keytab).request("PUT", url, DEADLINE_S, b"body") as answer:
            assert answer.read() == b"body"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_standalone_process_and_its_children_log_in_with_the_keytab(
    kdc: Kdc, tmp_path: Path
) -> None:
    (tmp_path / "flow-conf.yaml").write_text(f"{kerberos.KEYTAB_KEY}: {kdc.realm.keytab('bob')}")
    program = (
        "import subprocess, sys\n"
        "from flowyarn_engine.entrypoint.process import run_process\n"
        "async def main(*_): subprocess.run('klist', check=True)\n"
        "sys.exit(run_process('taskmanager', main))"
    )
    command = [sys.executable, "-c", program, "--configDir", str(tmp_path)]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert f"Default principal: bob@{REALM}" in ran.stdout, ran.stderr
