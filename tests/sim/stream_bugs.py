"""Planted bugs that the stream simulation must detect.

They affect the state machines, the checkpoint store and the code that drives them. The bugs in the
simulated tasks and JobManager are mistakes that the real implementations could also make.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from flowyarn_engine.checkpoint import messages as msg
from flowyarn_engine.checkpoint import metadata_pb2 as pb
from flowyarn_engine.checkpoint import savepoint_directory
from flowyarn_engine.checkpoint.aligner import Aligner
from flowyarn_engine.checkpoint.coordinator import CheckpointCoordinator
from flowyarn_engine.checkpoint.shared import StoredFiles
from flowyarn_engine.checkpoint.store import CheckpointStore
from tests.sim import planted_bugs, stream_leader
from tests.sim.stream_files import DIRECTORY, ModelFiles
from tests.sim.stream_leader import Host, Leader
from tests.sim.stream_tasks import Counter, Reader, Sink, Task

STREAM_BUGS: dict[str, tuple[Any, str, Callable[..., Any]]] = {}
plant = partial(planted_bugs.plant, bugs=STREAM_BUGS)

# --------------------------------------------------------------------------------- coordinator


@plant(CheckpointCoordinator, "handle")
def late_acknowledgements_are_accepted(
    original: Any, self: CheckpointCoordinator, event: Any
) -> Any:
    if isinstance(event, msg.Acknowledged) and self.pending is not None:
        event = replace(event, checkpoint_id=self.pending.checkpoint_id)
    return original(self, event)


@plant(CheckpointCoordinator, "_failed")
def checkpoint_id_is_reused(
    original: Any, self: CheckpointCoordinator, pending: Any, *rest: Any, **more: Any
) -> None:
    self._next_id = pending.checkpoint_id
    original(self, pending, *rest, **more)


@plant(CheckpointCoordinator, "_acknowledged")
def results_are_committed_before_the_checkpoint_is_published(
    original: Any, self: CheckpointCoordinator, pending: Any, event: Any
) -> None:
    original(self, pending, event)
    if pending.publishing:
        self._commands.append(msg.Notify(pending.checkpoint_id, completed=True))


@plant(CheckpointCoordinator, "_begin")
def every_checkpoint_is_treated_as_final(
    original: Any, self: CheckpointCoordinator, *args: Any
) -> None:
    original(self, *args)
    assert self.pending is not None
    self.pending.last = True


# ------------------------------------------------------------------------------------- aligner


@plant(Aligner, "__init__")
def inputs_are_unblocked_too_early(original: Any, self: Aligner, channels: int) -> None:
    original(self, channels, exactly_once=False)


@plant(Aligner, "_release")
def barriers_of_aborted_checkpoint_are_counted(original: Any, self: Aligner) -> Any:
    arrived = set(self._arrived)
    commands = original(self)
    self._arrived |= arrived
    return commands


# ----------------------------------------------------------------------------- store and retention


@plant(CheckpointStore, "_empty")
def job_is_restored_while_checkpoint_is_being_published(
    original: Any, self: CheckpointStore
) -> None:
    """Leave the source of an abandoned rename in place, so that the rename can succeed later."""


@plant(ModelFiles, "missing")
def store_recreates_missing_leader_directory(original: Any, self: ModelFiles, path: str) -> None:
    self.tree[path] = DIRECTORY


@plant(CheckpointStore, "make_directory")
def checkpoint_is_deleted_before_next_is_published(
    original: Any, self: CheckpointStore, checkpoint_id: int
) -> None:
    original(self, checkpoint_id)
    self._delete([f"chk-{checkpoint.checkpoint_id}" for checkpoint in self.stored()][:-1])


@plant(StoredFiles, "take")
def files_of_aborted_checkpoint_are_treated_as_stored(
    original: Any, self: StoredFiles, checkpoint_id: int, base_id: int, names: Any
) -> Any:
    return original(self, checkpoint_id, max(self._stored), names)


@plant(Leader, "content")
def savepoint_is_not_self_contained(
    original: Any, self: Leader, command: Any, *, savepoint: bool = False
) -> Any:
    return original(self, command)


@plant(savepoint_directory, "files_in")
def savepoint_is_completed_without_the_files_of_a_task(original: Any, content: Any) -> set[str]:
    return set()


@plant(CheckpointCoordinator, "_failed")
def failed_savepoint_fails_the_job(
    original: Any, self: CheckpointCoordinator, pending: Any, *rest: Any, **more: Any
) -> None:
    original(self, pending, *rest, **more)
    if pending.savepoint is not None:
        self._commands.append(msg.FailJob("the savepoint failed", ()))


@plant(CheckpointCoordinator, "_published")
def job_continues_after_stop_with_savepoint(
    original: Any, self: CheckpointCoordinator, pending: Any, event: Any
) -> None:
    original(self, pending, event)
    ends = [
        command
        for command in self._commands
        if isinstance(command, msg.EndJob) and command.savepoint
    ]
    self._commands = [command for command in self._commands if command not in ends]


# ----------------------------------------------------------------------------------- placement


@plant(stream_leader, "place")
def only_first_state_share_is_restored(original: Any, operator: Any, parallelism: int) -> Any:
    placements = original(operator, parallelism)
    return [replace(placement, shares=placement.shares[:1]) for placement in placements]


@plant(stream_leader, "place")
def all_subtasks_are_restored_as_finished_if_any_was(
    original: Any, operator: Any, parallelism: int
) -> Any:
    ended = any(subtask.ended for subtask in operator.subtasks)
    return [replace(placement, ended=ended) for placement in original(operator, parallelism)]


# --------------------------------------------------------------------- tasks and their JobManager


@plant(Task, "prepare_barrier")
def barrier_overtakes_last_batch(original: Any, self: Task, checkpoint_id: int) -> None:
    self.cutting = checkpoint_id


@plant(Task, "hold_still")
def tasks_continue_after_stop_snapshot(original: Any, self: Task, holds_still: bool) -> None:
    pass


@plant(Counter, "write")
def state_changes_before_it_is_written(
    original: Any, self: Counter, checkpoint_id: int, snapshot: Any, state: Any, saved: Any
) -> None:
    counts = list(self.counts.items())
    whole = not isinstance(state, dict)
    state = counts if whole else dict.fromkeys(state, counts)
    original(self, checkpoint_id, snapshot, state, saved)


@plant(Reader, "split_sent")
def split_overtakes_barrier(
    original: Any, self: Reader, split: int | None, after_checkpoint: int
) -> None:
    original(self, split, 0)


@plant(Host, "__init__")
def all_splits_are_reassigned_after_failure(
    original: Any, self: Host, leader: Leader, splits: Any, commits: Any
) -> None:
    original(self, leader, list(range(len(leader.world.splits))), commits)


@plant(Host, "commit")
def commit_notification_is_lost(original: Any, self: Host, names: list[str]) -> None:
    if self.world.rng.random() < 0.8:
        original(self, names)


@plant(Sink, "notified")
def aborted_checkpoint_is_treated_as_completed(
    original: Any, self: Sink, checkpoint_id: int, completed: bool
) -> None:
    original(self, checkpoint_id, True)


@plant(Sink, "finish")
def sink_commits_at_end_of_input(original: Any, self: Sink) -> None:
    original(self)
    for name in self.prepared:
        self.world.commit(name)


@plant(Leader, "restart")
def cleanup_precedes_commit_of_restored_results(original: Any, self: Leader) -> None:
    self.world.clean_up((self.epoch, self.run + 1), set())
    original(self)


@plant(stream_leader, "committables")
def pending_coordinator_commits_are_lost(original: Any, content: pb.CheckpointMetadata) -> Any:
    return original(
        pb.CheckpointMetadata(
            operators=[operator for operator in content.operators if operator.subtasks]
        )
    )
