"""Tests for locating the logs of an application whose details YARN hides."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.logs.source import YarnLogs
from flowyarn.errors import ClusterError

ID = "application_1_0001"
#: The application report that YARN returns to a user without view permission.
HIDDEN = {"id": ID, "user": "me", "state": "RUNNING", "startedTime": 0}


class JobManager:
    """A fake JobManager REST client that serves a one-line log."""

    url = "http://master:1"

    def get(self, path: str) -> Any:
        return {"taskmanagers": []}

    def fetch(self, path: str) -> Any:
        if "/log" not in path:
            raise ClusterError("no such file")
        return SimpleNamespace(body=b"text", headers={"x-flow-log-size": "4"})


def test_logs_are_fetched_from_the_job_manager_if_the_user_lacks_yarn_view_permission(
    yarn: Any, hadoop: HadoopConfiguration
) -> None:
    yarn.answers[f"/apps/{ID}"] = {"app": HIDDEN}
    messages: list[str] = []
    logs = YarnLogs(hadoop, ID, messages.append, rest=lambda: JobManager())  # type: ignore[arg-type,return-value]
    (file,) = logs.poll().files
    assert (file.name, b"".join(file.read(0))) == ("jobmanager.log", b"text")
    yarn.answers[f"/apps/{ID}"] = {"app": {**HIDDEN, "state": "FINISHED"}}
    assert logs.poll().ended
    assert messages == [f"{ID} has ended; `flow logs` shows its last lines"]


def test_logs_of_an_ended_application_are_sought_on_hdfs_if_yarn_denies_view_permission(
    yarn: Any, hadoop: HadoopConfiguration, monkeypatch: pytest.MonkeyPatch
) -> None:
    yarn.answers[f"/apps/{ID}"] = {"app": {**HIDDEN, "state": "FINISHED"}}
    logs = YarnLogs(hadoop, ID, print)
    first = logs.poll()
    assert first.settling and not first.ended  # Log aggregation may still be pending.
    monkeypatch.setattr("flowyarn.deployment.yarn.logs.source.COLLECT_TIMEOUT_S", 0.0)
    with pytest.raises(ClusterError, match="the logs of .* are no longer available"):
        logs.poll()
