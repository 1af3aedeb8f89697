"""How one of several JobManagers becomes the leader: it makes a node in ZooKeeper.

The node is gone with the leader's session, and whoever stands by makes it anew. ZooKeeper only
chooses: what a leader can do that has lost its session, and does not know, is settled by the
directory of the jobs (jobmanager/storage/job_store.py).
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

#: The pause after a request to ZooKeeper that was not answered (s).
RETRY_S: Final = 1.0
#: How long to wait for an answer (s): the client loses requests when its connection breaks.
ANSWER_S: Final = 20.0
#: How long ZooKeeper may take to close a session (s); after that, the session expires by itself.
GOODBYE_S: Final = 2.0

T = TypeVar("T")


async def _within(seconds: float, ask: Callable[[], T]) -> T:
    """What `ask` gives, which waits for ZooKeeper; its thread is left behind if that takes longer.

    Raises:
        TimeoutError: it takes longer.
    """
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[T] = loop.create_future()

    def tell(result: T | None, error: Exception | None) -> None:
        if answer.done():
            return
        if error is not None:
            answer.set_exception(error)
        else:
            answer.set_result(cast("T", result))

    def run() -> None:
        result = error = None
        try:
            result = ask()
        except Exception as raised:  # the caller gets any exception
            error = raised
        with suppress(RuntimeError):  # the event loop has ended meanwhile
            loop.call_soon_threadsafe(tell, result, error)

    threading.Thread(target=run, name="flowyarn-zookeeper", daemon=True).start()
    return await asyncio.wait_for(answer, seconds)


class Leadership(Protocol):
    """This process's part in an election.

    Attributes:
        lost: set when this process may not be the leader any more.
    """

    lost: asyncio.Event

    async def win(self) -> bool:
        """Wait until this process is the leader; gives whether another one was before it."""
        ...

    async def announce(self, address: LeaderAddress) -> None:
        """Say where this leader is."""
        ...

    async def lasts(self) -> bool:
        """Whether this process is the leader still, as far as others know."""
        ...


class ZooKeeperLeadership:
    """A `Leadership` by a node in ZooKeeper.

    Args:
        client: a session that has just begun.
        configuration: names the node, and how long a session lasts without ZooKeeper.

    Attributes:
        lost: set when this process may not be the leader any more.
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
        """Wait until this process is the leader; gives whether another one was before it."""
        from kazoo.exceptions import KazooException

        said = False
        while True:
            self._changed.clear()
            try:
                if await _within(ANSWER_S, self._try):
                    self._client.add_listener(self._heard)
                    return said
            except (KazooException, TimeoutError) as error:
                logger.warning("ZooKeeper does not answer: %s", type(error).__name__)
                await asyncio.sleep(RETRY_S)
                continue
            if not said:
                logger.info("another JobManager leads; this one stands by")
                said = True
            try:  # the wait has a limit, since a watch may be lost with its session
                await asyncio.wait_for(self._changed.wait(), self._timeout_s)
            except TimeoutError:
                continue

    async def announce(self, address: LeaderAddress) -> None:
        """Say where this leader is, as soon as ZooKeeper answers; or find that it leads no more."""
        from kazoo.exceptions import KazooException

        while not self.lost.is_set():
            try:
                if not await _within(ANSWER_S, lambda: self._say(address)):
                    self.lost.set()
                return
            except (KazooException, TimeoutError) as error:
                logger.warning("ZooKeeper does not answer: %s", type(error).__name__)
                await asyncio.sleep(RETRY_S)

    def _say(self, address: LeaderAddress) -> bool:
        """Write the address into the node, if that is this session's still."""
        node = self._client.exists(self._node)
        if not self._is_ours(node):
            return False
        self._client.set(self._node, address.to_json(), node.version)
        return True

    async def lasts(self) -> bool:
        """Whether ZooKeeper says that this process is the leader still."""
        from kazoo.exceptions import KazooException

        try:
            node = await _within(ANSWER_S, lambda: self._client.exists(self._node))
        except (KazooException, TimeoutError):
            return False
        return self._is_ours(node)

    def _is_ours(self, node: Any) -> bool:
        return node is not None and bool(node.ephemeralOwner == self._client.client_id[0])

    def _try(self) -> bool:
        """Make the node; whether it is this session's. Else a change is heard of."""
        from kazoo.exceptions import NodeExistsError

        try:
            self._client.create(self._node, b"", ephemeral=True, makepath=True)
        except NodeExistsError:
            node = self._client.exists(self._node, watch=self._watch)
            # The node may be our own, if the answer to its creation was lost.
            return self._is_ours(node)
        return True

    def _watch(self, event: Any) -> None:
        self._loop.call_soon_threadsafe(self._changed.set)

    def _heard(self, state: str) -> None:
        """ZooKeeper's client says how the session does (on its thread)."""
        self._loop.call_soon_threadsafe(self._judge, state)

    def _judge(self, state: str) -> None:
        if self._retry_timeout is not None:
            self._retry_timeout.cancel()
            self._retry_timeout = None
        if state == "SUSPENDED":  # another JobManager may lead as soon as the session has expired
            self._retry_timeout = self._loop.call_later(self._timeout_s, self.lost.set)
        elif state == "LOST":
            self.lost.set()


@asynccontextmanager
async def standing_for_election(configuration: Configuration) -> AsyncIterator[ZooKeeperLeadership]:
    """A session with ZooKeeper; its end lets others lead.

    Raises:
        ClusterUnreachableError: ZooKeeper does not answer.
        ConfigurationError: the configuration does not say where it is.
    """
    opened = session(configuration, logging.getLogger("kazoo"))
    client = await asyncio.to_thread(opened.__enter__)
    try:
        yield ZooKeeperLeadership(client, configuration)
    finally:
        with suppress(Exception):  # closing fails while the client is connecting again
            await _within(GOODBYE_S, lambda: opened.__exit__(None, None, None))
