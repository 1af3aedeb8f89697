import signal
from types import SimpleNamespace
from typing import Any

import pytest

from flowyarn.deployment.yarn import session
from flowyarn.errors import AuthenticationError, ClusterError, ClusterUnreachableError


def test_attached_session_survives_status_polling_errors_and_prints_each_error_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    over = SimpleNamespace(ended=True, final_status="KILLED", diagnostics="by somebody")
    answers: list[Any] = [
        ClusterUnreachableError("the ResourceManager cannot be reached"),
        ClusterUnreachableError("the ResourceManager cannot be reached"),
        SimpleNamespace(ended=False),
        AuthenticationError("your Kerberos ticket has expired"),
        over,
    ]

    class Cluster:
        application_id = "application_1_0001"

        def report(self) -> Any:
            answer = answers.pop(0)
            if isinstance(answer, Exception):
                raise answer
            return answer

        def gone_error(self, report: Any) -> ClusterError:
            return ClusterError(f"{self.application_id} has ended ({report.final_status})")

    monkeypatch.setattr(session, "WATCH_S", 0)
    with pytest.raises(ClusterError, match=r"application_1_0001 has ended \(KILLED\)"):
        session.run_attached(Cluster(), lambda: None)  # type: ignore[arg-type]
    stderr = capsys.readouterr().err
    assert stderr.count("cannot be reached") == 1 and stderr.count("ticket has expired") == 1


@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_termination_signal_stops_an_attached_session_cluster(
    monkeypatch: pytest.MonkeyPatch, signal_number: signal.Signals
) -> None:
    """Uses a fake cluster;
    tests/e2e/test_yarn_session.py stops a real
    session.
    """
    done: list[object] = []

    class Cluster:
        application_id = "application_1_0001"

        def stop(self) -> None:
            done.append("stopped")

        def report(self) -> None:
            """Return None, as for an application that no longer exists."""

    monkeypatch.setattr(session, "detach_from_terminal", done.append)
    before = signal.signal(
        signal_number, signal.SIG_DFL
    )  # The test runner may be ignoring this signal.
    try:
        assert session.run_attached(Cluster(), lambda: signal.raise_signal(signal_number)) == 0  # type: ignore[arg-type]
        assert signal.getsignal(signal_number) is signal.SIG_DFL
    finally:
        signal.signal(signal_number, before)
    assert done == [signal_number, "stopped"]
