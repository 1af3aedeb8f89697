"""Tests of the Kubernetes driver with a fake API server. tests/e2e uses a real server."""

from __future__ import annotations

import asyncio
import queue
from collections.abc import Iterator
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.kubernetes.api import KubernetesError
from flowyarn.kubernetes.pods import avoiding_nodes
from flowyarn_engine.jobmanager.drivers.kubernetes import KubernetesDriver

TEMPLATE = {
    "metadata": {"labels": {"app": "mine"}},
    "spec": {"containers": [{"name": "main", "env": [{"name": "A", "value": "1"}]}]},
}


class Api:
    """A fake API server that stores the driver's pods and emits the events that a test queues."""

    def __init__(self) -> None:
        self.pods: dict[str, dict[str, Any]] = {}
        self.deleted: list[str] = []
        self.events: queue.Queue[tuple[str, dict[str, Any]] | None] = queue.Queue()
        self.refusal = ""

    def create(self, kind: str, body: dict[str, Any]) -> dict[str, Any]:
        if self.refusal:
            raise KubernetesError(self.refusal)
        self.pods[body["metadata"]["name"]] = body
        return body

    def get(self, kind: str, name: str) -> dict[str, Any] | None:
        return self.pods.get(name)

    def delete(self, kind: str, name: str) -> None:
        self.pods.pop(name, None)
        self.deleted.append(name)

    def watch(self, kind: str, selector: str) -> Iterator[tuple[str, dict[str, Any]]]:
        yield "LIST", {"items": [pod_at(name) for name in self.pods]}
        while (event := self.events.get()) is not None:
            yield event


class Listener:
    """A listener that records the driver's notifications."""

    def __init__(self) -> None:
        self.events: list[tuple[str, ...]] = []

    def allocated(self, worker_id: str, host: str) -> None:
        self.events.append(("allocated", worker_id, host))

    def ended(self, worker_id: str, reason: str) -> None:
        self.events.append(("ended", worker_id, reason))

    def waits(self, reason: str) -> None:
        self.events.append(("waits", reason))

    async def hears(self, *words: str) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while words not in self.events:
                await asyncio.sleep(0.005)


def pod_at(name: str, node: str = "", **status: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": name},
        "spec": {"nodeName": node, "containers": []},
        "status": status,
    }


def ended(name: str, **terminated: Any) -> dict[str, Any]:
    return pod_at(name, "n1", containerStatuses=[{"state": {"terminated": terminated}}])


class Running:
    """An async context manager that runs a driver with a fake API server and listener."""

    def __init__(self) -> None:
        self.api, self.listener = Api(), Listener()
        self.driver = KubernetesDriver(
            self.api,  # type: ignore[arg-type]
            TEMPLATE,
            environ={"FLOW_JOBMANAGER": "10.0.0.1:6123"},
            owner={"name": "mine"},
            selector="app=mine",
        )

    async def __aenter__(self) -> Running:
        self.driver.start(self.listener)
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.driver.close()
        self.api.events.put(None)


async def until(condition: Any) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while not condition():
            await asyncio.sleep(0.005)


def test_worker_runs_as_a_pod_owned_by_the_cluster() -> None:
    async def run() -> None:
        async with Running() as it:
            it.driver.request("tm-1")
            await until(lambda: "tm-1" in it.api.pods)
            pod = it.api.pods["tm-1"]
            assert pod["metadata"]["ownerReferences"] == [{"name": "mine"}]
            variables = {
                variable["name"]: variable["value"]
                for variable in pod["spec"]["containers"][0]["env"]
            }
            assert variables == {"A": "1", "FLOW_JOBMANAGER": "10.0.0.1:6123", "FLOW_TM_ID": "tm-1"}
            it.api.events.put(("MODIFIED", pod_at("tm-1", "n1")))
            await it.listener.hears("allocated", "tm-1", "n1")
            it.driver.release("tm-1")
            await until(lambda: it.api.deleted == ["tm-1"])
            it.api.events.put(("DELETED", pod_at("tm-1")))
            assert not [event for event in it.listener.events if event[0] == "ended"]

    asyncio.run(run())


def test_unschedulable_pod_message_is_reported_as_the_waiting_reason() -> None:
    async def run() -> None:
        async with Running() as it:
            it.driver.request("tm-1")
            await until(lambda: "tm-1" in it.api.pods)
            unscheduled = {"type": "PodScheduled", "status": "False"}
            reason = "0/3 nodes are available: 3 Insufficient memory. preemption: none"
            pending = pod_at("tm-1", conditions=[{**unscheduled, "message": reason}])
            it.api.events.put(("MODIFIED", pending))
            short = "cannot schedule the pod: 0/3 nodes are available: 3 Insufficient memory"
            await it.listener.hears("waits", short)
            it.api.events.put(("MODIFIED", pod_at("tm-1", "n1")))
            await it.listener.hears("waits", "")

    asyncio.run(run())


@pytest.mark.parametrize("told_first", [True, False])
def test_driver_reports_the_pod_exit_reason_of_a_lost_task_manager(told_first: bool) -> None:
    """Either the API server or the broken connection may signal the loss first."""

    async def run() -> None:
        async with Running() as it:
            it.driver.request("tm-1")
            await until(lambda: "tm-1" in it.api.pods)
            end = ("MODIFIED", ended("tm-1", exitCode=3, message="error: no disk\nHint: more"))
            if told_first:
                it.api.events.put(end)
                await it.listener.hears("ended", "tm-1", "ended with exit code 3: error: no disk")
                explanation = await it.driver.explain("tm-1")
            else:
                asking = asyncio.ensure_future(it.driver.explain("tm-1"))
                await asyncio.sleep(0)
                it.api.events.put(end)
                explanation = await asking
            assert explanation == "ended with exit code 3: error: no disk"
            await until(lambda: it.api.deleted == ["tm-1"])
            assert await it.driver.explain("tm-1") == explanation
            assert await it.driver.explain("another") == ""

    asyncio.run(run())


def test_rejected_pod_is_reported_as_an_ended_worker() -> None:
    async def run() -> None:
        async with Running() as it:
            it.api.refusal = "exceeded quota: pods=3"
            it.driver.request("tm-1")
            await it.listener.hears("ended", "tm-1", "exceeded quota: pods=3")

    asyncio.run(run())


def test_pod_deleted_between_watches_is_detected() -> None:
    async def run() -> None:
        async with Running() as it:
            it.driver.request("tm-1")
            await until(lambda: it.driver._workers["tm-1"].exists)
            del it.api.pods["tm-1"]
            it.api.events.put(None)  # End this watch, so the driver starts another.
            await it.listener.hears("ended", "tm-1", "the pod no longer exists")

    asyncio.run(run())


def test_avoided_nodes_narrow_every_term_of_the_templates_node_affinity() -> None:
    key = "requiredDuringSchedulingIgnoredDuringExecution"
    zones = [{"matchExpressions": [{"key": zone, "operator": "Exists"}]} for zone in "ab"]
    spec = {"affinity": {"nodeAffinity": {key: {"nodeSelectorTerms": zones}}}}
    fields = [{"key": "metadata.name", "operator": "NotIn", "values": [node]} for node in "xy"]
    required = avoiding_nodes(spec, {"y", "x"}, is_required=True)["affinity"]["nodeAffinity"]
    assert required == {key: {"nodeSelectorTerms": [{**z, "matchFields": fields} for z in zones]}}
    preferred = avoiding_nodes(spec, {"y", "x"}, is_required=False)["affinity"]["nodeAffinity"]
    assert preferred == {
        key: {"nodeSelectorTerms": zones},
        "preferredDuringSchedulingIgnoredDuringExecution": [
            {"weight": 100, "preference": {"matchFields": fields}}
        ],
    }
