"""The lifecycle of user functions that are called from an operator's expressions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from flowyarn_engine.operators.functions.runtime_context import StreamingRuntimeContext
from flowyarn_engine.operators.operator import OperatorContext


class CalledFunctions:
    """The user functions that an operator's expressions call, opened and closed as a group."""

    def __init__(self) -> None:
        self._opened: list[Any] = []

    def open(self, functions: Sequence[Any], context: OperatorContext) -> None:
        """Open the functions. Runs user code."""
        if not functions:
            return
        runtime = StreamingRuntimeContext(context, None)
        with context.user_code():
            for function in functions:
                self._opened.append(function)
                function.open(runtime)

    def close(self, context: OperatorContext) -> None:
        """Close the functions that were opened. Runs user code."""
        opened, self._opened = self._opened, []
        with context.user_code():
            for function in opened:
                function.close()
