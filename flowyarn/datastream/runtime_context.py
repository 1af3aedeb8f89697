"""The runtime context and keyed state store that are available to user functions.

The engine implements these abstract classes. Import them from `flowyarn.datastream.functions`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from flowyarn.datastream.state import (
        AggregatingState,
        AggregatingStateDescriptor,
        ListState,
        ListStateDescriptor,
        MapState,
        MapStateDescriptor,
        ReducingState,
        ReducingStateDescriptor,
        ValueState,
        ValueStateDescriptor,
    )
    from flowyarn.metrics import MetricGroup


class KeyedStateStore(ABC):
    """Provides access to keyed state. Available only to functions on a keyed stream."""

    @abstractmethod
    def get_state(self, state_descriptor: ValueStateDescriptor) -> ValueState[Any]:
        """Return a handle to value state that is scoped to the current key.

        The state stores a single value.

        Args:
            state_descriptor: The descriptor that names and configures the state.
        """

    @abstractmethod
    def get_list_state(self, state_descriptor: ListStateDescriptor) -> ListState[Any]:
        """Return a handle to list state that is scoped to the current key.

        The state stores a list of values.

        Args:
            state_descriptor: The descriptor that names and configures the state.
        """

    @abstractmethod
    def get_map_state(self, state_descriptor: MapStateDescriptor) -> MapState[Any, Any]:
        """Return a handle to map state that is scoped to the current key.

        The state stores key-value pairs.

        Args:
            state_descriptor: The descriptor that names and configures the state.
        """

    @abstractmethod
    def get_reducing_state(self, state_descriptor: ReducingStateDescriptor) -> ReducingState[Any]:
        """Return a handle to reducing state that is scoped to the current key.

        The state combines added values with a `ReduceFunction`.

        Args:
            state_descriptor: The descriptor that names and configures the state.
        """

    @abstractmethod
    def get_aggregating_state(
        self, state_descriptor: AggregatingStateDescriptor
    ) -> AggregatingState[Any, Any]:
        """Return a handle to aggregating state that is scoped to the current key.

        The state accumulates added values with an `AggregateFunction`.

        Args:
            state_descriptor: The descriptor that names and configures the state.
        """


class RuntimeContext(KeyedStateStore):
    """Provides a function with subtask information, metrics and keyed state.

    Each subtask has its own context, which is passed to `Function.open`.
    """

    @abstractmethod
    def get_task_name(self) -> str:
        """Return the name of the task, such as `Map -> Filter`."""

    @abstractmethod
    def get_number_of_parallel_subtasks(self) -> int:
        """Return the parallelism of the operator."""

    @abstractmethod
    def get_max_number_of_parallel_subtasks(self) -> int:
        """Return the maximum parallelism to which the operator can be rescaled."""

    @abstractmethod
    def get_index_of_this_subtask(self) -> int:
        """Return the zero-based index of this subtask."""

    @abstractmethod
    def get_attempt_number(self) -> int:
        """Return the attempt number of this subtask. The first attempt is 0."""

    @abstractmethod
    def get_task_name_with_subtasks(self) -> str:
        """Return the task name with subtask details, such as `Map (1/4)#0`.

        The details are the one-based subtask index, the parallelism and the attempt number.
        """

    @abstractmethod
    def get_job_parameter(self, key: str, default_value: str | None) -> str | None:
        """Return a global job parameter from `pipeline.global-job-parameters`.

        Args:
            key: The name of the parameter.
            default_value: The value to return if the parameter is not set.
        """

    @abstractmethod
    def get_metrics_group(self) -> MetricGroup:
        """Return the metric group of the operator in this subtask."""
