"""Local replay of a user function call that failed in a job, with the recorded state.

The call runs in a standalone operator. A replay needs the program, in either its deployed or its
current version.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from types import MethodType
from typing import Any

from flowyarn.datastream.operator_specs import OperatorBlob
from flowyarn.errors import InputError, ProgramError
from flowyarn.records.failed_call import FailedCall
from flowyarn.records.literals import NO_PARTS, restored, set_attribute
from flowyarn.system.clock import ManualClock
from flowyarn.system.cloudpickle_io import loads
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.functions.callables import callables_in
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.operators.functions.function_operator import method_of
from flowyarn_engine.operators.operator import Operator
from flowyarn_engine.state.key_state import KeyState, put_state, state_of_key
from flowyarn_engine.state.pickling import find_class_of_data
from flowyarn_engine.taskmanager.failures.capture import parts_of


def create_replay(
    call: FailedCall,
    graph: JobGraph,
    load_blob: Callable[[str], bytes],
    files: Mapping[str, str] = {},
    *,
    may_import: bool = False,
) -> FailedCallReplay:
    """Create a replay of a failed call from the matching operator of a job graph.

    Args:
        call: The failed call.
        graph: The job graph, either as deployed or as the program builds it now.
        load_blob: A function that returns a blob of the job by its digest.
        files: The paths of the job's cached files, by name.
        may_import: Whether the call comes from the job itself, so that its classes may be imported.

    Raises:
        ProgramError: If the job has no operator with the recorded ID or name.
    """
    call_data = call.data
    operators = [operator for vertex in graph.vertices for operator in vertex.operators]
    matches = [operator for operator in operators if operator.id == call_data["operator_id"]]
    matches = matches or [
        operator for operator in operators if operator.name == call_data["operator"]
    ]
    if not matches:
        raise ProgramError(
            f"the program has no operator {call_data['operator']!r}",
            detail=f"available operators: {', '.join(operator.name for operator in operators)}",
            hint="set uid(...) so that the operator keeps its ID when the program changes",
        )
    blob: OperatorBlob = loads(load_blob(matches[0].blob))
    vertex = next(operator for operator in graph.vertices if matches[0] in operator.operators)
    partitioners = [
        loads(load_blob(edge.partitioner_blob))
        for edge in graph.edges
        if edge.source == vertex.id and edge.partitioner_blob
    ]
    clock = ManualClock(call_data.get("at_ms", 0))
    configuration = {**graph.configuration, "state.backend.type": "hashmap"}
    harness = OperatorHarness(
        blob.spec,
        keys=blob.keys,
        input_types=blob.input_types,
        clock=clock,
        configuration=configuration,
        cached_files=files,
        subtask_index=call_data.get("subtask", 0),
        parallelism=max(1, call_data.get("subtask", 0) + 1),
    )
    return FailedCallReplay(call_data, harness, partitioners, may_import)


class FailedCallReplay:
    """A standalone operator that replays a failed call with the recorded state.

    Use it as a context manager, which opens and closes the user functions.

    Args:
        call_data: The recorded data of the failed call.
        harness: The harness that runs the operator.
        partitioners: Additional objects to search for the function, such as downstream
            partitioners.
        may_import: Whether the classes of recorded values may be imported.
    """

    def __init__(
        self,
        call_data: dict[str, Any],
        harness: OperatorHarness,
        partitioners: list[Any],
        may_import: bool,
    ) -> None:
        self._find_class = partial(find_class_of_data, may_import=may_import)
        self._call_data = call_data
        self._harness = harness
        (self._operator,) = harness.chain.operators.values()
        self._partitioners = partitioners

    def __enter__(self) -> FailedCallReplay:
        call_data, operator = self._call_data, self._operator
        self._key = self._restored(call_data["key"]) if "key" in call_data else None
        self._window = self._restored(call_data.get("window"))
        if "key" in call_data:
            backend = _backend(operator)
            states = [
                KeyState(name, content, self._restored(value), window_scoped)
                for name, content, window_scoped, value in call_data["state"]
            ]
            put_state(backend, self._key, self._window, states)
            for name, timers in call_data["timers"].items():
                for time_ms, namespace in self._restored(timers):
                    backend.timer_queue(name).add(time_ms, self._key, namespace)
        for name, entries in call_data.get("broadcast", {}).items():
            operator.operator_state.put_broadcast(name, self._restored(entries))  # type: ignore[attr-defined]
        self._harness.open()
        return self

    def __exit__(self, *_: object) -> None:
        self._harness.chain.close()

    def prepare(self) -> Callable[[], Any]:
        """Return a callable that invokes the function with the recorded arguments.

        The callable returns the function's result, converting an iterator to a list.

        Raises:
            ProgramError: If the function no longer exists in the program.
            StateError: If a recorded class no longer exists or is not permitted.
            InputError: If a recorded value cannot be restored for another reason.
        """
        call_data, operator = self._call_data, self._operator
        if call_data["function"][0].endswith(".open"):
            return lambda: None  # the function was opened already, when the context was entered
        function = self._function()
        if isinstance(function, MethodType):
            for name, value in call_data.get("attributes", {}).items():
                with _invalid_case():
                    set_attribute(function.__self__, name, self._restored(value))
        if "watermark" in call_data:
            operator.timers.watermark = call_data["watermark"]  # type: ignore[attr-defined]
        if "key" in call_data:
            _backend(operator).key = self._key
            if self._window is not None:
                operator.cursor.key = self._key, self._window  # type: ignore[attr-defined]
        parts = parts_of(operator)
        arguments = [self._restored(value, parts) for value in call_data["arguments"]]
        keywords = {
            name: self._restored(v, parts) for name, v in call_data.get("keywords", {}).items()
        }

        def call() -> Any:
            result = function(*arguments, **keywords)
            if inspect.iscoroutine(result):
                return asyncio.run(result)
            return list(result) if isinstance(result, Iterator) else result

        return call

    def _restored(self, tree: Any, parts: Mapping[str, Any] = NO_PARTS) -> Any:
        with _invalid_case():
            return restored(tree, self._find_class, parts)

    def _function(self) -> Callable[..., Any]:
        """Look up the function by name, or by its role in the operator if it was renamed."""
        blob = self._operator.context.blob
        functions = dict(callables_in(blob.spec, blob.keys, self._partitioners))
        name, number = self._call_data["function"]
        if (name, number) in functions:
            return functions[name, number]
        method = name.rpartition(".")[2]
        candidates = [
            function for (other, _), function in functions.items() if other.endswith(f".{method}")
        ]
        if candidates:
            return candidates[0]
        if isinstance(part := getattr(blob.spec, "method", None), str):
            return method_of(blob.spec.function, part)  # type: ignore[attr-defined]
        raise ProgramError(
            f"operator {self._call_data['operator']!r} has no function {name} in this program",
            detail="available functions: "
            f"{', '.join(dict.fromkeys(other for other, _ in functions))}",
        )

    def state(self) -> dict[str, Any]:
        """Return the current keyed state of the call's key, by state name."""
        if "key" not in self._call_data:
            return {}
        return {state.name: state.value for state in state_of_key(_backend(self._operator))}


@contextmanager
def _invalid_case() -> Iterator[None]:
    try:
        yield
    except (ValueError, TypeError, LookupError, ArithmeticError, AttributeError) as error:
        raise InputError("cannot restore a value of the failed call", detail=str(error)) from error


def _backend(operator: Operator[Any]) -> Any:
    return operator.keyed_backend()  # type: ignore[attr-defined]
