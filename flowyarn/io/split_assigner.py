"""A split enumerator for sources whose splits are all known at startup."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from flowyarn.io.base import SplitEnumerator, SplitEnumeratorContext


def reserved_splits(context: SplitEnumeratorContext, total: int) -> int:
    """Return how many of a batch job's `total` splits are left for readers that have not started.

    A batch job may run its readers one after another. The first reader would then read the whole
    input, and its loss would repeat the whole stage. For example, if 4 of 16 readers have started,
    they share 16 of 64 splits, and 48 are reserved.
    """
    if not context.batch:
        return 0
    return total * (context.parallelism - len(context.registered_readers())) // context.parallelism


class FixedSplitEnumerator(SplitEnumerator[Any]):
    """An enumerator that assigns a fixed list of splits in the order of the requests.

    Args:
        context: The runtime context of the enumerator.
        splits: A function that returns the splits. It is called once, in `start`, unless state is
            restored. It may take some time, for example to list a directory, but should not wait
            for external events.
        restored: The result of `snapshot_state` to restore from, or None for a fresh start.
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
        #: The number of splits to share among all readers. Restored readers may have finished.
        self._total = 0

    def start(self) -> None:
        if self._left is None:
            self._left = deque(self._make())
            self._total = len(self._left)

    def handle_split_request(self, subtask_index: int) -> None:
        """Assign the next split to a reader, or signal that no splits remain for it.

        Args:
            subtask_index: The subtask index of the requesting reader.
        """
        assert self._left is not None
        if len(self._left) > reserved_splits(self.context, self._total):
            self.context.assign_split(self._left.popleft(), subtask_index)
        else:
            self.context.signal_no_more_splits(subtask_index)

    def snapshot_state(self, checkpoint_id: int) -> list[Any]:
        return list(self._left or ())
