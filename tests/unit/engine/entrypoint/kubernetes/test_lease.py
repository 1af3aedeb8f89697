"""Tests of Lease-based leader election with a fake API server.

The tests in tests/kubernetes use a real API server.
"""

from __future__ import annotations

import asyncio
import copy
import threading
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.common.configuration import Configuration
from flowyarn.errors import ClusterUnreachableError
from flowyarn.kubernetes.api import KubernetesError
from flowyarn_engine.entrypoint.kubernetes.lease import LeaseLeadership, lease_election

QUICK = {
    f"high-availability.kubernetes.leader-election.{key}": value
    for key, value in {
        "lease-duration": "1 s",
        "renew-deadline": "200 ms",
        "retry-period": "10 ms",
    }.items()
}
NO_EXPIRY = QUICK | {
    "high-availability.kubernetes.leader-election.lease-duration": "2 h",
    "high-availability.kubernetes.leader-election.renew-deadline": "1 h",
}


class Leases:
    """A fake API server that stores one Lease and rejects updates with a stale version."""

    def __init__(self) -> None:
        self.lease: dict[str, Any] | None = None
        self.is_away = False
        self._lock = threading.Lock()

    def get(self, kind: str, name: str) -> dict[str, Any] | None:
        if self.is_away:
            raise ClusterUnreachableError("away")
        return copy.deepcopy(self.lease)

    def create(self, kind: str, body: dict[str, Any]) -> None:
        self.replace(kind, {**body, "metadata": {**body["metadata"], "resourceVersion": 0}})

    def replace(self, kind: str, body: dict[str, Any]) -> None:
        with self._lock:
            version = self.lease["metadata"]["resourceVersion"] if self.lease else 0
            if body["metadata"]["resourceVersion"] != version:
                error = KubernetesError("changed")
                error.status = 409
                raise error
            self.lease = copy.deepcopy(body)
            self.lease["metadata"]["resourceVersion"] = version + 1


def candidate(leases: Leases, identity: str, options: dict[str, str] = QUICK) -> LeaseLeadership:
    return LeaseLeadership(leases, {"name": "mine"}, identity, Configuration(options))  # type: ignore[arg-type]


def test_standby_becomes_leader_as_soon_as_the_leader_releases_the_lease() -> None:
    async def run() -> None:
        leases = Leases()
        several = {name: candidate(leases, name, NO_EXPIRY) for name in "abc"}
        waiting = {asyncio.ensure_future(lease.win()): name for name, lease in several.items()}
        done, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        assert len(done) == 1 and leases.lease
        [first] = done
        assert leases.lease["spec"]["holderIdentity"] == waiting[first]
        assert await several[waiting[first]].is_still_leader()
        await several[waiting[first]].release()
        del waiting[first]
        done, _ = await asyncio.wait(
            waiting, return_when=asyncio.FIRST_COMPLETED, timeout=DEADLINE_S
        )
        assert [task.result() for task in done] == [True]  # the new leader had to wait
        assert leases.lease["spec"]["leaseTransitions"] >= 1
        for task in waiting:
            task.cancel()

    asyncio.run(run())


@pytest.mark.slow
def test_leader_that_cannot_renew_is_replaced_after_lease_expires() -> None:
    async def run() -> None:
        leases = Leases()
        first, second = candidate(leases, "a"), candidate(leases, "b")
        assert not await first.win()
        leases.is_away = True
        await asyncio.wait_for(first.lost.wait(), DEADLINE_S)
        leases.is_away = False
        assert await asyncio.wait_for(second.win(), DEADLINE_S)
        assert not await first.is_still_leader()
        await first.release()  # must not release the new leader's Lease
        assert await second.is_still_leader()

    asyncio.run(run())


def test_lease_is_released_on_context_exit() -> None:
    async def run() -> None:
        leases = Leases()
        async with lease_election(
            leases, {"name": "mine"}, "a", Configuration(NO_EXPIRY)
        ) as leadership:  # type: ignore[arg-type]
            await leadership.win()
        assert leases.lease and leases.lease["spec"]["holderIdentity"] == ""

    asyncio.run(run())
