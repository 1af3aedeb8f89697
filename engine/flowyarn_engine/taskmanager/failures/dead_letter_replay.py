"""Replay of an earlier job's dead-letter records in the job that resumes from it.

A task processes these records first after it restores the savepoint, so every later checkpoint
includes their effects. A task that fails before the first checkpoint replays them again. Each
record therefore takes effect exactly once.
"""

from __future__ import annotations

from array import array
from typing import Any

from flowyarn.datastream.time_domain import TimeDomain
from flowyarn.records.batch import RecordBatch
from flowyarn.records.failed_call import record_of
from flowyarn.records.literals import read_literals, restored
from flowyarn_engine.keys.groups import key_group, subtask_for_key_group
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.operator import TaskInfo
from flowyarn_engine.state.pickling import find_class_of_data
from flowyarn_engine.state.timers import EVENT_TIMERS, PROCESSING_TIMERS

#: The user function methods that process the second input of a two-input operator.
_OF_SECOND_INPUT = ("process_element2", "map2", "flat_map2", "process_broadcast_element")


def replay_dead_letters(chain: Chain, task: TaskInfo) -> None:
    """Pass the dead-letter records that belong to this subtask to its functions."""
    for operator_id, operator in chain.operators.items():
        replay = operator.context.blob.replay_calls
        if replay is None or replay.checkpoint_id != task.restored_checkpoint_id:
            continue
        for number, text in enumerate(replay.calls):
            call = read_literals(text)
            key = restored(call.get("key"), find_class_of_data)
            if _belongs_to_subtask(call, key, number, task):
                _call(chain, operator_id, call, key)


def _belongs_to_subtask(call: dict[str, Any], key: Any, number: int, task: TaskInfo) -> bool:
    """Return whether a record belongs to this subtask, regardless of the former parallelism."""
    if call["function"][0].endswith(".process_broadcast_element"):
        # Each subtask stored its own copy of a failed broadcast record. To avoid duplicates, every
        # subtask replays only the copy stored by subtask 0.
        return bool(call["subtask"] == 0)
    if "key" not in call:
        return number % task.parallelism == task.subtask_index
    group = key_group(key, task.max_parallelism)
    owner = subtask_for_key_group(group, task.max_parallelism, task.parallelism)
    return owner == task.subtask_index


def _call(chain: Chain, operator_id: str, call: dict[str, Any], key: Any) -> None:
    method = call["function"][0].rpartition(".")[2]
    first = restored(record_of(call), find_class_of_data)
    if method == "on_timer":
        operator: Any = chain.operators[operator_id]
        domain = restored(call["arguments"][1]["attributes"]["domain"], find_class_of_data)
        in_event_time = domain is TimeDomain.EVENT_TIME
        timers = EVENT_TIMERS if in_event_time else PROCESSING_TIMERS
        operator.keyed_backend().timer_queue(timers).add(first, key, None)
        if not in_event_time:
            operator.schedule_next_timer()
        return
    times = array("q", [call["time"]]) if "time" in call else None
    batch = RecordBatch.from_rows([first], times)
    if "key" in call:
        batch = batch.with_keys([key])
    chain.inject_batch(operator_id, batch, int(method in _OF_SECOND_INPUT))
