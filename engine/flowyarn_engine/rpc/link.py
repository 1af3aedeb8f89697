"""The two ends of the control stream between a TaskManager and its JobManager.

A TaskManager holds a `JobManagerLink`, the JobManager one `TaskManagerLink` for each TaskManager.
What is sent arrives in order, once, or the link ends: its end is how either side notices the
other's death. `rpc.grpc_link` carries it over the network; here the two ends are joined within
one process (embedded clusters, tests). Everything belongs to one asyncio loop.

The link stamps the leader's epoch on what is sent, so that a message which was on its way to a
deposed leader, or from one, is recognised.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Generic, Protocol, TypeVar

from flowyarn.errors import ClusterError, ClusterUnreachableError
from flowyarn_engine.rpc import control_pb2 as pb

#: The number of messages that may wait for a peer that does not read. A control plane exchanges
#: tens a second. A peer that lags so far behind counts as dead, before its messages fill the
#: memory.
OUTBOX_MESSAGES_MAX = 100_000

#: Returns a blob by its digest, or None if there is none.
BlobSource = Callable[[str], bytes | None]


class JobManagerLink(Protocol):
    """The TaskManager's end."""

    epoch: str

    def send(self, message: pb.ToJobManager) -> None:
        """Queue a message; returns at once, and drops it where the link has ended.

        The caller learns of the end by its iteration ending, and must not rely on `send` for it.
        """
        ...

    def __aiter__(self) -> AsyncIterator[pb.ToTaskManager]:
        """What the JobManager sends. Ends, without an error, when the link does."""
        ...

    async def fetch_blob(self, digest: str) -> bytes:
        """A blob of a job, by its sha256 (hex).

        Raises:
            ClusterError: the JobManager does not have it, or has gone.
        """
        ...

    async def close(self) -> None:
        """End the link, after what was sent has left. May be called twice."""
        ...

    @property
    def closed_reason(self) -> str:
        """Why the link ended; empty while it lives."""
        ...


class TaskManagerLink(Protocol):
    """The JobManager's end."""

    peer: str

    def send(self, message: pb.ToTaskManager) -> None:
        """Queue a message; returns at once, and drops it where the link has ended."""
        ...

    def __aiter__(self) -> AsyncIterator[pb.ToJobManager]:
        """What the TaskManager sends. Ends, without an error, when the link does."""
        ...

    def close(self, reason: str) -> None:
        """End the link after what was sent has left."""
        ...

    @property
    def closed_reason(self) -> str:
        """Why the link ended; empty while it lives."""
        ...


#: Called by the server with each new link to a TaskManager; reads the link to its end.
Acceptor = Callable[[TaskManagerLink], Awaitable[None]]

T = TypeVar("T")


class MessageQueue(Generic[T]):
    """One direction of a link: put without waiting, iterate until it ends. One loop, one reader.

    Ending discards nothing: the reader gets what was put before.
    """

    def __init__(self) -> None:
        self._queue: asyncio.Queue[T | None] = asyncio.Queue()
        self.ended = False

    def put(self, item: T) -> bool:
        """Whether the item was taken: not after the end, nor beyond OUTBOX_MESSAGES_MAX."""
        if self.ended:
            return False
        if self._queue.qsize() >= OUTBOX_MESSAGES_MAX:
            self.end()
            return False
        self._queue.put_nowait(item)
        return True

    def end(self) -> None:
        """Nothing more will come."""
        if not self.ended:
            self.ended = True
            self._queue.put_nowait(None)

    async def __aiter__(self) -> AsyncIterator[T]:
        while True:
            item = await self._queue.get()
            if item is None:
                self._queue.put_nowait(None)
                return
            yield item


class _InProcessPair:
    """Both directions and why they ended."""

    def __init__(self) -> None:
        self.up: MessageQueue[pb.ToJobManager] = MessageQueue()
        self.down: MessageQueue[pb.ToTaskManager] = MessageQueue()
        self.reason = ""

    def end(self, reason: str) -> None:
        self.reason = self.reason or reason
        self.up.end()
        self.down.end()


class InProcessJobManagerLink:
    """A TaskManager's end, in the JobManager's own process. Made by `connect_in_process`."""

    def __init__(self, pair: _InProcessPair, epoch: str, blobs: BlobSource) -> None:
        self.epoch = epoch
        self._pair = pair
        self._blobs = blobs

    def send(self, message: pb.ToJobManager) -> None:
        """See JobManagerLink."""
        message.epoch = self.epoch
        self._pair.up.put(message)

    def __aiter__(self) -> AsyncIterator[pb.ToTaskManager]:
        return aiter(self._pair.down)

    async def fetch_blob(self, digest: str) -> bytes:
        """See JobManagerLink."""
        if self._pair.reason:
            raise ClusterUnreachableError(
                f"blob {digest} cannot be fetched", detail=self._pair.reason
            )
        data = self._blobs(digest)
        if data is None:
            raise blob_missing(digest)
        return data

    async def close(self) -> None:
        """See JobManagerLink."""
        self._pair.end("the TaskManager closed its connection")

    @property
    def closed_reason(self) -> str:
        """See JobManagerLink."""
        return self._pair.reason


class InProcessTaskManagerLink:
    """The JobManager's end, in one process with the TaskManager."""

    def __init__(self, pair: _InProcessPair, epoch: str) -> None:
        self.peer = "in process"
        self._pair = pair
        self._epoch = epoch

    def send(self, message: pb.ToTaskManager) -> None:
        """See TaskManagerLink."""
        message.epoch = self._epoch
        self._pair.down.put(message)

    def __aiter__(self) -> AsyncIterator[pb.ToJobManager]:
        return aiter(self._pair.up)

    def close(self, reason: str) -> None:
        """See TaskManagerLink."""
        self._pair.end(reason)

    @property
    def closed_reason(self) -> str:
        """See TaskManagerLink."""
        return self._pair.reason


#: Tasks that serve in-process links. They are kept here, since the event loop has only weak
#: references.
_serving: set[asyncio.Future[None]] = set()


def connect_in_process(
    accept: Acceptor, *, epoch: str, blobs: BlobSource
) -> InProcessJobManagerLink:
    """Join a TaskManager to the JobManager of this process; both must run on the current loop.

    Messages are handed over as they are, not copied: whoever receives one must not change it.

    Args:
        accept: `accept` of the JobManager's connections.
        epoch: the JobManager's leader epoch.
        blobs: the JobManager's blobs.
    """
    pair = _InProcessPair()

    async def serve() -> None:
        try:
            await accept(InProcessTaskManagerLink(pair, epoch))
        finally:
            pair.end("the JobManager closed the connection")

    task = asyncio.ensure_future(serve())
    _serving.add(task)
    task.add_done_callback(_serving.discard)
    return InProcessJobManagerLink(pair, epoch, blobs)


def blob_missing(digest: str) -> ClusterError:
    """The error of a blob that the JobManager does not have."""
    return ClusterError(
        f"the JobManager has no blob {digest}",
        detail="it belongs to no job that runs",
        hint="the job has ended meanwhile, or was submitted incompletely",
    )
