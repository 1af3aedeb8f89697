"""The state of a job for those who try something out with it: `flow debug` and `flow rehearse`."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import FlowyarnError, StateError, UsageError
from flowyarn.io.filesystems import absolute, join
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint.dead_letters import DeadLetterStore
from flowyarn_engine.checkpoint.files import PRIVATE, LocalFiles, copy_files, files_of
from flowyarn_engine.checkpoint.metadata_pb2 import KEYED, CheckpointMetadata, OperatorMetadata
from flowyarn_engine.checkpoint.savepoint_directory import (
    SAVEPOINT,
    SavepointDirectory,
    files_in,
    find_savepoint,
)
from flowyarn_engine.checkpoint.shared import SHARED, directory_beside, needed_by
from flowyarn_engine.checkpoint.store import CHECKPOINT
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    checkpoint_settings,
    configured_dead_letter_directory,
    local_dead_letter_directory,
    temporary_storage,
)
from flowyarn_engine.jobmanager.storage.failed_call_store import (
    BESIDE_CHECKPOINTS,
    archive_of,
    with_dead_letters,
)

#: How often a checkpoint is tried to be copied: a running job deletes it when it has the next one.
_TRIES_MAX: Final = 10
#: How long a savepoint that `flow rehearse` has taken remains available for `--fromSavepoint` (ms).
REHEARSAL_RETENTION_MS: Final = 7 * 86_400_000
_REHEARSAL_MARK: Final = "_rehearsal"
#: The number of an operator's open windows that are named.
_WINDOWS_SHOWN_MAX: Final = 4


def last_checkpoint(graph: JobGraph) -> str | None:
    """The newest checkpoint that a job of this machine has left; None: it has left none."""
    configuration = Configuration(dict(graph.configuration))
    settings = checkpoint_settings(configuration, graph, temporary_storage(configuration, True))
    try:
        return None if settings is None else find_savepoint(settings.directory)[0]
    except StateError:
        return None


def job_directory(path: str) -> str:
    """The directory of a job's checkpoints, given one of them; any other path as it is."""
    parent, _, name = path.rstrip("/").rpartition("/")
    return parent if name.startswith(CHECKPOINT) else path


def failed_calls_beside(path: str) -> bytes:
    """What a job has left of its failed calls and its program with its checkpoints, as a zip.

    The path may also be the directory of a job's dead-letter records.

    Raises:
        StateError: it has left nothing there.
    """
    store = DeadLetterStore(absolute(path))
    if store.record_files():
        return with_dead_letters(store.program(), store)
    file = join(job_directory(absolute(path)), *BESIDE_CHECKPOINTS)
    if not files_of(file).exists(file):
        raise StateError(
            f"there are no failed calls in {path}",
            detail="a job leaves them with its last checkpoint when it ends, if a function failed",
            hint="name the job by its id or name",
        )
    return files_of(file).read(file)


def local_failed_calls(job_id: str) -> bytes | None:
    """Return the failed calls that this machine has stored for a job, as a zip archive."""
    return archive_of(job_id)


def namesakes_with_dead_letters(directory: Path) -> list[str]:
    """Return the dead-letter directories of other jobs with the name of the job in `directory`."""
    # The client may be unable to reach the storage, and the program may be missing.
    with suppress(OSError, FlowyarnError):
        graph = JobGraph.FromString((directory / "job_graph").read_bytes())
        if root := graph.configuration.get(options.FAILED_RECORDS_DIR.key):
            stores = DeadLetterStore.search(root, graph.name)
            return [store.path for store in stores if not store.path.endswith(graph.job_id)]
    return []


def search_dead_letters(
    job: str, configuration: Configuration, other_roots: Sequence[str] = ()
) -> bytes | None:
    """Return a job's dead-letter records and program as a zip archive, without its JobManager.

    Args:
        job: The job's name, or a prefix of its ID.
        configuration: The client's options, which may specify the directory.
        other_roots: Further directories to search.

    Raises:
        UsageError: If several jobs match.
    """
    roots = [configured_dead_letter_directory(configuration), local_dead_letter_directory()]
    stores = [
        store
        for root in dict.fromkeys(filter(None, [*roots, *other_roots]))
        for store in DeadLetterStore.search(root, job)
    ]
    if len(stores) > 1:
        raise UsageError(
            f"{len(stores)} jobs that match {job!r} have dead-letter records",
            detail="\n".join([store.path for store in stores]),
            hint="name one of these directories instead of the job",
        )
    return with_dead_letters(stores[0].program(), stores[0]) if stores else None


def expire_rehearsal_savepoints(newest: str, now_ms: int) -> None:
    """Mark a savepoint as taken for a rehearsal, and delete old marked ones in its directory."""
    files, directory = files_of(newest), newest.rpartition("/")[0]
    files.create(join(newest, _REHEARSAL_MARK), str(now_ms).encode())
    for name in files.names(directory):
        mark = join(directory, name, _REHEARSAL_MARK)
        # Savepoints of other users may be unreadable, and another rehearsal may be faster.
        with suppress(FlowyarnError, ValueError):
            is_marked = name.startswith(SAVEPOINT) and files.exists(mark)
            if is_marked and now_ms - int(files.read(mark)) > REHEARSAL_RETENTION_MS:
                files.remove(mark)
                SavepointDirectory(files, join(directory, name)).dispose()


def steady(
    path: str, directory: Path | None, narrow: Callable[[CheckpointMetadata], None] = lambda _: None
) -> tuple[str, str]:
    """A savepoint or checkpoint that stays while it is read, and what it is in words.

    Args:
        path: as `flow run -s` takes it; of a job's directory the newest checkpoint is taken.
        directory: where a checkpoint is copied to, by links if it is on the same disk. It is made.
            None: it is read where it is.
        narrow: removes from its metadata what need not be copied.

    Raises:
        FlowyarnError: there is none, or it cannot be read.
    """
    path = absolute(path)
    tries_left = _TRIES_MAX
    while True:
        try:
            found, content = find_savepoint(path)
            when = datetime.fromtimestamp(content.timestamp_ms / 1000)
            told = f"{found} ({when:%d.%m.%Y %H:%M:%S})"
            if content.savepoint or directory is None:
                return found, told
            narrow(content)
            shutil.rmtree(directory, ignore_errors=True)
            copy = SavepointDirectory(LocalFiles(), str(directory / found.rpartition("/")[2]))
            copy.make()
            copy.write(files_of(found), found, metadata.write(content), files_in(content))
            (directory / SHARED).mkdir()
            shared = directory_beside(found)
            paths = [
                (join(shared, one), str(directory / SHARED / one)) for one in needed_by(content)
            ]
            copy_files(files_of(found), LocalFiles(), paths)
            return copy.path, told
        except FlowyarnError:
            tries_left -= 1
            if not tries_left:
                raise


class SharedDirectory:
    """A directory of this user's alone that a cluster's tasks write to. Use it as a context.

    Args:
        path: where it is made; it is removed at the end.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self._files = files_of(path)

    def __enter__(self) -> SharedDirectory:
        self._files.make_directories(self.path, PRIVATE)
        return self

    def __exit__(self, *_: object) -> None:
        self._files.remove(self.path)

    def bring(self, directory: Path) -> None:
        """Copy its files into a directory of this machine."""
        paths = [
            (join(self.path, one), str(directory / one)) for one in self._files.names(self.path)
        ]
        copy_files(self._files, LocalFiles(), paths)


def open_windows(path: str) -> Iterator[str]:
    """The windows that a savepoint has records of: a line for each operator that has some.

    Raises:
        FlowyarnError: it is none, or cannot be read.
    """
    for operator in find_savepoint(path)[1].operators:
        if told := _open_windows(operator):
            yield f"{operator.uid or operator.name}: {told}"


def _open_windows(operator: OperatorMetadata) -> str:
    # The windows of queries that have timers are process functions, known by their names only.
    if "Window" not in operator.kind and not operator.name.startswith("WindowAggregate"):
        return ""
    sections = [
        section
        for subtask in operator.subtasks
        for section in subtask.sections
        if section.distribution == KEYED and (section.entries or section.shared)
    ]
    times = sorted({section.namespace for section in sections if section.HasField("namespace")})
    if not times:
        return "those that its keys had begun" if sections else ""
    shown = [_time(time_ms) for time_ms in times[:_WINDOWS_SHOWN_MAX]]
    more = f" and {len(times) - len(shown)} more" if len(times) > len(shown) else ""
    edge = "end" if operator.kind == "WindowTablesSpec" else "begin"
    return f"those that {edge} at {', '.join(shown)}{more}"


def _time(time_ms: int) -> str:
    try:
        time = datetime.fromtimestamp(time_ms / 1000, UTC).replace(tzinfo=None)
    except (OverflowError, ValueError):  # a program's timestamps need not be times
        return f"{time_ms} ms"
    return time.isoformat(" ", "milliseconds" if time_ms % 1000 else "seconds")
