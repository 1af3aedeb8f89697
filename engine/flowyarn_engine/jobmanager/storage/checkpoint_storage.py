"""The JobManager's checkpoint storage I/O, with one thread per job.

A file system call may take minutes or hang, and must not block other jobs or the event loop. The
actions of a job are executed sequentially, as `CheckpointStore` requires.
"""

from __future__ import annotations

import logging
import queue
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from flowyarn.config import options
from flowyarn.errors import ConfigurationError, FlowyarnError, StateError
from flowyarn.io.filesystems import join, local_path, writing
from flowyarn.system.run_directory import private_directory
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.default_directory_cleanup import limit_retained_checkpoints
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.messages import (
    Declined,
    DirectoryCreated,
    MakeDirectory,
    NotPublished,
    Published,
    Sweep,
)
from flowyarn_engine.checkpoint.metadata import DamagedCheckpointError
from flowyarn_engine.checkpoint.retained import holds_results, next_id, to_restore
from flowyarn_engine.checkpoint.savepoint_directory import SavepointDirectory, find_savepoint
from flowyarn_engine.checkpoint.store import (
    COMMITTED,
    METADATA,
    CheckpointStore,
    NotLeaderError,
)
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import JobCheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.storage_messages import (
    CloseStorage,
    DiscardSavepoint,
    MarkCommitted,
    OpenStorage,
    PublishMetadata,
    RestoredState,
    StorageAction,
    StorageOpened,
    StorageRejected,
    StorageResponse,
)
from flowyarn_engine.jobmanager.storage.failed_call_store import store_with_checkpoints
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import failure
from flowyarn_engine.rpc.full_disk import explain_full_disk

logger = logging.getLogger(__name__)

#: The delay before a failed file operation is retried, in seconds.
RETRY_S: Final = 1.0

#: The time in seconds for which the removal of a terminated job's checkpoints is retried.
CLOSE_S: Final = 60.0

#: The fixed leader epoch (fencing token) for checkpoint storage without high availability, where no
#: other JobManager takes over a job.
_EPOCH: Final = 1


class JobStorage:
    """Executes the checkpoint storage actions of one job on a dedicated thread.

    Args:
        job_id: The ID of the job.
        settings: The job's checkpoint settings, including the directory.
        respond: Receives the results of actions. Called on the storage thread.
        now_ms: Returns the current time.
        persistence: The persistence layer that has stored the job and created its directories, or
            None if the job does not outlive the JobManager.
    """

    def __init__(
        self,
        job_id: str,
        settings: JobCheckpointSettings,
        respond: Callable[[StorageResponse], None],
        now_ms: Callable[[], int],
        persistence: JobPersistence | None = None,
    ) -> None:
        self._job_id = job_id
        self._settings = settings
        self._respond = respond
        self._now_ms = now_ms
        self._persistence = persistence
        self._store: CheckpointStore | None = None
        #: Checkpoint ID -> the savepoint that was taken with that checkpoint. A savepoint stays
        #: here until it is marked as committed, which means that the sinks have committed its
        #: output.
        self._savepoints: dict[int, SavepointDirectory] = {}
        self._actions: queue.SimpleQueue[StorageAction] = queue.SimpleQueue()
        self._closing = threading.Event()
        self._thread = threading.Thread(
            target=self._run, name=f"flowyarn-checkpoints-{job_id[:8]}", daemon=True
        )
        self._thread.start()

    def execute(self, action: StorageAction) -> None:
        """Enqueue an action to run after all earlier actions. Does not block."""
        if isinstance(action, CloseStorage):
            self._closing.set()
        self._actions.put(action)

    @property
    def busy(self) -> bool:
        """Whether the storage has not finished closing yet."""
        return self._thread.is_alive()

    def join(self, timeout_s: float) -> None:
        """Wait for the storage thread, which exits after executing `CloseStorage`."""
        self._thread.join(timeout_s)

    # ------------------------------------------------------------------------------ storage thread

    def _run(self) -> None:
        while True:
            action = self._actions.get()
            match action:
                case OpenStorage():
                    self._open(action)
                case MakeDirectory():
                    self._make_directory(action)
                case PublishMetadata():
                    self._publish(action)
                case DiscardSavepoint():
                    with self._tolerated("removing an incomplete savepoint"):
                        self._discard_savepoint(action.directory)
                case MarkCommitted():
                    with self._tolerated("marking a checkpoint as committed"):
                        self._mark_committed(action.checkpoint_id)
                case Sweep():
                    with self._tolerated("removing old checkpoints"):
                        self._opened.sweep(action.checkpoint_id, self._settings.retained)
                case CloseStorage():
                    self._close(action)
                    return

    @property
    def _opened(self) -> CheckpointStore:
        assert self._store is not None, "the storage must be opened first"
        return self._store

    @contextmanager
    def _tolerated(self, operation: str) -> Iterator[None]:
        """Log and suppress a `FlowyarnError` that the `with` block raises.

        Use this only for work that is optional or is repeated at the next checkpoint.
        """
        try:
            yield
        except FlowyarnError as error:
            logger.warning("%s failed job=%s: %s", operation, self._job_id, error)

    def _open(self, action: OpenStorage) -> None:
        while not self._closing.is_set():
            try:
                response = self._begin(action)
            except (ConfigurationError, StateError, NotLeaderError) as error:
                if self._persistence is None or self._persistence.still_leads():
                    self._reject(action, error)
                return
            except FlowyarnError as error:
                # On the job's first start, the error more likely means a misconfigured checkpoint
                # directory than an outage. Fail instead of retrying.
                if action.first:
                    self._reject(action, error)
                    return
                # The storage may be temporarily unreachable while a checkpoint exists. Retry
                # instead of restarting the job without its state.
                logger.warning("cannot read checkpoints, retrying job=%s: %s", self._job_id, error)
                self._closing.wait(RETRY_S)
            else:
                self._respond(response)
                return

    def _reject(self, action: OpenStorage, error: FlowyarnError) -> None:
        self._respond(StorageRejected(action.run, failure_of(error)))

    def _begin(self, action: OpenStorage) -> StorageOpened:
        settings = self._settings
        if settings.enabled and self._store is None:
            self._store = self._create_store()
        first_id = 1
        if self._store is not None:
            self._store.take_over()
            newest = self._newest(self._store)
            stored = self._store.stored()
            first_id = next_id(stored)
            with self._tolerated("removing aborted checkpoints"):
                self._store.remove_aborted(stored)
            if newest is not None:
                return StorageOpened(action.run, newest, first_id)
        if not settings.savepoint:
            return StorageOpened(action.run, None, first_id)
        directory, content = find_savepoint(settings.savepoint)
        committed = files_of(directory).exists(join(directory, COMMITTED))
        state = RestoredState(content, directory, committed)
        return StorageOpened(action.run, state, max(first_id, content.checkpoint_id + 1))

    def _create_store(self) -> CheckpointStore:
        """Return the job's checkpoint store, creating its directories if necessary."""
        settings = self._settings
        epoch = _EPOCH if self._persistence is None else self._persistence.epoch
        store = CheckpointStore(files_of(settings.directory), settings.directory, epoch)
        if self._persistence is not None:
            return store
        try:
            if settings.parent:
                with writing(settings.parent):
                    private_directory(Path(settings.parent))
            store.submit(settings.mode)
        except FlowyarnError as error:
            error.hint = error.hint or f"set {options.CHECKPOINT_DIR.key} to another directory"
            raise
        return store

    def _newest(self, store: CheckpointStore) -> RestoredState | None:
        stored = store.stored()
        unreadable: list[int] = []
        while (checkpoint_id := to_restore(stored, unreadable)) is not None:
            path = store.path(checkpoint_id)
            try:
                content = metadata.read(store.read(checkpoint_id), join(path, METADATA))
            except DamagedCheckpointError as error:
                logger.warning("skipping a damaged checkpoint job=%s: %s", self._job_id, error)
                unreadable.append(checkpoint_id)
                continue
            committed = {checkpoint.checkpoint_id: checkpoint.committed for checkpoint in stored}[
                checkpoint_id
            ]
            return RestoredState(content, path, committed)
        return None

    def _make_directory(self, action: MakeDirectory) -> None:
        try:
            # Without periodic checkpoints, the store is created for the first requested checkpoint
            # or savepoint.
            if self._store is None:
                self._store = self._create_store()
            self._store.make_directory(action.checkpoint_id)
            if action.savepoint and action.savepoint.directory:
                _savepoint_directory(action.savepoint.directory).make(self._settings.mode)
        except FlowyarnError as error:
            cause = failure_of(error)
            self._respond(
                Declined(action.checkpoint_id, _reason(cause), self._now_ms(), cause=cause)
            )
        else:
            self._respond(DirectoryCreated(action.checkpoint_id))

    def _publish(self, action: PublishMetadata) -> None:
        checkpoint_id = action.checkpoint_id
        cause = pb.Failure()
        try:
            self._complete_savepoint(action)
            self._opened.publish(checkpoint_id, metadata.write(action.metadata))
            complete = True
        except FlowyarnError as error:
            cause = failure_of(error)
            complete = self._settled(checkpoint_id)
        if complete:
            self._respond(Published(checkpoint_id, self._now_ms()))
        else:
            self._respond(NotPublished(checkpoint_id, _reason(cause), self._now_ms(), cause))

    def _complete_savepoint(self, action: PublishMetadata) -> None:
        """Write the metadata of the requested savepoint, if any. The tasks have written the state.

        The savepoint is completed before the checkpoint is published. It can be discarded if the
        checkpoint fails, but a completed checkpoint cannot be rolled back if the savepoint fails.
        """
        if action.savepoint is not None and action.savepoint_metadata is not None:
            directory = _savepoint_directory(action.savepoint.directory)
            directory.complete(action.savepoint_metadata)
            self._savepoints[action.checkpoint_id] = directory

    def _discard_savepoint(self, path: str) -> None:
        try:
            _savepoint_directory(path).discard()
        except FlowyarnError:
            # A task creates and removes files until it is notified that the savepoint has failed.
            time.sleep(RETRY_S)
            _savepoint_directory(path).discard()

    def _mark_committed(self, checkpoint_id: int) -> None:
        self._opened.mark_committed(checkpoint_id)
        for older_id in [
            savepoint_id for savepoint_id in self._savepoints if savepoint_id <= checkpoint_id
        ]:
            self._savepoints.pop(older_id).mark_committed()

    def _settled(self, checkpoint_id: int) -> bool:
        """Return whether a checkpoint completed although publishing its metadata raised.

        Retries while the storage is unreachable, and returns False if the storage is closed
        meanwhile.
        """
        while not self._closing.is_set():
            try:
                return self._opened.settle(checkpoint_id)
            except FlowyarnError as error:
                logger.warning(
                    "checkpoint storage is unreachable, retrying job=%s: %s", self._job_id, error
                )
                self._closing.wait(RETRY_S)
        return False

    def _close(self, action: CloseStorage) -> None:
        store = self._store
        if store is None and self._persistence is not None and self._settings.enabled:
            store = self._create_store()  # an earlier JobManager may have created the directory
        if store is None:
            return
        waiting = threading.Event()
        for _ in range(int(CLOSE_S / RETRY_S)):
            try:
                has_uncommitted = action.unfinished or (
                    not action.committed and holds_results(store.stored())
                )
                if has_uncommitted and not action.keep:
                    message = (
                        "retaining the last checkpoint, which has uncommitted results job=%s in %s"
                    )
                    logger.warning(message, self._job_id, self._settings.directory)
                if has_uncommitted or action.keep:
                    store.retain(self._settings.retained)
                    with self._tolerated("storing failed calls with the checkpoint"):
                        store_with_checkpoints(self._job_id, self._settings.directory)
                    self._prune_retained_checkpoints()
                else:
                    store.remove_job()
                return
            except NotLeaderError:
                return
            except FlowyarnError as error:
                last_error = error
                waiting.wait(RETRY_S)
        logger.warning("cannot remove checkpoints job=%s: %s", self._job_id, last_error)

    def _prune_retained_checkpoints(self) -> None:
        bytes_max, directory = (
            self._settings.left_bytes_max,
            Path(local_path(self._settings.directory)),
        )
        if bytes_max is not None:
            with writing(str(directory.parent)):
                limit_retained_checkpoints(directory.parent, bytes_max, directory.name)


def _savepoint_directory(path: str) -> SavepointDirectory:
    return SavepointDirectory(files_of(path), path)


def _reason(cause: pb.Failure) -> str:
    return "\n".join(
        filter(None, (cause.message, cause.detail, cause.hint and f"Hint: {cause.hint}"))
    )


def failure_of(error: FlowyarnError) -> pb.Failure:
    """Return the failure for a storage error, with the directory if a disk or a quota is full."""
    cause = failure(
        type(error).__name__, error.message, detail=error.detail or "", hint=error.hint or ""
    )
    explain_full_disk(cause, error)
    return cause
