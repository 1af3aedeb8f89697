"""The servers that scripts/services starts, including their isolation from other local users."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from database_server import DatabaseServer
from ports import free_port
from requirements import skip_if_unavailable
from services import SERVICES, Service, service_directory
from stranger import as_other_user

pytestmark = [pytest.mark.integration, pytest.mark.external]


def _logs_in(port: int, user: str) -> str:
    """Try to log in to PostgreSQL without a password, and return the error message, if any."""
    import psycopg

    try:
        psycopg.connect(host="127.0.0.1", port=port, user=user, dbname="postgres").close()
    except psycopg.OperationalError as error:
        return str(error)
    return ""


def test_postgresql_does_not_allow_command_execution(postgresql: DatabaseServer) -> None:
    for user in ("flow", "postgres"):
        assert "password" in as_other_user(_logs_in, postgresql.port, user)
    # A client that has the password is not a superuser either.
    postgresql.query("CREATE TABLE IF NOT EXISTS said (line TEXT)")
    with pytest.raises(Exception, match="must be superuser|pg_execute_server_program"):
        postgresql.query("COPY said FROM PROGRAM 'id'")


@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_servers_run_without_root_privileges(postgresql: DatabaseServer, redis: Service) -> None:
    for server in (postgresql, redis):
        process = psutil.Process(int((server.directory / "pid").read_text()))
        assert 0 not in process.uids()
        status = Path(f"/proc/{process.pid}/status").read_text()
        assert "CapEff:\t0000000000000000" in status and "CapPrm:\t0000000000000000" in status
        with pytest.raises(AssertionError):  # other users cannot read the data or the password
            as_other_user(os.listdir, str(server.directory / "data"))
        with pytest.raises(AssertionError):
            as_other_user(Path.read_text, server.directory / "password")


def test_service_does_not_start_if_its_data_directory_was_created_without_authentication() -> None:
    with service_directory() as directory:
        (directory / "redis" / "data").mkdir(parents=True)
        done = _services(directory, "start", "redis")
    assert done.returncode == 1 and "without authentication" in done.stderr


def _services(directory: Path, *words: str, **settings: str) -> subprocess.CompletedProcess[str]:
    environ = {**os.environ, "FLOW_SERVICES_DIR": str(directory), **settings}
    result = subprocess.run([str(SERVICES), *words], env=environ, capture_output=True, text=True)
    skip_if_unavailable(result)
    return result


def _databases_after_printed_commands(output: str, directory: Path) -> str:
    """Run the commands that `start` printed, then return the Metastore's databases."""
    commands = [line for line in output.splitlines() if line.startswith("    ")]
    (conf_dir,) = re.findall(r"'hive-conf-dir' = '(.*)'", output)
    program = (
        "from flowyarn.hadoop.metastore.client import *; "
        f"print(*Metastore(MetastoreSettings.of('{conf_dir}')).databases())"
    )
    script = "\n".join([*commands, f'{sys.executable} -c "{program}"'])
    environ = {**os.environ, "KRB5CCNAME": f"FILE:{directory}/tickets"}
    return subprocess.check_output(["bash", "-ec", script], env=environ, text=True).strip()


@pytest.mark.extended
def test_single_command_starts_metastore_with_kerberos(tmp_path: Path) -> None:
    """Later commands use Kerberos without the `--kerberos` option."""
    name = "hive-metastore"
    with service_directory() as directory:
        try:
            port = str(free_port(count=2))
            first = _services(directory, "start", name, "--kerberos", FLOW_SERVICES_PORT=port)
            assert first.returncode == 0, first.stderr
            assert _databases_after_printed_commands(first.stdout, tmp_path) == "default"
            assert "kinit" in _services(directory, "status", name).stdout
            other = _services(directory, "start", name, HIVE_VERSION="4.0.1")
            assert other.returncode == 1 and "created by Hive 3.1.3, not 4.0.1" in other.stderr
            for service in (name, "kerberos"):
                assert "is stopped" in _services(directory, "stop", service).stdout
            restarted = _services(directory, "start", name)
            assert restarted.returncode == 0, restarted.stderr
            assert _databases_after_printed_commands(restarted.stdout, tmp_path) == "default"
        finally:
            for service in (name, "kerberos"):
                _services(directory, "stop", service)


def test_kerberos_option_is_rejected_where_it_has_no_effect(metastore: Service) -> None:
    directory = metastore.directory.parent
    done = _services(directory, "start", "hive-metastore", "--kerberos")
    assert done.returncode == 1 and "was created without Kerberos" in done.stderr
    assert not (directory / "kerberos").exists()
    for words in (("start", "redis"), ("stop", "hive-metastore")):
        done = _services(directory, *words, "--kerberos")
        assert done.returncode == 1 and "usage:" in done.stderr
