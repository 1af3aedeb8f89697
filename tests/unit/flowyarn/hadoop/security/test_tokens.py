"""Tests for delegation token files in Hadoop's format."""

from __future__ import annotations

import pytest

from flowyarn.hadoop.security.tokens import HDFS_KIND, Credentials, Token, addresses

# Hadoop's layout: the version and the token count, then the length-prefixed alias, identifier,
# password, kind and service, and finally a secret count of 0. The identifier's length, 150, needs a
# multi-byte encoding.
IDENTIFIER = b"\0\5alice" + b"." * 143
WRITTEN = (
    b"HDTS\0\1"
    b"\x0d10.0.0.7:8020" + b"\x8f\x96" + IDENTIFIER + b"\6secret"
    b"\x15HDFS_DELEGATION_TOKEN"
    b"\x0d10.0.0.7:8020\0"
)


def token(service: str, kind: str = HDFS_KIND, size: int = 4) -> Token:
    return Token(service.encode(), b"i" * size, b"password", kind, service)


def test_token_file_round_trips() -> None:
    credentials = Credentials.from_bytes(WRITTEN)
    address = "10.0.0.7:8020"
    assert credentials.tokens == (
        Token(address.encode(), IDENTIFIER, b"secret", HDFS_KIND, address),
    )
    assert credentials.to_bytes() == WRITTEN


@pytest.mark.parametrize("size", [0, 127, 128, 255, 256, 70_000])
def test_token_identifiers_of_any_length_survive_serialization(size: int) -> None:
    credentials = Credentials((token("a:1", size=size),))
    assert Credentials.from_bytes(credentials.to_bytes()) == credentials


@pytest.mark.parametrize("data", [b"", b"HDTS\1", WRITTEN[:6], WRITTEN[:60]])
def test_invalid_token_file_is_rejected(data: bytes) -> None:
    with pytest.raises(ValueError):
        Credentials.from_bytes(data)


def test_hdfs_token_is_available_by_host_name_and_ip_address() -> None:
    credentials = Credentials((token("10.0.0.7:8020"), token("10.0.0.7:8020", "OTHER")))
    named = credentials.named({"nn:8020": "10.0.0.7:8020", "other:8020": "10.0.0.8:8020"})
    assert [(token.kind, token.service) for token in named.tokens] == [
        (HDFS_KIND, "10.0.0.7:8020"),
        ("OTHER", "10.0.0.7:8020"),
        (HDFS_KIND, "nn:8020"),
    ]


def test_token_is_not_duplicated_when_its_host_name_is_already_an_ip_address() -> None:
    credentials = Credentials((token("10.0.0.7:8020"),))
    assert credentials.named({"10.0.0.7:8020": "10.0.0.7:8020"}) == credentials


def test_address_resolution_omits_hosts_that_cannot_be_resolved() -> None:
    assert addresses(["localhost:9000", "no.such.host.invalid:1"]) == {
        "localhost:9000": "127.0.0.1:9000"
    }


def test_token_round_trips_through_url_string() -> None:
    original = token("10.0.0.7:8020", "WEBHDFS delegation", size=200)
    assert Token.from_url_string(original.url_string) == original
