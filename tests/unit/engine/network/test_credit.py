from __future__ import annotations

from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.errors import ClusterError
from flowyarn_engine.network.credit import (
    CONTROL_BYTES,
    INITIAL_BYTES,
    ReceiveCredit,
    SendCredit,
    channel_bytes,
)

CREDIT = 1000


def with_credit() -> SendCredit[str]:
    credit: SendCredit[str] = SendCredit()
    credit.grant(CREDIT - INITIAL_BYTES)
    return credit


def test_sender_may_send_only_one_frame_before_it_is_first_granted_credit() -> None:
    credit: SendCredit[str] = SendCredit()
    assert credit.offer("a", 5000) and not credit.open
    assert not credit.offer("b", 1)


def test_frames_are_sent_as_long_as_any_credit_remains() -> None:
    credit = with_credit()
    assert credit.offer("a", 999) and credit.open
    assert credit.offer("b", 5000) and not credit.open  # exceeds even the total credit
    assert not credit.offer("c", 1)
    assert credit.queued_bytes == 1


def test_granting_credit_releases_queued_frames_in_order() -> None:
    credit = with_credit()
    for name in "abcd":
        credit.offer(name, CREDIT)
    assert credit.grant(CREDIT) == ["b"]
    assert credit.grant(0) == []  # the balance is zero, not positive
    assert credit.grant(1) == ["c"]
    assert credit.grant(CREDIT - 1) == [] and credit.grant(1) == ["d"]


def test_later_frame_never_overtakes_queued_frame() -> None:
    credit = with_credit()
    credit.offer("a", CREDIT)
    credit.offer("b", 1)
    assert credit.grant(CREDIT) == ["b"]
    assert credit.offer("c", 1)


def test_control_frames_have_their_own_credit_but_keep_their_order() -> None:
    credit: SendCredit[str] = SendCredit()
    assert credit.offer("watermark", CONTROL_BYTES, is_control=True) and credit.open
    assert not credit.offer("barrier", 1, is_control=True)
    assert not credit.offer("records", 1)
    assert credit.grant(CREDIT) == []
    assert credit.grant(1, is_control=True) == ["barrier", "records"]


def test_discarded_frames_are_not_sent() -> None:
    credit = with_credit()
    credit.offer("a", CREDIT)
    credit.offer("b", CREDIT)
    credit.discard()
    assert credit.grant(10 * CREDIT) == []
    assert credit.open


def test_credit_window_is_replenished_when_half_is_used() -> None:
    credit = ReceiveCredit()
    credit.received(100)
    assert credit.consumed(100, CREDIT) == 100 + CREDIT - INITIAL_BYTES
    for size in (499, 1, 600):
        credit.received(size)
    assert [credit.consumed(size, CREDIT) for size in (499, 1, 600)] == [0, 500, 600]
    assert credit.held_bytes == 0


def test_receiver_grants_no_credit_after_shrinking_its_limit_until_earlier_credit_is_used() -> None:
    credit = ReceiveCredit()
    credit.received(1)
    credit.consumed(1, CREDIT)
    granted = []
    for _ in range(10):
        credit.received(100)
        granted.append(credit.consumed(100, 10))
    assert granted == [0] * 9 + [10]


def test_receiver_rejects_data_beyond_credit() -> None:
    credit = ReceiveCredit()
    credit.received(CREDIT)
    with pytest.raises(ClusterError, match="more than it had credit for"):
        credit.received(1)


@given(
    sizes=st.lists(st.integers(1, 3 * CREDIT), min_size=1, max_size=60),
    windows=st.lists(st.integers(1, CREDIT), min_size=1, max_size=5),
    steps=st.lists(st.sampled_from(["offer", "arrive", "consume", "grant"]), max_size=400),
)
def test_frames_arrive_in_order_for_any_interleaving_of_sends_and_credit_grants(
    sizes: list[int], windows: list[int], steps: list[str]
) -> None:
    """Frames and grants are delivered one at a time, in any interleaving.

    The consumer changes its window with every frame.
    """
    sender: SendCredit[int] = SendCredit()
    receiver = ReceiveCredit()
    offers = deque(enumerate(sizes))
    to_receiver: deque[int] = deque()
    buffered: deque[int] = deque()
    to_sender: deque[int] = deque()
    consumed: list[int] = []

    def step(action: str) -> bool:
        if action == "offer" and offers:
            number, size = offers.popleft()
            if sender.offer(number, size):
                to_receiver.append(number)
        elif action == "arrive" and to_receiver:
            number = to_receiver.popleft()
            receiver.received(sizes[number])
            buffered.append(number)
        elif action == "consume" and buffered:
            number = buffered.popleft()
            consumed.append(number)
            amount = receiver.consumed(sizes[number], windows[number % len(windows)])
            if amount:
                to_sender.append(amount)
        elif action == "grant" and to_sender:
            to_receiver.extend(sender.grant(to_sender.popleft()))
        else:
            return False
        # In-flight data never exceeds the largest window plus one frame.
        between = sum(sizes[number] for number in (*to_receiver, *buffered))
        assert between < max(windows) + max(sizes)
        return True

    for action in steps:
        step(action)
    while any([step(action) for action in ("offer", "arrive", "consume", "grant")]):
        pass
    assert consumed == list(range(len(sizes)))


def test_in_flight_bytes_per_subtask_do_not_grow_with_producer_count() -> None:
    mb = 1 << 20
    assert channel_bytes(2, mb) == mb
    assert [channels * channel_bytes(channels, mb) // mb for channels in (4, 16, 32)] == [2, 2, 2]
    assert channel_bytes(500, mb) == 64 << 10  # the minimum that fits a reasonably sized frame
