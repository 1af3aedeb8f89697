"""Merging of the small batches from the channels of one input."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from flowyarn.records.batch import RecordBatch, join
from flowyarn_engine.network.batch_buffer import can_merge
from flowyarn_engine.network.elements import Batch, PackedBatch, PackedRows, followed_by
from flowyarn_engine.network.packed_rows import concatenate, unpack_rows


class InputMerger:
    """Sorts batches into as few groups as possible, and concatenates each group.

    Producers send different forms, such as rows, columns or packed batches, depending on how many
    records they have. A batch joins the first group of its form, with two restrictions: the batches
    of a channel stay in order, and no record moves across a watermark.

    For example, channels 0 to 3 deliver rows, columns, rows and columns. The groups are (0, 2) and
    (1, 3). If channel 1 then delivers rows, they start a third group.
    """

    def __init__(self) -> None:
        self._groups: list[list[Any]] = []
        #: The group of each channel's latest batch, and the group with the latest watermark.
        self._group_of_channel: dict[int, int] = {}
        self._group_of_watermark = 0

    def add(self, channel: int, batch: Batch) -> None:
        """Add a batch whose watermarks are those of the task, and not those of the channel."""
        groups = self._groups
        if batch.watermarks:
            index = max(0, len(groups) - 1)
        else:
            index = max(self._group_of_watermark, self._group_of_channel.get(channel, 0))
        while index < len(groups) and not can_merge(groups[index][0], batch):
            index += 1
        if index == len(groups):
            groups.append([])
        groups[index].append(batch)
        self._group_of_channel[channel] = index
        if batch.watermarks:
            self._group_of_watermark = index

    def add_watermark(self, timestamp_ms: int) -> None:
        """Add a watermark after all batches so far, of which there must be at least one."""
        self._groups[-1][-1] = followed_by(self._groups[-1][-1], timestamp_ms)
        self._group_of_watermark = len(self._groups) - 1

    def batches(self) -> Iterator[RecordBatch]:
        """Yield the merged batches in order."""
        for group in self._groups:
            if type(group[0]) is PackedBatch:
                from flowyarn_engine.network.packed_batch import unpack

                yield unpack(group)
            elif type(group[0]) is PackedRows:
                yield unpack_rows(concatenate(group))
            else:
                yield join(group)
