"""What a user's function was called with when it raised: so that somebody can call it again.

A *failed call* is plain data (`flowyarn.records.literals`): the function by its place in the step,
its arguments, what its key had of state and timers, and the time. It is taken after the failure, so
nothing is done for a record that a function takes well, and state is as the function left it.
`flowyarn.testing.failed_call` makes the call again.
"""

from __future__ import annotations

import dis
import sys
from types import CodeType, FrameType, TracebackType
from typing import Any, Final

from flowyarn.records.failed_call import record_of
from flowyarn.records.literals import has_text, is_text, plain
from flowyarn_engine.functions.callables import Place, callables_in, place_of_code
from flowyarn_engine.operators.operator import Operator, TaskInfo
from flowyarn_engine.state.backends import KeyedStateBackend
from flowyarn_engine.state.key_state import state_of_key
from flowyarn_engine.state.timers import EVENT_TIMERS, PROCESSING_TIMERS
from flowyarn_engine.taskmanager.failures.error_report import is_ours, users_call

#: If the text of a call is longer than this, it is made again with less of its long values.
TEXT_MAX: Final = 1 << 20
#: The length to which an error's own text is cut.
ERROR_MAX: Final = 2_000
#: The numbers of values that are kept of each thing: at first, and in the further attempts.
_VALUES_MAX: Final = (50_000, 2_000, 50)

#: The names that the engine's loops have for the record and the function.
_RECORD_NAMES: Final = ("value", "row")
_FUNCTION_NAMES: Final = ("function", "call")

_STORES: Final = frozenset({"STORE_FAST", "STORE_DEREF", "DELETE_FAST", "DELETE_DEREF"})


def failed_call(
    error: BaseException,
    task: TaskInfo,
    operator_id: str,
    operator: Operator[Any],
    now_ms: int,
    *,
    replayable: bool = False,
) -> str | None:
    """The call that raised an error, as the text of a literal; None if it was none of the user's.

    Args:
        error: what was raised.
        task, operator_id, operator: where.
        now_ms: the time.
        replayable: Keep the record complete, and return None if that is not possible.
    """
    trace, ours = users_call(error)
    if trace is None and ours is None:
        return None
    for values_max in _VALUES_MAX:
        call = _Call(operator, values_max, replayable).told(trace, ours)
        if call is None or (replayable and has_text([record_of(call), call.get("key")])):
            return None
        text = repr(
            {
                # Stands first, since `flow debug` sorts by it and reads no further.
                "at_ms": now_ms,
                "job": task.job_name,
                "job_id": task.job_id,
                "operator": operator.context.operator_name,
                "operator_id": operator_id,
                "subtask": task.subtask_index,
                "error": f"{type(error).__name__}: {error}"[:ERROR_MAX],
                "line": _line_of(trace),
                **call,
            }
        )
        if len(text) <= TEXT_MAX or (replayable and values_max == _VALUES_MAX[-1]):
            return text
    return None


def parts_of(operator: Operator[Any]) -> dict[str, Any]:
    """Return the contexts and similar arguments that an operator provides to a repeated call."""
    return {
        name: part
        for name, part in vars(operator).items()
        if type(part).__module__.startswith("flowyarn_engine.operators.")
    }


def _line_of(trace: TracebackType | None) -> tuple[str, int] | None:
    """The user's innermost line: file and number."""
    line = None
    while trace is not None:
        code = trace.tb_frame.f_code
        if not is_ours(code.co_filename):
            line = code.co_filename, trace.tb_lineno
        trace = trace.tb_next
    return line


class _Call:
    """Tells a call of a function of an operator.

    Args:
        operator: whose function it is.
        values_max: how much is kept of each thing, see `literals.plain`.
        replayable: Whether the record, which is the first argument, is exempt from that limit.
    """

    def __init__(self, operator: Operator[Any], values_max: int, replayable: bool) -> None:
        self._operator = operator
        self._values_max = values_max
        self._failed_record = getattr(operator, "failed_record", None)
        self._record_values_max = sys.maxsize if replayable else values_max
        blob = operator.context.blob
        self._roots = blob.spec, blob.keys
        self._parts = parts_of(operator)

    def told(
        self, trace: TracebackType | None, ours: TracebackType | None
    ) -> dict[str, Any] | None:
        """The call, by the frame of the user's function, and that of ours which called it."""
        told: dict[str, Any] | None = None
        if trace is not None:
            told = self._of_frame(trace.tb_frame, ours)
        elif ours is not None:
            told = self._of_builtin(ours.tb_frame)
        if told is not None and self._failed_record is not None:
            # The first argument may be another value, for example that of a `functools.partial`.
            record = self._plain_record(self._failed_record[1])
            if told["arguments"][:1] != [record]:
                told["record"] = record
        return None if told is None else {**told, **self._surroundings()}

    def _of_frame(self, frame: FrameType, ours: TracebackType | None) -> dict[str, Any]:
        code, values = frame.f_code, frame.f_locals
        names = code.co_varnames[: code.co_argcount]
        changed = _assigned(code) & set(names)
        positional = [values.get(name) for name in names]
        owner = positional[0] if positional else None
        place = place_of_code(code, owner, *self._roots)
        attributes = {}
        if place is not None and self._is_method(place):
            names, positional = names[1:], positional[1:]
            attributes = self._held_by(owner)
        if names and names[0] in changed and ours is not None:
            held = _first(ours.tb_frame, _RECORD_NAMES)
            if held is not None:
                positional[0], changed = held, changed - {names[0]}
        if self._failed_record is not None:
            passed, original = self._failed_record
            positional = [original if value is passed else value for value in positional]
        kinds = code.co_flags
        end = code.co_argcount + code.co_kwonlyargcount
        keywords = {name: values.get(name) for name in code.co_varnames[code.co_argcount : end]}
        if kinds & 4:  # the flag CO_VARARGS
            positional += values.get(code.co_varnames[end], ())
        if kinds & 8:  # the flag CO_VARKEYWORDS
            keywords |= values.get(code.co_varnames[end + bool(kinds & 4)], {})
        return {
            "function": place or (code.co_qualname, 0),
            "names": names,
            "arguments": [
                *map(self._plain_record, positional[:1]),
                *map(self._plain, positional[1:]),
            ],
            "keywords": {name: self._plain(value) for name, value in keywords.items()},
            "changed": sorted(changed),
            "attributes": attributes,
        }

    def _held_by(self, owner: Any) -> dict[str, Any]:
        """What the function's object has gathered, as far as it is data alone."""
        held = {name: self._plain(value) for name, value in getattr(owner, "__dict__", {}).items()}
        return {name: tree for name, tree in held.items() if not has_text(tree)}

    def _is_method(self, place: Place) -> bool:
        functions = dict(callables_in(*self._roots))
        return hasattr(functions[place], "__self__")

    def _of_builtin(self, frame: FrameType) -> dict[str, Any] | None:
        """A call of what has no frame, as `int`: our loop knows function and record."""
        function, record = _first(frame, _FUNCTION_NAMES), _first(frame, _RECORD_NAMES)
        for place, known in callables_in(*self._roots):
            if known is function:
                arguments = [self._plain_record(record)]
                return {"function": place, "names": ("value",), "arguments": arguments}
        return None

    def _surroundings(self) -> dict[str, Any]:
        """What a function can learn of its operator: its key's state, timers, times."""
        operator: Any = self._operator
        told: dict[str, Any] = {}
        if (time_ms := getattr(operator, "failed_at_ms", None)) is not None:
            told["time"] = time_ms
        timers = getattr(operator, "timers", None)
        if timers is not None:
            told["watermark"] = timers.watermark
        shared = getattr(operator, "operator_state", None)
        if shared is not None and (broadcast := shared.broadcast_entries()):
            told["broadcast"] = {name: self._plain(held) for name, held in broadcast.items()}
        backend: KeyedStateBackend | None = getattr(operator, "_backend", None)
        if backend is None or is_text(key := self._plain(backend.key)):
            return told
        told["key"] = key
        cursor = getattr(operator, "cursor", None)
        if cursor is not None and type(cursor.key) is tuple:
            told["window"] = self._plain(cursor.key[1])
        before = operator.state_before
        told["state_is_before"] = before is not None
        told["state"] = [
            (state.name, state.content, state.of_window, self._plain(state.value))
            for state in (state_of_key(backend) if before is None else before)
        ]
        told["timers"] = {
            name: self._plain(backend.timer_queue(name).of_key(backend.key))
            for name in (EVENT_TIMERS, PROCESSING_TIMERS)
        }
        return told

    def _plain_record(self, record: Any) -> Any:
        return plain(record, self._record_values_max, self._parts)

    def _plain(self, value: Any) -> Any:
        return plain(value, self._values_max, self._parts)


def _assigned(code: CodeType) -> set[str]:
    """The names that a function assigns: its arguments among them are not what they were."""
    return {step.argval for step in dis.get_instructions(code) if step.opname in _STORES}


def _first(frame: FrameType, names: tuple[str, ...]) -> Any:
    return next((frame.f_locals[name] for name in names if name in frame.f_locals), None)
