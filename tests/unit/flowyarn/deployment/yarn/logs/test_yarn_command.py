"""Tests for parsing the output of `yarn logs` into log files."""

from __future__ import annotations

import io

import pytest

from flowyarn.deployment.yarn.logs import yarn_command
from flowyarn.deployment.yarn.logs.aggregated import UnknownFormatError
from flowyarn.errors import ClusterError

OUTPUT = b"""Container: container_1795475686483_0042_01_000001 on node-1_8041
LogAggregationType: AGGREGATED
====================================================================
LogType:jobmanager.log
LogLastModifiedTime:Mon Nov 23 23:31:42 +0000 2026
LogLength:27
LogContents:
one
LogType:not a header
x
End of LogType:jobmanager.log
*******************************************************************

Container: container_1795475686483_0042_01_000001 on node-1_8041
LogAggregationType: AGGREGATED
====================================================================
LogType:jobmanager.err
LogLastModifiedTime:Mon Nov 23 23:31:42 +0000 2026
LogLength:0
LogContents:

End of LogType:jobmanager.err
*******************************************************************

Container: container_1795475686483_0042_01_000002 on node-2_8041
LogAggregationType: AGGREGATED
====================================================================
LogType:taskmanager.log
LogLastModifiedTime:Mon Nov 23 23:31:42 +0000 2026
LogLength:4
LogContents:
two

End of LogType:taskmanager.log
"""


def test_yarn_logs_output_is_split_into_files_by_the_length_in_each_header() -> None:
    files = yarn_command.parse(io.BytesIO(OUTPUT))
    assert [(file.process.short, file.process.host, file.name, file.size) for file in files] == [
        ("jm", "node-1", "jobmanager.log", 27),
        ("jm", "node-1", "jobmanager.err", 0),
        ("tm-2", "node-2", "taskmanager.log", 4),
    ]
    assert b"".join(files[0].read(0)) == b"one\nLogType:not a header\nx\n"
    assert b"".join(files[0].read(25)) == b"x\n"
    assert b"".join(files[2].read(0)) == b"two\n"


def test_failed_fallback_to_the_yarn_logs_command_also_reports_the_original_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    cause = UnknownFormatError("the collected logs cannot be read", detail="lzo is not known")
    with pytest.raises(ClusterError, match="the collected logs cannot be read") as caught:
        yarn_command.logs_by_command("application_1_1", "anna", cause)
    assert "lzo is not known\ncould not fall back to `yarn logs`" in (caught.value.detail or "")
