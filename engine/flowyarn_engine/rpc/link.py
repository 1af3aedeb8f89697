"""The two ends of the control stream between a TaskManager and its JobManager.

A TaskManager has a `JobManagerLink`, and the JobManager has one `TaskManagerLink` per TaskManager.
Messages are delivered once and in order until the link closes. Each side treats a closed link as
the death of its peer. `rpc.grpc_link` implements links over the network. This module implements
in-process links for embedded clusters and tests. A link must be used from a single asyncio loop.

The link adds the leader epoch to every message, so that in-flight messages to or from a former
leader can be recognized.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Generic, Protocol, TypeVar

from flowyarn.errors import ClusterError, ClusterUnreachableError
from flowyarn_engine.rpc import control_pb2 as pb

#: The maximum number of messages queued for a peer that is not reading. The control plane exchanges
#: tens of messages per second. A peer that reaches this limit is considered dead, which bounds
#: memory use.
OUTBOX_MESSAGES_MAX = 100_000

#: A function that returns a blob's content by its digest, or None if the blob does not exist.
BlobSource = Callable[[str], bytes | None]


class JobManagerLink(Protocol):
    """The TaskManager's end of the control stream."""

    epoch: str

    def send(self, message: pb.ToJobManager) -> None:
        """Queue a message without blocking, or drop it if the link is closed.

        This method does not report a closed link. The caller detects that when iteration over the
        link ends.
        """
        ...

    def __aiter__(self) -> AsyncIterator[pb.ToTaskManager]:
        """Iterate over the JobManager's messages. Iteration ends normally when the link closes."""
        ...

    async def fetch_blob(self, digest: str) -> bytes:
        """Fetch a job's blob by its hexadecimal SHA-256 digest.

        Raises:
            ClusterError: If the JobManager does not have the blob or is unreachable.
        """
        ...

    async def close(self) -> None:
        """Flush the queued messages and close the link. This method is idempotent."""
        ...

    @property
    def closed_reason(self) -> str:
        """The reason why the link was closed, or an empty string while it is open."""
        ...


class TaskManagerLink(Protocol):
    """The JobManager's end of the control stream."""

    peer: str

    def send(self, message: pb.ToTaskManager) -> None:
        """Queue a message without blocking, or drop it if the link is closed."""
        ...

    def __aiter__(self) -> AsyncIterator[pb.ToJobManager]:
        """Iterate over the TaskManager's messages. Iteration ends normally when the link closes."""
        ...

    def close(self, reason: str) -> None:
        """Close the link once the queued messages have been sent."""
        ...

    @property
    def closed_reason(self) -> str:
        """The reason why the link was closed, or an empty string while it is open."""
        ...


#: The JobManager's callback for each new TaskManager connection. The callback reads messages from
#: the connection until it closes.
Acceptor = Callable[[TaskManagerLink], Awaitable[None]]

T = TypeVar("T")


class MessageQueue(Generic[T]):
    """A non-blocking message queue for one direction of a control connection.

    The queue has a single reader and is used from one event loop. After `end` is called, the reader
    still receives the items that were already queued.
    """

    def __init__(self) -> None:
        self._queue: asyncio.Queue[T | None] = asyncio.Queue()
        self.ended = False

    def put(self, item: T) -> bool:
        """Queue an item and return whether it was accepted.

        An ended queue rejects all items. Exceeding `OUTBOX_MESSAGES_MAX` ends the queue.
        """
        if self.ended:
            return False
        if self._queue.qsize() >= OUTBOX_MESSAGES_MAX:
            self.end()
            return False
        self._queue.put_nowait(item)
        return True

    def end(self) -> None:
        """Mark the end of the queue."""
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
    """The two queues of an in-process link and the reason why it was closed."""

    def __init__(self) -> None:
        self.up: MessageQueue[pb.ToJobManager] = MessageQueue()
        self.down: MessageQueue[pb.ToTaskManager] = MessageQueue()
        self.reason = ""

    def end(self, reason: str) -> None:
        self.reason = self.reason or reason
        self.up.end()
        self.down.end()


class InProcessJobManagerLink:
    """The in-process implementation of `JobManagerLink`, created by `connect_in_process`."""

    def __init__(self, pair: _InProcessPair, epoch: str, blobs: BlobSource) -> None:
        self.epoch = epoch
        self._pair = pair
        self._blobs = blobs

    def send(self, message: pb.ToJobManager) -> None:
        """Queue a message for the JobManager, or drop it if the link is closed."""
        message.epoch = self.epoch
        self._pair.up.put(message)

    def __aiter__(self) -> AsyncIterator[pb.ToTaskManager]:
        return aiter(self._pair.down)

    async def fetch_blob(self, digest: str) -> bytes:
        """Return a blob from the JobManager by its digest."""
        if self._pair.reason:
            raise ClusterUnreachableError(
                f"blob {digest} cannot be fetched", detail=self._pair.reason
            )
        data = self._blobs(digest)
        if data is None:
            raise blob_missing(digest)
        return data

    async def close(self) -> None:
        """Close both directions of the link."""
        self._pair.end("the TaskManager closed its connection")

    @property
    def closed_reason(self) -> str:
        """The reason why the link was closed, or an empty string while it is open."""
        return self._pair.reason


class InProcessTaskManagerLink:
    """The in-process implementation of `TaskManagerLink`."""

    def __init__(self, pair: _InProcessPair, epoch: str) -> None:
        self.peer = "in process"
        self._pair = pair
        self._epoch = epoch

    def send(self, message: pb.ToTaskManager) -> None:
        """Queue a message for the TaskManager, or drop it if the link is closed."""
        message.epoch = self._epoch
        self._pair.down.put(message)

    def __aiter__(self) -> AsyncIterator[pb.ToJobManager]:
        return aiter(self._pair.up)

    def close(self, reason: str) -> None:
        """Close both directions of the link."""
        self._pair.end(reason)

    @property
    def closed_reason(self) -> str:
        """The reason why the link was closed, or an empty string while it is open."""
        return self._pair.reason


#: Strong references that keep the asyncio tasks of in-process connections from being garbage
#: collected. The event loop has only weak references to tasks.
_serving: set[asyncio.Future[None]] = set()


def connect_in_process(
    accept: Acceptor, *, epoch: str, blobs: BlobSource
) -> InProcessJobManagerLink:
    """Connect a TaskManager to the JobManager in this process.

    Both must run on the current loop. Messages are not copied, so the receiver must not modify
    them.

    Args:
        accept: The JobManager's callback for new links.
        epoch: The JobManager's leader epoch.
        blobs: Returns the JobManager's blobs by digest.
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
    """Create the error for a blob that the JobManager does not have."""
    return ClusterError(
        f"the JobManager has no blob {digest}",
        detail="the blob does not belong to any running job",
        hint="the job has already ended, or its submission was incomplete",
    )
