"""Tests of leadership when ZooKeeper is unresponsive or has a different leader."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn_engine.entrypoint import leader_election
from flowyarn_engine.entrypoint.leader_election import ZooKeeperLeadership
from flowyarn_engine.rpc.zookeeper import LeaderAddress

ADDRESS = LeaderAddress("http://here:1", "here:2")


class Client:
    """A fake ZooKeeper client with session ID 7.

    Args:
        owner: The ID of the session that owns the leader node.
        hangs: Whether `exists` blocks indefinitely.
    """

    client_id = (7, b"")

    def __init__(self, owner: int = 7, hangs: bool = False) -> None:
        self.node = SimpleNamespace(ephemeralOwner=owner, version=0)
        self.published: list[bytes] = []
        self.hangs = hangs

    def exists(self, path: str, watch: Any = None) -> Any:
        if self.hangs:
            threading.Event().wait()
        return self.node

    def set(self, path: str, data: bytes, version: int) -> None:
        self.published.append(data)


def run(client: Client, test: Callable[[ZooKeeperLeadership], Coroutine[Any, Any, None]]) -> None:
    async def scenario() -> None:
        await test(ZooKeeperLeadership(client, Configuration()))

    asyncio.run(scenario())


def test_leader_publishes_its_address() -> None:
    async def test(leadership: ZooKeeperLeadership) -> None:
        await leadership.announce(ADDRESS)
        assert not leadership.lost.is_set()

    client = Client()
    run(client, test)
    assert client.published == [ADDRESS.to_json()]


def test_deposed_leader_does_not_overwrite_successor_address() -> None:
    async def test(leadership: ZooKeeperLeadership) -> None:
        await leadership.announce(ADDRESS)
        assert leadership.lost.is_set()

    client = Client(owner=8)
    run(client, test)
    assert not client.published


def test_unanswered_zookeeper_request_does_not_block(monkeypatch: pytest.MonkeyPatch) -> None:
    """The request must not block event loop shutdown, which joins the loop's executor threads."""
    monkeypatch.setattr(leader_election, "ANSWER_S", 0.01)

    async def test(leadership: ZooKeeperLeadership) -> None:
        assert not await leadership.is_still_leader()
        announcing = asyncio.ensure_future(leadership.announce(ADDRESS))
        await asyncio.sleep(0.02)
        announcing.cancel()

    run(Client(hangs=True), test)
