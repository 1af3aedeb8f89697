"""Discovery of a YARN application's running and finished containers.

The ResourceManager lists all running containers, but omits finished containers other than
ApplicationMasters. Containers are numbered sequentially, so gaps in the numbers may be finished
containers. This module looks up these numbers on the NodeManagers that still track the application.
The NodeManagers retain the logs until the application ends.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any, Final

from flowyarn.client.logs.source import JOB_MANAGER, TASK_MANAGER, LogProcess
from flowyarn.deployment.yarn.logs.node_manager import ContainerUnknownError, NodeManager
from flowyarn.deployment.yarn.resource_manager import ResourceManager
from flowyarn.errors import ClusterError

#: A container ID, such as container_e17_1795475686483_0001_01_000002. Its parts are the epoch (only
#: after a ResourceManager restart), application, attempt and container number.
_ID = re.compile(r"container_(?:e(\d+)_)?\d+_\d+_(\d+)_(\d+)")
#: The number of container IDs beyond the highest known ID to look up on the NodeManagers. The first
#: search does this to find finished containers that the ResourceManager no longer lists.
_LOOKAHEAD: Final = 4
#: Limits for looking up finished containers on the NodeManagers. `_CONCURRENT_REQUESTS` is the
#: number of parallel requests, and `_SEARCHES_MAX` is the maximum number of requests for one batch
#: of container IDs.
_CONCURRENT_REQUESTS: Final = 16
_SEARCHES_MAX: Final = 4000


@dataclass(frozen=True, order=True)
class ContainerNumbers:
    """The numeric parts of a container ID. All are 0 if the ID has an unknown format.

    Attributes:
        attempt: The application attempt.
        epoch: The number of ResourceManager restarts or failovers. Container numbering restarts in
            each epoch.
    """

    attempt: int = 0
    epoch: int = 0
    number: int = 0

    @classmethod
    def of(cls, container_id: str) -> ContainerNumbers:
        """Parse a container ID."""
        match = _ID.fullmatch(container_id)
        return cls(int(match[2]), int(match[1] or 0), int(match[3])) if match else cls()


@dataclass(frozen=True)
class Container:
    """A container of the application.

    Attributes:
        node: The address of the web server of the container's NodeManager.
        running: Whether the ResourceManager reports the container as running.
    """

    process: LogProcess
    node: str
    numbers: ContainerNumbers
    running: bool


class ContainerNames:
    """Assigns each YARN container a role and a short name, such as "jm" or "tm-2".

    The first container of each application attempt is the JobManager. However, container numbering
    starts over after each ResourceManager restart (a new epoch). Names therefore become more
    accurate as more container IDs are registered, because the IDs reveal which epoch was the first.
    """

    def __init__(self) -> None:
        self._first_epochs: dict[int, int] = {}

    def register(self, container_ids: Iterable[str]) -> None:
        """Record the earliest ResourceManager epoch of each attempt in these container IDs.

        The JobManager is container 1 of that epoch.
        """
        for numbers in map(ContainerNumbers.of, container_ids):
            first_epoch = self._first_epochs.get(numbers.attempt, numbers.epoch)
            self._first_epochs[numbers.attempt] = min(first_epoch, numbers.epoch)

    def process(self, container_id: str, host: str) -> LogProcess:
        """Return the process that runs in a container, with a unique name."""
        self.register([container_id])
        numbers = ContainerNumbers.of(container_id)
        first = numbers.epoch == self._first_epochs[numbers.attempt]
        role = JOB_MANAGER if first and numbers.number == 1 else TASK_MANAGER
        short = "jm" if role == JOB_MANAGER else f"tm-{numbers.number}"
        epoch = "" if first else f".e{numbers.epoch}"
        attempt = "" if numbers.attempt == 1 else f"#{numbers.attempt}"
        return LogProcess(container_id, role, host, f"{short}{epoch}{attempt}")


class Containers:
    """Tracks the containers of an application by polling.

    Args:
        resource_manager: The ResourceManager, which lists the running containers.
        node_manager: A function that returns the NodeManager at an address.
        names: Assigns a role and a name to each container.
        report: A callback that receives warnings, such as for a node that does not respond.
    """

    def __init__(
        self,
        resource_manager: ResourceManager,
        node_manager: Callable[[str], NodeManager],
        application_id: str,
        names: ContainerNames,
        report: Callable[[str], None],
    ) -> None:
        self._resource_manager = resource_manager
        self._names = names
        self._node_manager = node_manager
        self._application_id = application_id
        self._report = report
        self._containers_by_id: dict[str, Container] = {}
        self._tried: set[str] = set()
        self._first = True

    @property
    def discovered(self) -> list[Container]:
        """All containers found so far, sorted by attempt, epoch and number."""
        return sorted(self._containers_by_id.values(), key=lambda container: container.numbers)

    def ask_resource_manager(self) -> None:
        """Update the running containers and the ApplicationMasters.

        Raises:
            ClusterError: If the ResourceManager does not respond.
        """
        attempts = self._resource_manager.attempts(self._application_id)
        live: set[str] = set()
        for attempt in attempts:
            self._add(attempt.get("containerId"), attempt.get("nodeHttpAddress"))
        if attempts:
            path = f"/apps/{self._application_id}/appattempts/{attempts[-1]['appAttemptId']}"
            response = self._resource_manager.get(f"{path}/containers", missing=True) or {}
            members = response.get("container") or []
            # YARN's JSON represents a single-element list as the bare element.
            for member in members if isinstance(members, list) else [members]:
                live.add(str(member["containerId"]))
                self._add(member["containerId"], member.get("nodeHttpAddress"))
        for name, container in self._containers_by_id.items():
            self._containers_by_id[name] = replace(container, running=name in live)

    def ask_nodes(self) -> None:
        """Search the nodes for the finished containers that the ResourceManager omits."""
        missing = self._missing()
        if missing:
            self._search(missing)
        self._first = False

    def _add(self, container_id: Any, node: Any) -> None:
        name, address = str(container_id or ""), str(node or "")
        if not _ID.fullmatch(name) or not address or address.startswith("N/A"):
            return  # the container is not placed on a node yet
        if name not in self._containers_by_id:
            host = address.rpartition("//")[2].partition(":")[0]
            process = self._names.process(name, host)
            self._containers_by_id[name] = Container(
                process, address, ContainerNumbers.of(name), True
            )

    def _missing(self) -> list[str]:
        """Return the IDs that may belong to finished containers, oldest first.

        The IDs are mainly gaps in the numbering of the known containers. IDs that were already
        looked up are omitted.
        """
        missing = []
        # Containers are numbered separately for each epoch and attempt.
        stems = {
            name.rpartition("_")[0]: container.numbers
            for name, container in self._containers_by_id.items()
        }
        for stem in sorted(stems, key=lambda stem: stems[stem]):
            members = {
                container.numbers.number
                for name, container in self._containers_by_id.items()
                if name.rpartition("_")[0] == stem
            }
            last = max(members) + (_LOOKAHEAD if self._first else 0)
            missing += [
                f"{stem}_{number:06d}" for number in range(1, last + 1) if number not in members
            ]
        return [name for name in missing if name not in self._tried]

    def _search(self, missing: list[str]) -> None:
        """Ask the NodeManagers for the `missing` container IDs and record the containers found.

        The first search continues with the IDs after the highest container found.
        """
        nodes = [
            self._node_manager(node_info.web_address)
            for node_info in self._resource_manager.nodes()
            if node_info.state == "RUNNING" and node_info.web_address
        ]
        with ThreadPoolExecutor(_CONCURRENT_REQUESTS) as pool:
            node_results = pool.map(self._has_application, nodes)
            nodes = [
                node
                for node, has_application in zip(nodes, node_results, strict=True)
                if has_application
            ]
            while missing and nodes:
                self._tried.update(missing)
                allowed = max(1, _SEARCHES_MAX // len(nodes))
                if len(missing) > allowed:
                    self._report(
                        f"containers up to {missing[-allowed - 1]} are shown only if they are "
                        "running"
                    )
                pairs = [(name, node) for name in missing[-allowed:] for node in nodes]
                for (name, node), has_container in zip(
                    pairs, pool.map(self._has, pairs), strict=True
                ):
                    if has_container:
                        self._add(name, node.address)
                        self._containers_by_id[name] = replace(
                            self._containers_by_id[name], running=False
                        )
                missing = self._missing() if self._first else []

    def _has_application(self, node: NodeManager) -> bool:
        try:
            return node.has_application(self._application_id)
        except ClusterError as error:
            self._report(f"{error.message}: {error.detail}")
            return False

    def _has(self, pair: tuple[str, NodeManager]) -> bool:
        container_id, node = pair
        try:
            return bool(node.files(container_id))
        except ContainerUnknownError:
            return False
        except ClusterError as error:
            self._report(f"{error.message}: {error.detail}")
            return False
