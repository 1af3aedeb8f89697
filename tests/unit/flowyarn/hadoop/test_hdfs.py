import os
import time
from pathlib import Path
from typing import Any

import pytest
from hdfs_native.error import HdfsError, InvalidArgument, RPCError

from flowyarn.errors import AuthenticationError, ClusterUnreachableError, ConfigurationError
from flowyarn.hadoop import hdfs
from flowyarn.hadoop.hdfs import (
    HdfsNotFoundError,
    HdfsPermissionError,
    HdfsQuotaError,
    SafeModeError,
    filesystem,
    translated,
    write_atomically,
)
from flowyarn.hadoop.security.tokens import FILE_VARIABLE, RENEWED_VARIABLE

SAFE_MODE = RPCError("RPC error: org.apache.hadoop.hdfs.server.namenode.SafeModeException Cannot")


@pytest.mark.parametrize(
    ("error", "kind", "words"),
    [
        (FileNotFoundError("/x"), HdfsNotFoundError, "does not exist"),
        (SAFE_MODE, SafeModeError, "safe mode"),
        (
            PermissionError('Permission denied: user=a, access=WRITE, inode="/"\n\tat org.x'),
            HdfsPermissionError,
            "denies",
        ),
        (
            RPCError(
                "RPC error: org.apache.hadoop.hdfs.protocol.DSQuotaExceededException The "
                "DiskSpace quota of /user/a is exceeded: quota = 1 B\n\tat org.x"
            ),
            HdfsQuotaError,
            "quota",
        ),
        (OSError("Connection refused (os error 111)"), ClusterUnreachableError, "reached"),
        (InvalidArgument("invalid argument: No NameNode hosts found"), ConfigurationError, "known"),
    ],
)
def test_hdfs_client_errors_become_flowyarn_errors_without_java_stack_traces(
    error: Exception, kind: type, words: str
) -> None:
    ours = translated(error, "hdfs://h/x")
    assert type(ours) is kind
    assert words in ours.message
    assert "\tat " not in str(ours)
    assert "RPC error" not in str(ours) and "org.apache" not in str(ours)


def test_permission_error_hints_at_missing_home_directory() -> None:
    template = 'Permission denied: user=a, access=WRITE, inode="{}":root:supergroup:drwxr-xr-x'
    home, other = (
        translated(PermissionError(template.format(path)), "x") for path in ("/user", "/data")
    )
    assert home.detail == (
        'Permission denied: user=a, access=WRITE, inode="/user":root:supergroup:drwxr-xr-x'
    )
    assert "no home directory" in (home.hint or "")
    assert "no home directory" not in (other.hint or "")


def test_not_found_error_is_a_file_not_found_error() -> None:
    assert isinstance(translated(FileNotFoundError("/x"), "x"), FileNotFoundError)


def test_hdfs_client_needs_no_jvm() -> None:
    assert type(filesystem("hdfs://127.0.0.1:1")).__module__ != "pyarrow"
    with pytest.raises(ConfigurationError, match="nameservice"):
        filesystem("hdfs://nameservice")


def test_url_without_a_namenode_is_rejected_if_there_is_no_hadoop_configuration(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name in ("HADOOP_CONF_DIR", "HADOOP_HOME"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(ConfigurationError, match="which HDFS cluster hdfs:/// refers to"):
        filesystem("hdfs:///x")


def test_unknown_scheme_is_rejected() -> None:
    with pytest.raises(ConfigurationError, match="nonsense"):
        filesystem("nonsense://x")


def test_atomic_write_replaces_the_file_and_leaves_no_temporary_file(tmp_path: Path) -> None:
    local = filesystem(f"file://{tmp_path}")
    write_atomically(local, str(tmp_path / "f"), b"one")
    write_atomically(local, str(tmp_path / "f"), b"two")
    assert [path.name for path in tmp_path.iterdir()] == ["f"]
    assert (tmp_path / "f").read_bytes() == b"two"


@pytest.mark.parametrize(
    ("error", "left"), [(HdfsQuotaError, 0), (SafeModeError, 1), (ClusterUnreachableError, 1)]
)
def test_failed_atomic_write_cleans_up_unless_the_deletion_would_wait_too(
    error: type[Exception], left: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise error("failed")

    local = filesystem(f"file://{tmp_path}")
    monkeypatch.setattr(local, "mv", fail)
    with pytest.raises(error):
        write_atomically(local, str(tmp_path / "f"), b"one")
    assert len(list(tmp_path.iterdir())) == left


@pytest.mark.parametrize(
    "message",
    [
        "GSSAPI error: GSS_S_NO_CRED 39756033 No credentials were supplied",
        "No valid SASL mechanism found",
        "fatal RPC error: org.apache.hadoop.security.token.SecretManager$InvalidToken is expired",
    ],
)
def test_authentication_error_reports_whether_a_kerberos_ticket_or_a_token_is_missing(
    message: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/none")
    monkeypatch.delenv(FILE_VARIABLE, raising=False)
    client = translated(HdfsError(message), "hdfs://h/x")
    assert isinstance(client, AuthenticationError) and "no Kerberos ticket" in client.message
    monkeypatch.setenv(FILE_VARIABLE, "a file of tokens")
    container = translated(HdfsError(message), "hdfs://h/x")
    assert isinstance(container, AuthenticationError) and "token for HDFS" in container.message
    assert container.suppresses_restarts and "login.keytab" in (container.hint or "")
    monkeypatch.setenv(RENEWED_VARIABLE, "1")
    renewed = translated(HdfsError(message), "hdfs://h/x")
    assert isinstance(renewed, AuthenticationError) and "token for HDFS" in renewed.message
    assert not renewed.suppresses_restarts and "login.keytab" not in (renewed.hint or "")


def test_operation_is_retried_until_a_timeout_while_hdfs_is_in_safe_mode(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    tries: list[str] = []
    pauses: list[float] = []

    class NameNode:
        owner_pid = os.getpid()

        def unstrip_protocol(self, path: str) -> str:
            return f"hdfs://h{path}"

        def mkdir(self, path: str) -> str:
            tries.append(path)
            if len(tries) < 3 or path == "/never":
                raise SAFE_MODE
            return path

    monkeypatch.setattr(time, "sleep", pauses.append)
    mkdir = hdfs._translating(NameNode.mkdir)
    assert mkdir(NameNode(), "/x") == "/x"
    assert pauses == [1, 1]
    assert capsys.readouterr().err.count("HDFS is in safe mode; waiting") == 1
    with pytest.raises(SafeModeError, match="cannot modify hdfs://h/never because"):
        mkdir(NameNode(), "/never")
    assert sum(pauses) == 2 + hdfs.SAFE_MODE_TIMEOUT_S


def test_request_is_retried_once_after_connection_reset() -> None:
    answers: list[Any] = [OSError("connection reset"), 1, FileNotFoundError(), 2]

    def ask() -> int:
        answer = answers.pop(0)
        if isinstance(answer, OSError):
            raise answer
        return int(answer)

    assert hdfs.retry_once(ask) == 1
    with pytest.raises(FileNotFoundError):
        hdfs.retry_once(ask)
    assert answers == [2]
