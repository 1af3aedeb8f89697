"""Creation and removal of the directories for shuffle files, with one thread per job.

A file system call may hang, and must not block other jobs or the event loop.
"""

from __future__ import annotations

import asyncio
import logging
import queue
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from flowyarn.errors import FlowyarnError
from flowyarn.io.filesystems import writing
from flowyarn.system.run_directory import private_directory
from flowyarn_engine.checkpoint.files import PRIVATE, files_of
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import DefaultStorage
from flowyarn_engine.jobmanager.jobmaster.job_messages import (
    OpenShuffleDirectory,
    RemoveShuffleFiles,
)
from flowyarn_engine.jobmanager.storage.checkpoint_storage import CLOSE_S, RETRY_S, failure_of
from flowyarn_engine.rpc import control_pb2 as pb

logger = logging.getLogger(__name__)

#: The interval in seconds at which a stopping JobManager polls for the end of the removals.
_POLL_S: Final = 0.005

Action = OpenShuffleDirectory | RemoveShuffleFiles
OnOpened = Callable[[OpenShuffleDirectory, pb.Failure | None], None]


class ShuffleDirectories:
    """Executes each job's actions on its shuffle directory, in order.

    Args:
        default: The cluster's default storage, whose owner may have to be checked.
        on_opened: Receives a completed request and its failure, if any. Called on the event loop.
    """

    def __init__(self, default: DefaultStorage, on_opened: OnOpened) -> None:
        self._default = default
        self._on_opened = on_opened
        self._queues: dict[str, queue.SimpleQueue[Action]] = {}
        self._threads: list[threading.Thread] = []

    def execute(self, action: Action) -> None:
        """Queue an action without blocking. Call this on the event loop."""
        if action.job_id not in self._queues:
            actions = self._queues[action.job_id] = queue.SimpleQueue()
            arguments = actions, asyncio.get_running_loop()
            name = f"flowyarn-shuffle-{action.job_id[:8]}"
            thread = threading.Thread(target=self._run, args=arguments, name=name, daemon=True)
            thread.start()
            self._threads = [*filter(threading.Thread.is_alive, self._threads), thread]
        self._queues[action.job_id].put(action)
        if isinstance(action, RemoveShuffleFiles) and action.is_last:
            del self._queues[action.job_id]

    async def wait_idle(self, grace_s: float) -> None:
        """Wait up to `grace_s` until the directories of all jobs are removed."""
        deadline = time.monotonic() + grace_s
        while any(thread.is_alive() for thread in self._threads) and time.monotonic() < deadline:
            await asyncio.sleep(_POLL_S)

    def _run(self, actions: queue.SimpleQueue[Action], loop: asyncio.AbstractEventLoop) -> None:
        while True:
            action = actions.get()
            if isinstance(action, OpenShuffleDirectory):
                reason = self._open(action.directory)
                with suppress(RuntimeError):  # the event loop is already closed
                    loop.call_soon_threadsafe(self._on_opened, action, reason)
            else:
                _remove(action)
                if action.is_last:
                    return

    def _open(self, directory: str) -> pb.Failure | None:
        """Create an empty private directory, and return the failure, if any."""
        parent = directory.rpartition("/")[0]
        try:
            if self._default.check_owner and parent == self._default.directory:
                with writing(parent):
                    private_directory(Path(parent))
            files = files_of(directory)
            files.remove(directory)  # the files of the job's earlier runs
            files.make_directories(directory, PRIVATE)
        except FlowyarnError as error:
            reason = failure_of(error)
            reason.message = f"cannot create the directory for shuffle files: {reason.message}"
            return reason
        return None


def _remove(action: RemoveShuffleFiles) -> None:
    """Remove a directory. Only a job's last removal is retried, because it includes the others."""
    deadline = time.monotonic() + (CLOSE_S if action.is_last else 0)
    while True:
        try:
            files_of(action.directory).remove(action.directory)
            return
        except FlowyarnError as error:
            if time.monotonic() >= deadline:
                logger.warning("Cannot remove shuffle files job=%s: %s", action.job_id, error)
                return
            time.sleep(RETRY_S)
