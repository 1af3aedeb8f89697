"""JobManager leader election with a Kubernetes Lease.

The leader holds and renews the Lease. A standby takes over after it has seen the Lease unchanged
for the lease duration, measured by its own clock.

As with ZooKeeper (leader_election.py), the Lease only elects the leader. The job store
(jobmanager/storage/job_store.py) provides fencing by rejecting writes from a deposed leader.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from typing import Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn.kubernetes.api import KubernetesApi, KubernetesError
from flowyarn.kubernetes.layout import labels_of
from flowyarn.system.clock import SystemClock
from flowyarn_engine.rpc.zookeeper import LeaderAddress

logger = logging.getLogger(__name__)


class LeaseLeadership:
    """A `Leadership` backed by a Kubernetes Lease.

    Args:
        api: The Kubernetes API client.
        owner: The cluster's Deployment as an ownerReference. The Lease has the same name.
        identity: The holder identity of this process.
        configuration: Specifies the lease duration and the renewal interval.

    Attributes:
        lost: Set when this process may no longer be the leader.
    """

    def __init__(
        self,
        api: KubernetesApi,
        owner: Mapping[str, str],
        identity: str,
        configuration: Configuration,
    ) -> None:
        self.lost = asyncio.Event()
        self._api = api
        self._owner = owner
        self._name = owner["name"]
        self._identity = identity
        self._duration_s = configuration.get(options.HA_LEASE_DURATION).to_seconds()
        self._deadline_s = configuration.get(options.HA_LEASE_DEADLINE).to_seconds()
        self._retry_s = configuration.get(options.HA_LEASE_RETRY).to_seconds()
        self._seen: Any = None
        self._seen_at_s = 0.0
        self._renewing: asyncio.Task[None] | None = None

    async def win(self) -> bool:
        """Wait until this process is the leader, and return whether it was a standby first."""
        has_waited = False
        while not await self._try():
            if not has_waited:
                logger.info("Another JobManager is the leader; waiting as standby")
            has_waited = True
            await asyncio.sleep(self._retry_s)
        self._renewing = asyncio.ensure_future(self._renew())
        return has_waited

    async def announce(self, address: LeaderAddress) -> None:
        """Do nothing, because the address does not need to be published.

        Clients reach the leader because its pod is the only ready one. TaskManagers receive the
        address when they are started.
        """

    async def is_still_leader(self) -> bool:
        """Return whether Kubernetes confirms that this process still holds the Lease."""
        try:
            lease = await asyncio.to_thread(self._api.get, "lease", self._name)
        except ClusterError:
            return False
        return lease is not None and lease["spec"].get("holderIdentity") == self._identity

    async def release(self) -> None:
        """Release the Lease so that another JobManager can take over immediately."""
        if self._renewing is None:
            return
        self._renewing.cancel()
        with suppress(ClusterError):
            lease = await asyncio.to_thread(self._api.get, "lease", self._name)
            if lease is not None and lease["spec"].get("holderIdentity") == self._identity:
                lease["spec"]["holderIdentity"] = ""
                await asyncio.to_thread(self._api.replace, "lease", lease)

    async def _renew(self) -> None:
        """Keep renewing the Lease, and set `lost` when the renewal deadline is missed."""
        now = asyncio.get_running_loop().time
        renewed_at_s = now()
        while (left_s := renewed_at_s + self._deadline_s - now()) > 0:
            with suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await asyncio.sleep(self._retry_s)
                    if await self._try():
                        renewed_at_s = now()
        logger.warning("the Lease %s could not be renewed", self._name)
        self.lost.set()

    async def _try(self) -> bool:
        """Try to acquire or renew the Lease, and return whether that succeeded."""
        try:
            return await asyncio.to_thread(self._take, asyncio.get_running_loop().time())
        except KubernetesError as error:
            if error.status != 409:  # 409 means that another JobManager has changed the Lease first
                logger.warning("%s", error)
        except ClusterError as error:
            logger.warning("%s", error)
        return False

    def _take(self, now_s: float) -> bool:
        """Acquire or renew the Lease unless another process holds it. This call blocks."""
        now = datetime.fromtimestamp(SystemClock().now_ms() / 1000, UTC)
        updates = {
            "holderIdentity": self._identity,
            "leaseDurationSeconds": max(1, round(self._duration_s)),
            "renewTime": now.strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
        }
        lease = self._api.get("lease", self._name)
        if lease is None:
            metadata = {
                "name": self._name,
                "labels": labels_of(self._name),
                "ownerReferences": [self._owner],
            }
            body = {"metadata": metadata, "spec": {**updates, "acquireTime": updates["renewTime"]}}
            self._api.create("lease", body)
            return True
        spec = lease["spec"]
        holder = spec.get("holderIdentity")
        if (seen := (holder, spec.get("renewTime"))) != self._seen:
            self._seen, self._seen_at_s = seen, now_s
        if holder != self._identity:
            if holder and now_s < self._seen_at_s + spec["leaseDurationSeconds"]:
                return False
            updates["acquireTime"] = updates["renewTime"]
            updates["leaseTransitions"] = spec.get("leaseTransitions", 0) + 1
        self._api.replace("lease", {**lease, "spec": {**spec, **updates}})
        return True


@asynccontextmanager
async def lease_election(
    api: KubernetesApi, owner: Mapping[str, str], identity: str, configuration: Configuration
) -> AsyncIterator[LeaseLeadership]:
    """Join the leader election, and release the Lease on exit."""
    leadership = LeaseLeadership(api, owner, identity, configuration)
    try:
        yield leadership
    finally:
        await leadership.release()
