"""A failed call, made again here: in an operator of its own that has the same state.

It takes the program for that, as it was deployed or as it is now.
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


def call_again(
    call: FailedCall,
    graph: JobGraph,
    load_blob: Callable[[str], bytes],
    files: Mapping[str, str] = {},
    *,
    may_import: bool = False,
) -> FailedCallReplay:
    """The function in a job's step, ready to be called with the same.

    Args:
        call: which call.
        graph: the job, as it was deployed or as the program makes it now.
        load_blob: gives a blob of it by its digest.
        files: where its cached files are, by name.
        may_import: Whether the call is the job's own, so that its classes may be imported.

    Raises:
        ProgramError: the job has no such step, or the step no such function.
    """
    said = call.said
    operators = [one for vertex in graph.vertices for one in vertex.operators]
    same = [one for one in operators if one.id == said["operator_id"]]
    same = same or [one for one in operators if one.name == said["operator"]]
    if not same:
        raise ProgramError(
            f"the program has no operator {said['operator']!r}",
            detail=f"it has {', '.join(one.name for one in operators)}",
            hint="a uid(...) keeps an operator the same whatever else changes",
        )
    blob: OperatorBlob = loads(load_blob(same[0].blob))
    vertex = next(one for one in graph.vertices if same[0] in one.operators)
    keys_behind = [
        loads(load_blob(edge.partitioner_blob))
        for edge in graph.edges
        if edge.source == vertex.id and edge.partitioner_blob
    ]
    clock = ManualClock(said.get("at_ms", 0))
    configuration = {**graph.configuration, "state.backend.type": "hashmap"}
    harness = OperatorHarness(
        blob.spec,
        keys=blob.keys,
        input_types=blob.input_types,
        clock=clock,
        configuration=configuration,
        cached_files=files,
        subtask_index=said.get("subtask", 0),
        parallelism=max(1, said.get("subtask", 0) + 1),
    )
    return FailedCallReplay(said, harness, keys_behind, may_import)


class FailedCallReplay:
    """The function of a failed call, in an operator of its own that has the same state.

    Use it as a context: that opens and closes the user's functions.

    Args:
        said: the call.
        harness: of the operator.
        more: where its function may be, too.
        may_import: See `call_again`.
    """

    def __init__(
        self, said: dict[str, Any], harness: OperatorHarness, more: list[Any], may_import: bool
    ) -> None:
        self._find_class = partial(find_class_of_data, may_import=may_import)
        self._said = said
        self._harness = harness
        (self._operator,) = harness.chain.operators.values()
        self._more = more

    def __enter__(self) -> FailedCallReplay:
        said, operator = self._said, self._operator
        self._key = self._restored(said["key"]) if "key" in said else None
        self._window = self._restored(said.get("window"))
        if "key" in said:
            backend = _backend(operator)
            states = [
                KeyState(name, content, self._restored(value), of_window)
                for name, content, of_window, value in said["state"]
            ]
            put_state(backend, self._key, self._window, states)
            for name, timers in said["timers"].items():
                for time_ms, namespace in self._restored(timers):
                    backend.timer_queue(name).add(time_ms, self._key, namespace)
        for name, entries in said.get("broadcast", {}).items():
            operator.operator_state.put_broadcast(name, self._restored(entries))  # type: ignore[attr-defined]
        self._harness.open()
        return self

    def __exit__(self, *_: object) -> None:
        self._harness.chain.close()

    def prepare(self) -> Callable[[], Any]:
        """What calls the function with the same, and gives its results, as a list of many.

        Raises:
            ProgramError: the step has no such function any more, or the program no such class.
        """
        said, operator = self._said, self._operator
        if said["function"][0].endswith(".open"):
            return lambda: None  # the function was opened already, when the context was entered
        function = self._function()
        if isinstance(function, MethodType):
            for name, value in said.get("attributes", {}).items():
                with _invalid_case():
                    set_attribute(function.__self__, name, self._restored(value))
        if "watermark" in said:
            operator.timers.watermark = said["watermark"]  # type: ignore[attr-defined]
        if "key" in said:
            _backend(operator).key = self._key
            if self._window is not None:
                operator.cursor.key = self._key, self._window  # type: ignore[attr-defined]
        parts = parts_of(operator)
        arguments = [self._restored(value, parts) for value in said["arguments"]]
        keywords = {name: self._restored(v, parts) for name, v in said.get("keywords", {}).items()}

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
        """The function of that name; one that was renamed is known by its part in the step."""
        blob = self._operator.context.blob
        functions = dict(callables_in(blob.spec, blob.keys, self._more))
        name, number = self._said["function"]
        if (name, number) in functions:
            return functions[name, number]
        method = name.rpartition(".")[2]
        alike = [known for (other, _), known in functions.items() if other.endswith(f".{method}")]
        if alike:
            return alike[0]
        if isinstance(part := getattr(blob.spec, "method", None), str):
            return method_of(blob.spec.function, part)  # type: ignore[attr-defined]
        raise ProgramError(
            f"operator {self._said['operator']!r} has no function {name} here",
            detail=f"it has {', '.join(dict.fromkeys(other for other, _ in functions))}",
        )

    def state(self) -> dict[str, Any]:
        """What the key has now, by the states' names."""
        if "key" not in self._said:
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
