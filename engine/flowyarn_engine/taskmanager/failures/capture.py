"""Capture of user function calls that raised an exception, for later replay.

A *failed call* is the record of such a call, as plain data (`flowyarn.records.literals`). It
contains the function's location in the operator, its arguments, the state and timers of the current
key, and the time.

The call is captured only after the failure, so successful calls normally have no overhead.
The captured state therefore includes the changes that
the function made before it raised, unless the operator copied the state before the call (see
`with_state_capture`). `flowyarn.testing.failed_call_replay` replays the call.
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

#: The maximum length of a serialized function call, in characters. A call that exceeds it is
#: captured again with its large values truncated further. A dead letter may exceed the limit,
#: because its record is never truncated.
TEXT_MAX: Final = 1 << 20
#: The maximum length of the error message.
ERROR_MAX: Final = 2_000
#: Limits on the number of values captured per object. They are tried in order until the serialized
#: call fits in `TEXT_MAX`.
_VALUES_MAX: Final = (50_000, 2_000, 50)

#: The local variable names under which operators hold the current record (`_RECORD_NAMES`) and the
#: user function (`_FUNCTION_NAMES`). They are looked up in the stack frame that called the failed
#: function.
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
    """Return the user function call that raised an error, serialized as a Python literal.

    Args:
        error: The exception that was raised.
        task: The task that ran the function.
        operator_id: The ID of the operator that called the function.
        operator: The operator that called the function.
        now_ms: The time of the failure.
        replayable: Whether the record must be captured without loss.

    Returns:
        The literal, or None if no user function raised the error or the call cannot be captured.
    """
    trace, ours = users_call(error)
    if trace is None and ours is None:
        return None
    for values_max in _VALUES_MAX:
        call = _Call(operator, values_max, replayable).describe(trace, ours)
        if call is None or (replayable and has_text([record_of(call), call.get("key")])):
            return None
        text = repr(
            {
                # Must be first, because `flow debug` sorts by this field without reading the rest.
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
    """Return an operator's helper objects, such as function contexts, by attribute name.

    The operator supplies these objects as arguments when a captured call is replayed.
    """
    return {
        name: part
        for name, part in vars(operator).items()
        if type(part).__module__.startswith("flowyarn_engine.operators.")
    }


def _line_of(trace: TracebackType | None) -> tuple[str, int] | None:
    """Return the file and line number of the innermost user frame, if any."""
    line = None
    while trace is not None:
        code = trace.tb_frame.f_code
        if not is_ours(code.co_filename):
            line = code.co_filename, trace.tb_lineno
        trace = trace.tb_next
    return line


class _Call:
    """Converts a call of an operator's function to plain data.

    Args:
        operator: The operator that owns the function.
        values_max: The maximum number of values captured per object. See `literals.plain`.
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

    def describe(
        self, trace: TracebackType | None, ours: TracebackType | None
    ) -> dict[str, Any] | None:
        """Return a user function call that raised, and its context, as plain data.

        `trace` is the traceback entry of the user function, or None for a built-in function. `ours`
        is the entry of the engine code that called it. The result is None if the function cannot be
        identified.
        """
        call: dict[str, Any] | None = None
        if trace is not None:
            call = self._of_frame(trace.tb_frame, ours)
        elif ours is not None:
            call = self._of_builtin(ours.tb_frame)
        if call is not None and self._failed_record is not None:
            # Store the input record separately if it is not the first argument. For example,
            # `functools.partial` may have bound that argument to a different value.
            record = self._plain_record(self._failed_record[1])
            if call["arguments"][:1] != [record]:
                call["record"] = record
        return None if call is None else {**call, **self._describe_context()}

    def _of_frame(self, frame: FrameType, ours: TracebackType | None) -> dict[str, Any]:
        code, values = frame.f_code, frame.f_locals
        names = code.co_varnames[: code.co_argcount]
        changed = _assigned(code) & set(names)
        positional = [values.get(name) for name in names]
        owner = positional[0] if positional else None
        place = place_of_code(code, owner, *self._roots)
        # The caller can exclude objects that contain secrets. A replay creates them in `open`.
        caller = ours.tb_frame.f_locals.get("self") if ours else None
        excluded = set(map(id, getattr(caller, "uncaptured_objects", ())))
        attributes = {}
        if place is not None and self._is_method(place):
            names, positional = names[1:], positional[1:]
            attributes = {} if id(owner) in excluded else self._plain_attributes(owner)
        if names and names[0] in changed and ours is not None:
            record = _first(ours.tb_frame, _RECORD_NAMES)
            if record is not None:
                positional[0], changed = record, changed - {names[0]}
        if self._failed_record is not None:
            passed, original = self._failed_record
            positional = [original if value is passed else value for value in positional]
        flags = code.co_flags
        end = code.co_argcount + code.co_kwonlyargcount
        keywords = {name: values.get(name) for name in code.co_varnames[code.co_argcount : end]}
        if flags & 4:  # the flag CO_VARARGS
            positional += values.get(code.co_varnames[end], ())
        positional = [None if id(value) in excluded else value for value in positional]
        if flags & 8:  # the flag CO_VARKEYWORDS
            keywords |= values.get(code.co_varnames[end + bool(flags & 4)], {})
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

    def _plain_attributes(self, owner: Any) -> dict[str, Any]:
        """Return the attributes of a user function object that can be captured without loss."""
        attributes = {
            name: self._plain(value) for name, value in getattr(owner, "__dict__", {}).items()
        }
        return {name: tree for name, tree in attributes.items() if not has_text(tree)}

    def _is_method(self, place: Place) -> bool:
        functions = dict(callables_in(*self._roots))
        return hasattr(functions[place], "__self__")

    def _of_builtin(self, frame: FrameType) -> dict[str, Any] | None:
        """Describe a failed call of a built-in function, such as `int`.

        A built-in has no Python frame, so the function and its argument are read from the local
        variables of the calling engine frame.
        """
        function, record = _first(frame, _FUNCTION_NAMES), _first(frame, _RECORD_NAMES)
        for place, candidate in callables_in(*self._roots):
            if candidate is function:
                arguments = [self._plain_record(record)]
                return {"function": place, "names": ("value",), "arguments": arguments}
        return None

    def _describe_context(self) -> dict[str, Any]:
        """Return the context visible to the function: key, state, timers and timestamps."""
        operator: Any = self._operator
        context: dict[str, Any] = {}
        if (time_ms := getattr(operator, "failed_at_ms", None)) is not None:
            context["time"] = time_ms
        timers = getattr(operator, "timers", None)
        if timers is not None:
            context["watermark"] = timers.watermark
        shared = getattr(operator, "operator_state", None)
        if shared is not None and (broadcast := shared.broadcast_entries()):
            context["broadcast"] = {
                name: self._plain(entries) for name, entries in broadcast.items()
            }
        backend: KeyedStateBackend | None = getattr(operator, "_backend", None)
        if backend is None or is_text(key := self._plain(backend.key)):
            return context
        context["key"] = key
        cursor = getattr(operator, "cursor", None)
        if cursor is not None and type(cursor.key) is tuple:
            context["window"] = self._plain(cursor.key[1])
        before = operator.state_before
        context["state_is_before"] = before is not None
        context["state"] = [
            (state.name, state.content, state.of_window, self._plain(state.value))
            for state in (state_of_key(backend) if before is None else before)
        ]
        context["timers"] = {
            name: self._plain(backend.timer_queue(name).of_key(backend.key))
            for name in (EVENT_TIMERS, PROCESSING_TIMERS)
        }
        return context

    def _plain_record(self, record: Any) -> Any:
        return plain(record, self._record_values_max, self._parts)

    def _plain(self, value: Any) -> Any:
        return plain(value, self._values_max, self._parts)


def _assigned(code: CodeType) -> set[str]:
    """Return the names that a function rebinds or deletes, which may include its arguments."""
    names: set[str] = set()
    for instruction in dis.get_instructions(code):
        if instruction.opname in _STORES:
            names.add(instruction.argval)
        # Since Python 3.13, one instruction can combine a store with a second store or a load.
        elif instruction.opname == "STORE_FAST_STORE_FAST":
            names.update(instruction.argval)
        elif instruction.opname == "STORE_FAST_LOAD_FAST":
            names.add(instruction.argval[0])
    return names


def _first(frame: FrameType, names: tuple[str, ...]) -> Any:
    return next((frame.f_locals[name] for name in names if name in frame.f_locals), None)
