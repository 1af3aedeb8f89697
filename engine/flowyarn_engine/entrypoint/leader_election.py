"""JobManager leader election with an ephemeral ZooKeeper node.

The JobManager that creates the node is the leader. The node disappears with the leader's session,
and a standby JobManager creates it again.

A leader can lose its session without noticing, and ZooKeeper does not stop it from writing. The job
store (jobmanager/storage/job_store.py) provides that fencing by rejecting writes from a deposed
leader.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar, cast

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn_engine.rpc.zookeeper import LeaderAddress, leader_node, session

if TYPE_CHECKING:
    from kazoo.client import KazooClient

logger = logging.getLogger(__name__)

#: Delay before an unanswered ZooKeeper request is retried, in seconds.
RETRY_S: Final = 1.0
#: Timeout for a ZooKeeper request, in seconds. Without it, a request that the client loses when its
#: connection breaks would never return.
ANSWER_S: Final = 20.0
#: Timeout for closing a session, in seconds. A session that is not closed expires.
CLOSE_TIMEOUT_S: Final = 2.0

T = TypeVar("T")


async def _call_with_timeout(seconds: float, request: Callable[[], T]) -> T:
    """Run a blocking ZooKeeper call in a thread and return its result.

    Raises:
        TimeoutError: If the call takes longer than `seconds`. The thread is abandoned.
    """
    loop = asyncio.get_running_loop()
    response: asyncio.Future[T] = loop.create_future()

    def complete(result: T | None, error: Exception | None) -> None:
        if response.done():
            return
        if error is not None:
            response.set_exception(error)
        else:
            response.set_result(cast("T", result))

    def run() -> None:
        result = error = None
        try:
            result = request()
        except Exception as raised:  # re-raised in the caller
            error = raised
        with suppress(RuntimeError):  # the event loop may already be closed
            loop.call_soon_threadsafe(complete, result, error)

    threading.Thread(target=run, name="flowyarn-zookeeper", daemon=True).start()
    return await asyncio.wait_for(response, seconds)


class Leadership(Protocol):
    """This process's participation in a leader election.

    Attributes:
        lost: Set when this process may no longer be the leader.
    """

    lost: asyncio.Event

    async def win(self) -> bool:
        """Wait until this process is the leader, and return whether it was a standby first."""
        ...

    async def announce(self, address: LeaderAddress) -> None:
        """Publish this leader's address."""
        ...

    async def is_still_leader(self) -> bool:
        """Return whether the election service still lists this process as the leader."""
        ...


class ZooKeeperLeadership:
    """A `Leadership` backed by a ZooKeeper node.

    Args:
        client: A client with a newly started session.
        configuration: Specifies the node and the session timeout.

    Attributes:
        lost: Set when this process may no longer be the leader.
    """

    def __init__(self, client: KazooClient, configuration: Configuration) -> None:
        self.lost = asyncio.Event()
        self._client = client
        self._node = leader_node(configuration)
        self._timeout_s = configuration.get(options.HA_ZOOKEEPER_TIMEOUT).to_seconds()
        self._loop = asyncio.get_running_loop()
        self._retry_timeout: asyncio.TimerHandle | None = None
        self._changed = asyncio.Event()

    async def win(self) -> bool:
        """Wait until this process is the leader, and return whether it was a standby first."""
        from kazoo.exceptions import KazooException

        has_waited = False
        while True:
            self._changed.clear()
            try:
                if await _call_with_timeout(ANSWER_S, self._try):
                    self._client.add_listener(self._on_state_change)
                    return has_waited
            except (KazooException, TimeoutError) as error:
                logger.warning("ZooKeeper is not responding: %s", type(error).__name__)
                await asyncio.sleep(RETRY_S)
                continue
            if not has_waited:
                logger.info("Another JobManager is the leader; waiting as standby")
                has_waited = True
            try:  # time out and retry, because a watch can be lost with its session
                await asyncio.wait_for(self._changed.wait(), self._timeout_s)
            except TimeoutError:
                continue

    async def announce(self, address: LeaderAddress) -> None:
        """Publish this leader's address, retrying until it succeeds or leadership is lost."""
        from kazoo.exceptions import KazooException

        while not self.lost.is_set():
            try:
                if not await _call_with_timeout(ANSWER_S, lambda: self._write_address(address)):
                    self.lost.set()
                return
            except (KazooException, TimeoutError) as error:
                logger.warning("ZooKeeper is not responding: %s", type(error).__name__)
                await asyncio.sleep(RETRY_S)

    def _write_address(self, address: LeaderAddress) -> bool:
        """Write the address to the leader node, or return False if this session does not own it."""
        node = self._client.exists(self._node)
        if not self._is_ours(node):
            return False
        self._client.set(self._node, address.to_json(), node.version)
        return True

    async def is_still_leader(self) -> bool:
        """Return whether ZooKeeper confirms that this process is still the leader."""
        from kazoo.exceptions import KazooException

        try:
            node = await _call_with_timeout(ANSWER_S, lambda: self._client.exists(self._node))
            return self._is_ours(node)
        except (KazooException, TimeoutError):
            return False

    def _is_ours(self, node: Any) -> bool:
        from kazoo.exceptions import ConnectionLoss

        if (session_id := self._client.client_id) is None:
            raise ConnectionLoss
        return node is not None and bool(node.ephemeralOwner == session_id[0])

    def _try(self) -> bool:
        """Try to create the ephemeral leader node and return whether this session owns it.

        If the node already exists, set a watch on it.
        """
        from kazoo.exceptions import NodeExistsError

        try:
            self._client.create(self._node, b"", ephemeral=True, makepath=True)
        except NodeExistsError:
            node = self._client.exists(self._node, watch=self._watch)
            if node is None:  # the leader's session has just ended
                return self._try()
            # This session may own the node if the response to an earlier create request was lost.
            return self._is_ours(node)
        return True

    def _watch(self, event: Any) -> None:
        self._loop.call_soon_threadsafe(self._changed.set)

    def _on_state_change(self, state: str) -> None:
        """Forward a session state change from the client's thread to the event loop."""
        self._loop.call_soon_threadsafe(self._handle_state, state)

    def _handle_state(self, state: str) -> None:
        if self._retry_timeout is not None:
            self._retry_timeout.cancel()
            self._retry_timeout = None
        if state == "SUSPENDED":  # another JobManager can take over once the session expires
            self._retry_timeout = self._loop.call_later(self._timeout_s, self.lost.set)
        elif state == "LOST":
            self.lost.set()


@asynccontextmanager
async def zookeeper_election(configuration: Configuration) -> AsyncIterator[ZooKeeperLeadership]:
    """Open a ZooKeeper session for leader election. Closing it releases the leadership.

    Raises:
        ClusterUnreachableError: If ZooKeeper does not respond.
        ConfigurationError: If no ZooKeeper address is configured.
    """
    opened = session(configuration, logging.getLogger("kazoo"))
    client = await asyncio.to_thread(opened.__enter__)
    try:
        yield ZooKeeperLeadership(client, configuration)
    finally:
        with suppress(Exception):  # closing fails while the client is reconnecting
            await _call_with_timeout(CLOSE_TIMEOUT_S, lambda: opened.__exit__(None, None, None))
