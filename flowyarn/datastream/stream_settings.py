"""Operator settings such as name, UID, parallelism, chaining and slot sharing group."""

from __future__ import annotations

import logging
import re
from typing import TYPE_CHECKING, Self

from flowyarn.datastream.slot_sharing_group import SlotSharingGroup
from flowyarn.datastream.transformations import (
    ChainingStrategy,
    OperatorTransformation,
    Transformation,
)
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError
from flowyarn.errors import ProgramError

if TYPE_CHECKING:
    from flowyarn.datastream.stream_execution_environment import StreamExecutionEnvironment

log = logging.getLogger(__name__)

#: The maximum number of key groups, as in Flink.
MAX_PARALLELISM_BOUND = 1 << 15

_UID_HASH = re.compile(r"[0-9A-Fa-f]{32}")


def check_parallelism(parallelism: int) -> int:
    """Validate and return a parallelism.

    Raises:
        ArgumentTypeError: If `parallelism` is not an integer.
        ArgumentValueError: If `parallelism` is less than 1.
    """
    if not isinstance(parallelism, int) or isinstance(parallelism, bool):
        raise ArgumentTypeError(f"parallelism must be an int, not {parallelism!r}")
    if parallelism < 1:
        raise ArgumentValueError(f"the parallelism must be at least one, not {parallelism}")
    return parallelism


def check_max_parallelism(max_parallelism: int) -> int:
    """Validate and return a maximum parallelism.

    Raises:
        ArgumentTypeError: If `max_parallelism` is not an integer.
        ArgumentValueError: If `max_parallelism` is not between 1 and `MAX_PARALLELISM_BOUND`.
    """
    if not isinstance(max_parallelism, int) or isinstance(max_parallelism, bool):
        raise ArgumentTypeError(f"max parallelism must be an int, not {max_parallelism!r}")
    if not 0 < max_parallelism <= MAX_PARALLELISM_BOUND:
        raise ArgumentValueError(
            f"maximum parallelism must be between 1 and {MAX_PARALLELISM_BOUND}. "
            f"Found: {max_parallelism}"
        )
    return max_parallelism


class StreamSettings:
    """Operator settings shared by streams and sinks. Each method returns `self` for chaining."""

    _env: StreamExecutionEnvironment
    _transformation: Transformation

    def _settable(self, setting: str) -> OperatorTransformation:
        """Return the operator to configure, or raise `ProgramError` if this stream is not an
        operator.
        """
        if not isinstance(self._transformation, OperatorTransformation):
            operator_name = self._transformation.name.lower()
            raise ProgramError(
                f"setting {setting} on a {operator_name} is not supported",
                detail="a partitioning, a union or a side output is not an operator",
                hint="call it on the operator before or after it",
            )
        return self._transformation

    def name(self, name: str) -> Self:
        """Set the operator name that appears in execution plans, metrics and logs.

        Args:
            name: The operator name.

        Raises:
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        self._settable("name").name = name
        return self

    def uid(self, uid: str) -> Self:
        """Set a stable ID that maps saved state to this operator across program versions.

        Args:
            uid: The ID, a non-empty string.

        Raises:
            ArgumentTypeError: If `uid` is not a non-empty string.
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        if not isinstance(uid, str) or not uid:
            raise ArgumentTypeError(f"uid must be a non-empty string, got {uid!r}")
        self._settable("uid").uid = uid
        return self

    def set_uid_hash(self, uid_hash: str) -> Self:
        """Set the operator ID directly instead of deriving it from a UID.

        Args:
            uid_hash: The operator ID as 32 hexadecimal digits, as it appears in the logs or the
                REST API.

        Raises:
            ArgumentValueError: If `uid_hash` is not 32 hexadecimal digits.
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        if not _UID_HASH.fullmatch(uid_hash):
            raise ArgumentValueError(
                f"uid hash must be 32 hex digits, got {uid_hash!r}",
                hint="use uid(...) to set an arbitrary string as the ID",
            )
        self._settable("uid hash").uid_hash = uid_hash.lower()
        return self

    def set_parallelism(self, parallelism: int) -> Self:
        """Set the operator's parallelism, overriding the environment's default.

        Args:
            parallelism: The number of parallel subtasks, at least 1.

        Raises:
            ArgumentTypeError: If `parallelism` is not an integer.
            ArgumentValueError: If `parallelism` is less than 1, or greater than 1 for a
                non-parallel operator.
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        transformation = self._settable("parallelism")
        if transformation.fixed_parallelism and check_parallelism(parallelism) != 1:
            raise ArgumentValueError(
                "the parallelism of a non-parallel operator must be 1",
                detail=f"the requested parallelism of {transformation.name} is {parallelism}",
            )
        transformation.parallelism = check_parallelism(parallelism)
        return self

    def set_max_parallelism(self, max_parallelism: int) -> Self:
        """Set the operator's maximum parallelism, which is the upper limit for rescaling.

        Args:
            max_parallelism: The number of key groups, from 1 to 32768.

        Raises:
            ArgumentTypeError: If `max_parallelism` is not an integer.
            ArgumentValueError: If `max_parallelism` is out of range, or greater than 1 for a
                non-parallel operator.
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        transformation = self._settable("max parallelism")
        check_max_parallelism(max_parallelism)
        if transformation.fixed_parallelism and max_parallelism != 1:
            raise ArgumentValueError(
                "the maximum parallelism of a non-parallel operator must be 1",
                detail=f"the requested maximum parallelism of {transformation.name} is "
                f"{max_parallelism}",
            )
        transformation.max_parallelism = max_parallelism
        return self

    def set_description(self, description: str) -> Self:
        """Set a description of the operator that is more detailed than its name.

        Args:
            description: The description.

        Raises:
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        self._settable("description").description = description
        return self

    def disable_chaining(self) -> Self:
        """Prevent the operator from being chained to upstream or downstream operators.

        Raises:
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        self._settable("chaining").chaining = ChainingStrategy.NEVER
        return self

    def slot_sharing_group(self, slot_sharing_group: str | SlotSharingGroup) -> Self:
        """Set the operator's slot sharing group.

        Only operators in the same group can share a slot.

        Args:
            slot_sharing_group: The group name, or a `SlotSharingGroup`, which is also registered
                with the environment.

        Raises:
            ProgramError: If this stream is a partitioning, a union or a side output.
        """
        transformation = self._settable("slot sharing group")
        if isinstance(slot_sharing_group, SlotSharingGroup):
            self._env.register_slot_sharing_group(slot_sharing_group)
            slot_sharing_group = slot_sharing_group.get_name()
        transformation.slot_sharing_group = slot_sharing_group
        return self
