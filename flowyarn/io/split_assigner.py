"""The enumerator of a source whose splits are known at the start: first come, first served."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from flowyarn.io.base import SplitEnumerator, SplitEnumeratorContext


class FixedSplitEnumerator(SplitEnumerator[Any]):
    """Gives each reader that asks the next split, until there is none left.

    Args:
        splits: makes the splits; called once, in `start`, unless state is restored. It may take
            some time (listing a directory) but should not wait for anything.
        restored: what `snapshot_state` gave.
    """

    def __init__(
        self,
        context: SplitEnumeratorContext,
        splits: Callable[[], Sequence[Any]],
        restored: Sequence[Any] | None = None,
    ) -> None:
        self.context = context
        self._make = splits
        self._left: deque[Any] | None = None if restored is None else deque(restored)

    def start(self) -> None:
        if self._left is None:
            self._left = deque(self._make())

    def handle_split_request(self, subtask_index: int) -> None:
        """The next split, or the end."""
        assert self._left is not None
        if self._left:
            self.context.assign_split(self._left.popleft(), subtask_index)
        else:
            self.context.signal_no_more_splits(subtask_index)

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        return list(self._left or ())
