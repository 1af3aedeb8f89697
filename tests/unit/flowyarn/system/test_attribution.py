"""Read-only mode attributes an effect to the code that is responsible for it."""

from __future__ import annotations

import socket
import sys

import pytest

from flowyarn.io.retry import Backoff, retry
from flowyarn.system.http import HttpClient
from flowyarn.system.read_only.attribution import user_caller


def test_shared_retry_and_http_code_acts_on_behalf_of_its_caller() -> None:
    callers = []

    def open_socket() -> socket.socket:
        callers.append(user_caller(sys._getframe(1)))
        raise ConnectionRefusedError

    client = HttpClient("http://localhost", 1, open_socket=open_socket)
    with pytest.raises(ConnectionRefusedError):
        retry(client.probe, OSError, Backoff(max_retries=0))
    (caller,) = callers
    assert caller is not None
    assert caller.location.startswith("test_attribution.py")
