from __future__ import annotations

import errno
import json
import os
import socket

import pytest

from flowyarn_engine.taskmanager.process.zygote import Zygote


def test_fork_server_keeps_serving_requests_after_a_fork_fails(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def no_room() -> int:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    monkeypatch.setattr(os, "fork", no_room)
    ours, peer = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with ours, peer:
        zygote = Zygote(peer)
        for number, descriptors in ((1, [0, 1, 2]), (2, [0])):  # 2: descriptor limit reached
            request = json.dumps({"fork": number, "kind": "slot"}).encode()
            socket.send_fds(ours, [request], descriptors)
            assert zygote._request()
        answers = [json.loads(ours.recv(1000)) for _ in range(2)]
    assert answers == [
        {"refused": 1, "reason": os.strerror(errno.EAGAIN)},
        {"refused": 2, "reason": os.strerror(errno.EMFILE)},
    ]
