from __future__ import annotations

from collections import deque
from functools import partial
from typing import Any

import pytest

from flowyarn.errors import ClusterError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network.channels import LocalChannel, Outgoing
from flowyarn_engine.network.elements import Element, Watermark
from flowyarn_engine.network.input_gate import ChannelInputGate


class FakeChannel:
    def __init__(self, gate: ChannelInputGate, number: int) -> None:
        self.gate, self.number = gate, number
        self.queue: deque[Element | None] = deque()
        self.released = False
        self.bytes_in = 0

    def put(self, *elements: Element | None) -> None:
        for element in elements:
            self.queue.append(element)
            self.gate.arrived(self.number)

    def take(self) -> Element | None:
        self.bytes_in += 10
        return self.queue.popleft()

    def release(self) -> None:
        self.released = True


def make(count: int = 2) -> tuple[ChannelInputGate, list[FakeChannel]]:
    gate = ChannelInputGate([0] * count)
    channels = [FakeChannel(gate, number) for number in range(count)]
    gate.connect(channels)
    return gate, channels


def drain(gate: ChannelInputGate) -> list[Any]:
    polled = []
    while (polled_item := gate.poll()) is not None:
        polled.append((polled_item[0], getattr(polled_item[1], "timestamp_ms", polled_item[1])))
    return polled


def test_elements_are_polled_in_arrival_order() -> None:
    gate, (first, second) = make()
    first.put(Watermark(1))
    second.put(Watermark(2), Watermark(3))
    first.put(Watermark(4))
    assert drain(gate) == [(0, 1), (1, 2), (1, 3), (0, 4)]
    assert gate.poll() is None


def test_elements_of_a_blocked_channel_are_delivered_in_order_after_it_is_unblocked() -> None:
    gate, (first, second) = make()
    first.put(Watermark(1))
    gate.block(0)
    second.put(Watermark(2))
    first.put(Watermark(3))
    assert drain(gate) == [(1, 2)]
    gate.unblock(0)
    second.put(Watermark(4))
    assert drain(gate) == [(0, 1), (0, 3), (1, 4)]


def test_blocking_a_channel_twice_is_the_same_as_blocking_it_once() -> None:
    gate, (channel, _) = make()
    gate.block(0)
    channel.put(Watermark(1))
    assert drain(gate) == []
    gate.block(0)
    gate.unblock(0)
    gate.unblock(1)
    assert drain(gate) == [(0, 1)]


def test_poll_skips_none_elements() -> None:
    gate, (channel, _) = make()
    channel.put(None, Watermark(1), None)
    assert drain(gate) == [(0, 1)]


def test_arriving_element_triggers_the_availability_callback() -> None:
    gate, (channel, _) = make()
    woken: list[int] = []
    channel.put(Watermark(1))
    gate.on_available(lambda: woken.append(1))
    assert woken == [1], "an element is already available"
    channel.put(Watermark(2))
    assert woken == [1, 1]


def test_polling_a_failed_input_gate_raises_the_first_reported_error() -> None:
    gate, (channel, _) = make()
    woken: list[int] = []
    gate.on_available(lambda: woken.append(1))
    channel.put(Watermark(1))
    gate.fail(ClusterError("connection to slot x lost"))
    gate.fail(ClusterError("another"))
    assert len(woken) == 3
    with pytest.raises(ClusterError, match="slot x"):
        gate.poll()


def test_close_releases_every_channel() -> None:
    gate, channels = make()
    channels[0].put(Watermark(1))
    gate.close()
    assert all(channel.released for channel in channels)
    assert gate.poll() is None
    gate.close()


def test_input_gate_counts_received_records_and_bytes() -> None:
    gate, (channel, _) = make()
    channel.put(RecordBatch.from_rows([1, 2, 3]), Watermark(1))
    drain(gate)
    assert gate.records_in == 3 and gate.bytes_in == 20
    gate.close()
    assert gate.bytes_in == 20


def test_reordering_moves_one_input_and_keeps_the_order_of_each() -> None:
    gate = ChannelInputGate([0, 0, 1])
    channels = [
        LocalChannel(1 << 20, gate.pace, partial(gate.arrived, index)) for index in range(3)
    ]
    gate.connect(channels)
    for time_ms, index in enumerate([2, 1, 2, 0]):
        channels[index].send(Outgoing(Watermark(time_ms), shared=False))
    gate.reorder(0, to_front=True)
    assert gate.poll() == (1, Watermark(1))
    gate.reorder(0, to_front=False)
    assert list(iter(gate.poll, None)) == [(2, Watermark(0)), (2, Watermark(2)), (0, Watermark(3))]
