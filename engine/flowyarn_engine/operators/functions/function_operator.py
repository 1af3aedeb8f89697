"""Base for operators with user functions: lifecycle, keys, keyed state and chunked output.

`FunctionOperator` opens the user functions with a `RuntimeContext` and closes them. If the input is
keyed, a state backend is created on first use.

Some functions may emit an unbounded number of records. Their operator produces its output in
*chunks*: batches of limited size that a generator yields. `run_chunks` advances the generator
inside the `user_code()` context manager and emits each chunk outside of it. Under backpressure, the
operator suspends between two chunks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import chain, repeat
from operator import itemgetter, ne
from typing import TYPE_CHECKING, Any, Final, TypeVar

from msgspec.structs import replace as msgspec_replace

from flowyarn.common.configuration import Configuration
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.common.types import Row
from flowyarn.config import options
from flowyarn.datastream.checkpointed import (
    CheckpointedFunction,
    CheckpointListener,
    FunctionInitializationContext,
    FunctionSnapshotContext,
    with_wrapped,
)
from flowyarn.datastream.operator_specs import OperatorSpec
from flowyarn.datastream.transformations import FieldKey, FieldSelector, key_field
from flowyarn.records.batch import RecordBatch
from flowyarn.records.values import defensive_copies, defensive_copy, no_copy
from flowyarn_engine.functions.callables import is_ours
from flowyarn_engine.functions.mutation_analysis import declares_effects, only_reads
from flowyarn_engine.keys.groups import key_group_range
from flowyarn_engine.keys.validation import PLAIN_KEYS, any_mutable, normalize_record_key
from flowyarn_engine.operators.memory_hints import StateHint
from flowyarn_engine.operators.operator import (
    CheckpointRequest,
    Operator,
)
from flowyarn_engine.operators.results import reuses_objects
from flowyarn_engine.state.corruption import is_disk_failure
from flowyarn_engine.state.operator_state import OperatorStateBackend

if TYPE_CHECKING:
    from flowyarn_engine.operators.operator import OperatorContext, Output
    from flowyarn_engine.state.backends import KeyedStateBackend
    from flowyarn_engine.state.key_state import KeyState
    from flowyarn_engine.state.snapshot import Piece

S = TypeVar("S", bound=OperatorSpec)
#: The inputs for one call of a user function, as a tuple that starts with the key and the record.
Step = TypeVar("Step", bound=tuple[Any, ...])

#: The maximum number of results that an operator buffers before emitting them as a batch. The limit
#: is needed because one input record can produce an unbounded number of results.
CHUNK_ROWS_MAX: Final = 1024

#: Key types whose values are always hashable. Such keys must still be checked for NaN, which is not
#: equal to itself.
_HASHABLE_KEYS: Final = PLAIN_KEYS | {float, Decimal, date, datetime, timedelta}


def method_of(function: Any, name: str) -> Callable[..., Any]:
    """Return the named method of a `Function` object, or `function` itself if it has none."""
    method = getattr(function, name, None)
    if callable(method):
        return method  # type: ignore[no-any-return]
    assert callable(function), f"{function!r} has no {name}() and cannot be called"
    return function  # type: ignore[no-any-return]


def reducer(function: Any, records: TypeInformation | None) -> Callable[[Any, Any], Any]:
    """Return a reduce callable that adds the stream's field names to unnamed result rows.

    A reduce function receives its previous result as an argument and may access its fields by name.
    The names are therefore added after every call. Otherwise, access by name would depend on where
    a batch ends.

    Args:
        function: The user's reduce function.
        records: The record type, if known.
    """
    reduce = method_of(function, "reduce")
    if not (isinstance(records, RowTypeInfo) and records.named):
        return reduce
    names = records.get_field_names()

    def reduce_and_name(before: Any, record: Any) -> Any:
        result = reduce(before, record)
        if type(result) is Row and result._fields is None and len(result) == len(names):
            result._fields = names
        return result

    return reduce_and_name


def may_use_state(function: Any) -> bool:
    """Return whether a user function can request state, in `open` or `initialize_state`."""
    from flowyarn.datastream.process_functions import Function

    if isinstance(function, CheckpointedFunction):
        return True
    return hasattr(function, "open") and type(function).open is not Function.open


def key_reader(key: Any) -> Callable[[RecordBatch], list[Any]]:
    """Return a function that extracts the key of each record in a batch.

    If the upstream `key_by` exchange already sent the keys with the batch, the function reuses
    them.
    """
    if isinstance(key, FieldKey):
        from flowyarn.common.fields import reader

        evaluate = reader(key.fields)
    else:
        get_key = method_of(key, "get_key")

        def evaluate(rows: Sequence[Any]) -> list[Any]:
            return [get_key(row) for row in rows]

    def keys(batch: RecordBatch) -> list[Any]:
        batch_keys = evaluate(batch.rows()) if batch.keys is None else batch.keys
        key_types = set(map(type, batch_keys))
        if key_types <= PLAIN_KEYS or _are_usable(batch_keys, key_types):
            return batch_keys
        if any_mutable(batch_keys):
            # A key may be a part of the record, which a function may mutate.
            batch_keys = defensive_copies(batch_keys)
        return list(map(normalize_record_key, batch_keys, batch.rows()))

    return keys


def inline_key(key: Any) -> Callable[[Any], Any] | None:
    """Return a callable that computes one record's key, for use inside a processing loop.

    For a field selector, the callable is an `itemgetter`, which runs in C. Return None if `key` is
    neither such a selector nor a plain callable.
    """
    field = key_field(key)
    if isinstance(field, int) or isinstance(key, FieldSelector):
        return itemgetter(field)
    return key if callable(key) and not hasattr(key, "get_key") else None


def _are_usable(keys: list[Any], key_types: set[type]) -> bool:
    """Return whether all keys can be used as dict keys without normalization.

    The keys must be hashable and must not contain NaN. For speed, the check makes no Python
    function call per key.
    """
    values = keys
    if tuple in key_types:
        values = list(chain.from_iterable([key if type(key) is tuple else (key,) for key in keys]))
        key_types = set(map(type, values))
    return key_types <= _HASHABLE_KEYS and not any(map(ne, values, values))


class FunctionOperator(Operator[S]):
    """Base class for operators with user functions.

    Attributes:
        key_readers: For each input, a function that returns the keys of a batch, or None for a
            non-keyed input.
        copy_value: Copies a function's result, if necessary, to protect it from later mutation. See
            the `results` module.
        by_key: Whether records arrive grouped by key, so that a key's state can be discarded after
            its last record.
        state_before: A copy of the current key's state from before the current record was
            processed, for `flow debug`. None if state is not being captured.
    """

    #: Whether the operator retains state for every key until the end of input. If True, grouping
    #: the input by key in BATCH mode is unnecessary, and only timestamp order matters.
    keeps_keys = False
    #: Whether a record on which the function fails can be skipped without affecting others.
    can_dead_letter = False
    #: Whether the task regains control after every chunk, because a chunk may take long.
    suspends_between_chunks = False

    def __init__(self, spec: S) -> None:
        super().__init__(spec)
        self._backend: KeyedStateBackend | None = None
        #: The operator state of this subtask, broadcast state included.
        self.operator_state = OperatorStateBackend()
        self._checkpointed: list[CheckpointedFunction] = []
        self._opened = False
        #: Whether the keyed state may share values with records. Restored values share nothing.
        self._has_omitted_copies = False
        self._last_snapshot_id = 0
        self._as_files = False
        self._state_hint = StateHint()
        self.state_before: list[KeyState] | None = None
        #: The timestamp of the record on which the function failed, if it has one.
        self.failed_at_ms: int | None = None
        #: The record on which the function failed, and a copy taken before the call.
        self.failed_record: tuple[Any, Any] | None = None
        self._captures_state = False
        self._chunks: Iterator[RecordBatch] | None = None
        self._on_chunks_done: Callable[[], None] | None = None

    def setup(self, context: OperatorContext, output: Output) -> None:
        super().setup(context, output)
        self.only_reads = reuses_objects(context) or context.blob.facts.only_reads
        self.assumes_plain_records = self.only_reads and self._depends_on_analysis()
        self.copy_value: Callable[[Any], Any] = no_copy if self.only_reads else defensive_copy
        self.operator_state.keep = self.copy_value
        self.key_readers: list[Callable[[RecordBatch], list[Any]] | None] = [
            None if key is None else key_reader(key) for key in context.blob.keys
        ]
        self.keyed = any(reader is not None for reader in self.key_readers)
        self.dead_letters_enabled = (
            self.can_dead_letter
            and Configuration(context.configuration).get(options.DEAD_LETTER_MAX_RECORDS) > 0
            and not any(map(is_ours, self.spec.functions))
        )
        # If the previous attempt failed in a user function, the function may fail on the same
        # record again. Capture the state before each record for `flow debug`.
        self._captures_state = self.keyed and context.task.function_failed
        self.by_key = False
        if context.batch and self.keyed and self.sees_order():
            self._sort_input()

    def _depends_on_analysis(self) -> bool:
        """Return whether only the mutation analysis can permit the operator to omit copies."""
        is_declared = all(map(declares_effects, self.spec.functions))
        return not (is_declared or reuses_objects(self.context))

    def start_copying(self) -> None:
        super().start_copying()
        self.copy_value = self.operator_state.keep = defensive_copy
        if self._backend is not None and self._has_omitted_copies:
            self._backend.copy_values()

    def _confirm_analysis(self) -> None:
        """Start copying unless the opened functions only read, and the restored state is plain."""
        is_plain = self._backend is None or self._backend.is_plain()
        self._has_omitted_copies = is_plain and all(map(only_reads, self.spec.functions))
        if not self._has_omitted_copies:
            self.start_copying()

    def sees_order(self) -> bool:
        """Return whether results or state can depend on the order of the keyed records."""
        return False

    def has_timers(self) -> bool:
        """Return whether timers may be due after the last record of a key."""
        return False

    def _sort_input(self) -> None:
        configuration = Configuration(self.context.configuration)
        if configuration.get(options.SORTED_INPUTS):
            from flowyarn_engine.operators.sorted_input import SortedInput

            self.by_key = configuration.get(options.BATCH_STATE_BACKEND) and not self.keeps_keys
            self.sorted_input = SortedInput(
                self.context,
                self.key_readers,
                marks_ends=self.by_key and self.has_timers(),
                timed_only=self.keeps_keys,
            )

    def process_sorted(self, batch: RecordBatch, input_index: int) -> None:
        """Process a batch that is sorted by key.

        If `by_key` is set, first discard the state of earlier keys, which receive no more records.
        """
        if self.by_key and self._backend is not None:
            assert batch.keys is not None, "a sorted batch must have keys"
            self._backend.keep_only(batch.keys[0])
        self.process_batch(batch, input_index)

    # ------------------------------------------------------------------------- failed records

    def with_state_capture(self, steps: Iterable[Step]) -> Iterable[Step]:
        """Wrap the loop over records so that each key's state is copied before the function call.

        The copy is stored in `state_before`, for debugging a failed call. Copying all of a key's
        state for every record is expensive. It is therefore enabled only if the previous attempt
        failed in a user function, and only until the first checkpoint.
        """
        return self._capture_state(steps) if self._captures_state else steps

    def _capture_state(self, steps: Iterable[Step]) -> Iterator[Step]:
        from flowyarn_engine.state.key_state import state_of_key

        backend = self.keyed_backend()
        for step in steps:
            backend.key = step[0]
            self.state_before = None
            if self._captures_state:
                states = state_of_key(backend)
                self.state_before = [
                    msgspec_replace(state, value=defensive_copy(state.value)) for state in states
                ]
            yield step

    def remembering_record(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap `function` so that the record on which it raises is saved in `failed_record`.

        `dead_letter` then writes that record to the dead-letter store.
        """
        copy = self.copy_value

        def remembering(value: Any, *more: Any) -> Any:
            original = copy(value)  # the function may change its argument before it fails
            try:
                return function(value, *more)
            except Exception:
                self.failed_record = value, original
                raise

        return remembering

    def dead_letter(self, error: Exception, time_ms: int = NO_TIMESTAMP) -> bool:
        """Dead-letter the record on which a function failed, and return whether it was stored.

        Args:
            error: The exception that the function raised.
            time_ms: The record's timestamp.
        """
        self.failed_at_ms = None if time_ms == NO_TIMESTAMP else time_ms
        restored_id = self.context.task.restored_checkpoint_id or 0
        checkpoint_id = max(self._last_snapshot_id, restored_id)
        # Only a failed call of the user function sets `failed_record`. Other errors, such as one in
        # a key selector, cannot be dead-lettered. A failure of RocksDB's disk needs a restart.
        has_record = self.failed_record is not None and not is_disk_failure(error)
        try:
            return has_record and self.context.dead_letter(self, checkpoint_id, error)
        finally:
            self.failed_record = None

    @staticmethod
    def records_after(batch: RecordBatch, index: int) -> RecordBatch:
        """Return the rest of `batch` after the failed record at `index`.

        Watermarks directly before or after the failed record are preserved.
        """
        rest = batch.slice(index, len(batch) - index)
        return rest.filter([False, *repeat(True, len(rest) - 1)])

    # ------------------------------------------------------------------------------ functions

    def open(self) -> None:
        from flowyarn_engine.operators.functions.runtime_context import StreamingRuntimeContext

        functions = [candidate for candidate in self._all_functions() if hasattr(candidate, "open")]
        self._checkpointed = [
            candidate
            for candidate in with_wrapped(self._all_functions())
            if isinstance(candidate, CheckpointedFunction)
        ]
        self._opened = True
        if functions or self._checkpointed:
            runtime = StreamingRuntimeContext(
                self.context, self.keyed_backend if self.keyed else None
            )
            # After a restore with a higher parallelism a subtask may have no state: it still counts
            # as restored.
            restored = self.context.task.restored_checkpoint_id is not None
            initialization = FunctionInitializationContext(self.operator_state, runtime, restored)
            with self.context.user_code():
                for checkpointed in self._checkpointed:
                    checkpointed.initialize_state(initialization)
                for function in functions:
                    self.call_lifecycle(function.open, runtime)
        if self.assumes_plain_records:
            self._confirm_analysis()

    def call_lifecycle(self, method: Callable[..., Any], *arguments: Any) -> None:
        """Call a function's `open` or `close`. Only async I/O awaits the result."""
        method(*arguments)

    def _all_functions(self) -> list[Any]:
        """Return the key selectors and user functions, any of which may need to be opened."""
        keys = [key for key in self.context.blob.keys if key is not None]
        return [*keys, *self.context.blob.spec.functions]

    def close(self) -> None:
        """Close the user's functions, if they were opened."""
        try:
            if self._opened and self.dead_letters_enabled:
                self.context.flush_dead_letters()
        finally:
            self._close()

    def _close(self) -> None:
        if self.sorted_input is not None:
            self.sorted_input.close()
        if self._backend is not None:
            self._backend.close()
        if self._opened:
            self._opened = False
            with self.context.user_code():
                for function in self._all_functions():
                    if hasattr(function, "close"):
                        self.call_lifecycle(function.close)

    def with_inline_keys(self, batch: RecordBatch, loop: Callable[[], None]) -> None:
        """Run `loop`, which computes the keys of `batch` with a callable from `inline_key`.

        That callable may be an `itemgetter` that runs in C, so the traceback of its errors shows no
        user code. If the loop fails, the keys are therefore computed again with the user's key
        selector, so that the selector raises the error itself.
        """
        failed = None
        try:
            loop()
        except (TypeError, LookupError) as error:
            failed = error
        if failed is not None:
            reader = self.key_readers[0]
            assert reader is not None, "an inline key requires a keyed input"
            reader(batch)
            raise failed

    # ---------------------------------------------------------------------------------- state

    def keyed_backend(self) -> KeyedStateBackend:
        """Return the operator's keyed state backend, creating it on first use."""
        if self._backend is None:
            from flowyarn_engine.state.factory import create_keyed_backend

            assert self.keyed, "keyed state requires a keyed input"
            task = self.context.task
            self._backend = create_keyed_backend(
                # with input grouped by key, state is discarded key by key and fits into memory
                {} if self.by_key else self.context.configuration,
                task.max_parallelism,
                self.context.clock,
                self.context.work_dir,
                key_group_range(task.subtask_index, task.max_parallelism, task.parallelism),
            )
        return self._backend

    def restore(self, pieces: Iterable[Piece]) -> None:
        for piece in pieces:
            self.restore_piece(piece)
            self.maintain_state(is_between_batches=False)

    def maintain_state(self, is_between_batches: bool) -> bool:
        backend = self._backend
        if backend is not None and backend.in_memory and not self.by_key:
            self._state_hint.update(self.context, backend)
        return backend is not None and is_between_batches and backend.clean_up()

    def restore_piece(self, piece: Piece) -> None:
        """Restore a piece of a snapshot, which holds some entries of one state.

        Raises:
            StateError: If the key type has changed, so that lookups would miss the restored state.
        """
        if piece.state.distribution == "keyed":
            self._checked_key_type(piece.state.key_type)
            self.keyed_backend().restore(piece)
        else:
            self.operator_state.restore(piece)

    def writes_broadcast_state(self) -> bool:
        """Return whether this subtask includes the broadcast state in its snapshots.

        Broadcast state is equal in all subtasks, so one copy would suffice. However, a finished
        subtask writes no state. A subclass may therefore rely on a single subtask only while that
        subtask is known to be running.
        """
        return True

    def state_pieces(self) -> Iterator[Piece]:
        """Snapshot the operator state and the keyed state."""
        pieces = self.operator_state.snapshot(self.writes_broadcast_state())
        return (
            pieces
            if self._backend is None
            else chain(pieces, self._backend.snapshot(self._as_files))
        )

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """Call `snapshot_state` on the checkpointed functions, then snapshot the state.

        In BATCH mode, both steps are skipped. A finished operator contributes no state.
        """
        if self.dead_letters_enabled:
            self.context.flush_dead_letters()
        if self.context.batch:
            assert checkpoint.ended, (
                "in BATCH mode, only finished operators take part in a checkpoint"
            )
            return iter(())
        if self._checkpointed:
            snapshot_context = FunctionSnapshotContext(
                checkpoint.checkpoint_id, checkpoint.timestamp_ms
            )
            with self.context.user_code():
                for function in self._checkpointed:
                    function.snapshot_state(snapshot_context)
        self._last_snapshot_id = checkpoint.checkpoint_id
        self._captures_state = False
        self._as_files = checkpoint.as_files
        return iter(()) if checkpoint.ended else self._with_key_type(self.state_pieces())

    def _with_key_type(self, pieces: Iterator[Piece]) -> Iterator[Piece]:
        key_type = self._checked_key_type("")
        if not key_type:
            return pieces
        return (
            piece._replace(state=replace(piece.state, key_type=key_type))
            if piece.state.distribution == "keyed"
            else piece
            for piece in pieces
        )

    def _checked_key_type(self, saved: str) -> str:
        """Return the key type as stored in snapshots, or "" if the program declares none.

        Raises `StateError` if the declared type is incompatible with `saved`, the key type of a
        restored snapshot.
        """
        declared = next(filter(None, self.context.blob.key_types), None)
        if declared is None:
            return ""
        from flowyarn_engine.state.types import resolve_state_type

        return resolve_state_type(
            f"the key of {self.context.operator_name}",
            saved,
            declared,
            hint="use the same key type as before; otherwise the restored state cannot be found",
        )

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """Release the state snapshot when a checkpoint completes or is aborted.

        Also notify the user functions that implement `CheckpointListener`. If the operator has
        already taken a snapshot for a newer checkpoint, that snapshot is retained.
        """
        if checkpoint_id >= self._last_snapshot_id:
            self.operator_state.abort_snapshot()
            if self._backend is not None:
                self._backend.abort_snapshot()
        for function in with_wrapped(self.context.blob.spec.functions):
            if isinstance(function, CheckpointListener):
                with self.context.user_code():
                    if completed:
                        function.notify_checkpoint_complete(checkpoint_id)
                    else:
                        function.notify_checkpoint_aborted(checkpoint_id)

    # --------------------------------------------------------------------------------- chunks

    def run_chunks(
        self, chunks: Iterator[RecordBatch], then: Callable[[], None] | None = None
    ) -> None:
        """Emit the batches of a generator, suspending when the output is full.

        Args:
            chunks: A generator that runs user code and yields at least every `CHUNK_ROWS_MAX`
                results.
            then: Called once when the generator is exhausted.
        """
        self._chunks, self._on_chunks_done = chunks, then
        self.resume()

    def defer_chunks(self, chunks: Iterator[RecordBatch], then: Callable[[], None] | None) -> None:
        """Like `run_chunks`, but suspend before the first chunk."""
        self._chunks, self._on_chunks_done = chunks, then
        self.suspended = True

    def resume(self) -> None:
        """Emit chunks until the generator is exhausted or the operator must suspend."""
        chunks = self._chunks
        assert chunks is not None, "resume() called without pending chunks"
        while True:
            with self.context.user_code():
                batch = next(chunks, None)
            if batch is None:
                break
            self.emit_chunk(batch)
            may_be_slow = self.single_record_mode or self.suspends_between_chunks
            if may_be_slow or not self.output.available():
                self.suspended = True
                return
        self.suspended = False
        self._chunks = None
        then, self._on_chunks_done = self._on_chunks_done, None
        if then is not None:
            then()

    def max_chunk_size(self) -> int:
        """Return the maximum number of results to buffer before emitting them."""
        return 1 if self.single_record_mode else CHUNK_ROWS_MAX

    def emit_chunk(self, batch: RecordBatch) -> None:
        """Emit one batch of results that the generator passed to `run_chunks` yielded."""
        self.output.emit(batch)
