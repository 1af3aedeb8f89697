from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest
from deadline import DEADLINE_S

from flowyarn_engine.jobmanager.drivers import yarn, yarn_rest
from flowyarn_engine.jobmanager.drivers.yarn import YarnApplication, YarnDriver

MEMORY = "killed by YARN for using too much memory"


class Application:
    """A fake Skein ApplicationMaster whose only container runs until `exit_message` is set."""

    exit_message = ""

    async def call(self, work: Any) -> Any:
        return work()

    def add_container(self, environ: dict[str, str]) -> str:
        return "taskmanager_0"

    def containers(self, *, ended: bool = False) -> list[Any]:
        if ended != bool(self.exit_message):
            return []
        container = SimpleNamespace(
            id="taskmanager_0",
            state="FAILED" if self.exit_message else "RUNNING",
            exit_message=self.exit_message,
            yarn_container_id="container_1_0001_01_000002",
            yarn_node_http_address="node:8042",
        )
        return [container]


class Listener:
    def __init__(self) -> None:
        self.runs = asyncio.Event()
        self.reasons: list[str] = []

    def allocated(self, worker_id: str, host: str) -> None:
        self.runs.set()

    def ended(self, worker_id: str, reason: str) -> None:
        self.reasons.append(reason)

    def waits(self, reason: str) -> None: ...


@pytest.mark.slow(except_for=["a busy node notices late"])
@pytest.mark.parametrize(
    ("answers", "explained"),
    [
        pytest.param(["", "", "", MEMORY], MEMORY, id="a busy node notices late"),
        pytest.param([""] * 100, "", id="it lives"),
        pytest.param([None], "", id="there is no node any more"),
    ],
)
def test_driver_polls_the_node_manager_for_the_container_exit_reason(
    monkeypatch: pytest.MonkeyPatch, answers: list[str | None], explained: str
) -> None:
    late_s = 0.0

    def a_second_later(node_http: str, container_id: str) -> str | None:
        nonlocal late_s
        late_s += 1
        return answers.pop(0)

    async def run() -> None:
        loop = asyncio.get_running_loop()
        real_time = loop.time
        monkeypatch.setattr(loop, "time", lambda: real_time() + late_s)
        monkeypatch.setattr(yarn_rest, "container_end", a_second_later)
        application = cast(YarnApplication, Application())
        driver = YarnDriver(
            application,
            {},
            memory_mib=512,
            application_id="application_1_0001",
            resource_managers=[],
        )
        listener = Listener()
        driver.start(listener)
        driver.request("tm-1")
        await listener.runs.wait()
        assert await driver.explain("tm-1") == explained
        await driver.close()

    asyncio.run(run())
    assert late_s < 20


def test_preemption_is_reported_after_the_container_was_released() -> None:
    application, listener = Application(), Listener()

    async def run() -> None:
        driver = YarnDriver(
            cast(YarnApplication, application),
            {},
            memory_mib=512,
            application_id="application_1_0001",
            resource_managers=[],
        )
        driver.start(listener)
        driver.request("tm-1")
        await listener.runs.wait()
        driver.release("tm-1")
        application.exit_message = "Container preempted by scheduler"
        async with asyncio.timeout(DEADLINE_S):
            while not listener.reasons:
                await asyncio.sleep(0.01)
        await driver.close()

    asyncio.run(run())
    assert listener.reasons == ["preempted by YARN's scheduler"]


def test_exit_reason_is_read_from_skein_if_the_node_manager_does_not_know_the_container(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    application = Application()

    def forgotten(node_http: str, container_id: str) -> str:
        application.exit_message = MEMORY
        return ""

    async def run() -> None:
        monkeypatch.setattr(yarn_rest, "container_end", forgotten)
        monkeypatch.setattr(yarn, "POLL_QUIET_S", 0.01)
        driver = YarnDriver(
            cast(YarnApplication, application),
            {},
            memory_mib=512,
            application_id="application_1_0001",
            resource_managers=[],
        )
        listener = Listener()
        driver.start(listener)
        driver.request("tm-1")
        await listener.runs.wait()
        assert await driver.explain("tm-1") == ""
        assert listener.reasons == [MEMORY]
        await driver.close()

    asyncio.run(run())
