"""Parameter providers, which divide a JDBC query into splits.

Each split runs the query with its own values for the `?` placeholders.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any

from flowyarn.errors import ConfigurationError


class JdbcParameterValuesProvider(ABC):
    """The base class for providers of the query parameters of a `JdbcSource`.

    Each set of parameter values defines a split, which is read by one subtask.
    """

    @abstractmethod
    def get_parameter_values(self) -> Sequence[Sequence[Any]]:
        """Return one sequence per split, with a value for each `?` in the query."""


class JdbcGenericParameterValuesProvider(JdbcParameterValuesProvider):
    """A provider that takes an explicit list of parameter values.

    Args:
        parameters: One sequence per split, with a value for each `?` in the query. For example,
            `[["2026-01"], ["2026-02"]]` defines two splits.
    """

    def __init__(self, parameters: Sequence[Sequence[Any]]) -> None:
        self._parameters = [tuple(parameter) for parameter in parameters]

    def get_parameter_values(self) -> Sequence[Sequence[Any]]:
        return self._parameters


class JdbcNumericBetweenParametersProvider(JdbcParameterValuesProvider):
    """A provider of integer ranges for a query with `WHERE id BETWEEN ? AND ?`.

    Call `of_batch_size` or `of_batch_num` to specify how the range is divided. Rows outside the
    range are not read.

    Args:
        min_val: The lower bound of the range (inclusive).
        max_val: The upper bound of the range (inclusive).

    Raises:
        ConfigurationError: If `min_val` is greater than `max_val`.
    """

    def __init__(self, min_val: int, max_val: int) -> None:
        if min_val > max_val:
            raise ConfigurationError(f"the range from {min_val} to {max_val} is empty")
        self._min = min_val
        self._count = max_val - min_val + 1
        self._parts = 0

    def of_batch_size(self, batch_size: int) -> JdbcNumericBetweenParametersProvider:
        """Divide the range into splits of a maximum size.

        Args:
            batch_size: The maximum number of values per split.

        Returns:
            This provider.

        Raises:
            ConfigurationError: If `batch_size` is less than 1.
        """
        if batch_size < 1:
            raise ConfigurationError(f"batch size must be at least 1, got {batch_size}")
        self._parts = -(-self._count // batch_size)
        return self

    def of_batch_num(self, batch_num: int) -> JdbcNumericBetweenParametersProvider:
        """Divide the range into a fixed number of splits of about equal size.

        Args:
            batch_num: The number of splits. It is capped at the number of values in the range.

        Returns:
            This provider.

        Raises:
            ConfigurationError: If `batch_num` is less than 1.
        """
        if batch_num < 1:
            raise ConfigurationError(f"the number of splits must be at least 1, got {batch_num}")
        self._parts = min(batch_num, self._count)
        return self

    def get_parameter_values(self) -> Sequence[Sequence[Any]]:
        """Return the inclusive lower and upper bound of each split.

        Raises:
            ConfigurationError: If neither `of_batch_size` nor `of_batch_num` was called.
        """
        if not self._parts:
            raise ConfigurationError(
                "neither the number of splits nor the batch size is set",
                hint="call of_batch_num() or of_batch_size()",
            )
        bounds = [self._min + self._count * i // self._parts for i in range(self._parts + 1)]
        return [(first, after - 1) for first, after in zip(bounds, bounds[1:], strict=False)]
