"""Tests of the Kerberos relay's message rewriting, against kafka-python's codec, and of its TLS."""

from __future__ import annotations

import asyncio
import shutil
import ssl
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from flowyarn.connectors.kafka.coordinators import _kafka
from flowyarn.connectors.kafka.relay_protocol import Address, Request, rewrite
from flowyarn.connectors.kafka.relay_tls import tls_context

MESSAGES = _kafka().protocol.metadata


def rewritten(kind: Any, version: int, **fields: Any) -> Any:
    """Pass a response through a relay whose ports are the brokers' ports plus 30,000."""

    async def local_address(broker: Address) -> Address:
        assert broker.host.startswith("broker")
        return Address("127.0.0.1", broker.port + 30_000)

    response = kind(version=version, **fields)
    response.with_header(correlation_id=7)
    message = bytes(response.encode(header=True))
    result = asyncio.run(rewrite(Request(kind.API_KEY, version, 7, b""), message, local_address))
    return kind.decode(result, version=version, header=True)


@pytest.mark.parametrize("version", range(14))
def test_metadata_names_the_relay_for_every_broker(version: int) -> None:
    kind = MESSAGES.MetadataResponse
    brokers = [
        kind.MetadataResponseBroker(node_id=node, host="broker" * node, port=node, rack=rack)
        for node, rack in ((1, None), (2, "rack"), (30, "r" * 200))
    ]
    topic = kind.MetadataResponseTopic(error_code=0, name="orders", partitions=[])
    response = rewritten(kind, version, brokers=brokers, topics=[topic])
    assert [(broker.node_id, broker.host, broker.port) for broker in response.brokers] == [
        (node, "127.0.0.1", 30_000 + node) for node in (1, 2, 30)
    ]
    assert response.topics[0].name == "orders"


@pytest.mark.parametrize("version", range(3))
def test_coordinator_is_replaced_unless_the_response_is_an_error(version: int) -> None:
    kind = MESSAGES.FindCoordinatorResponse
    response = rewritten(kind, version, error_message="NONE", node_id=1, host="broker", port=1)
    assert (response.host, response.port) == ("127.0.0.1", 30_001)
    response = rewritten(kind, version, error_code=15, node_id=-1, host="", port=-1)
    assert (response.error_code, response.host, response.port) == (15, "", -1)


def test_later_versions_with_broker_addresses_are_not_offered() -> None:
    kind = MESSAGES.ApiVersionsResponse
    offered = [kind.ApiVersion(api_key=api, min_version=0, max_version=17) for api in (0, 1, 2)]
    for version in (0, 3):
        response = rewritten(kind, version, api_keys=offered)
        assert [api.max_version for api in response.api_keys] == [9, 15, 17]


@pytest.mark.parametrize(
    ("server", "address"),
    [("a", ("a", 9092)), ("SASL_SSL://a:1", ("a", 1)), ("[::1]:1", ("::1", 1))],
)
def test_bootstrap_server_is_parsed(server: str, address: tuple[str, int]) -> None:
    assert Address.parse(server) == address


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs openssl")
@pytest.mark.parametrize("form", ["files", "text", "PKCS12"])
def test_tls_context_presents_the_client_certificate_and_checks_the_host(
    tmp_path: Path, form: str
) -> None:
    key, certificate, store = (tmp_path / name for name in ("key", "certificate", "store"))
    for command in (
        f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=broker "
        f"-addext subjectAltName=DNS:broker -keyout {key} -out {certificate}",
        f"pkcs12 -export -inkey {key} -in {certificate} -passout pass:secret -out {store}",
    ):
        subprocess.run(["openssl", *command.split()], check=True, capture_output=True)
    identity = {
        "files": {"ssl.key.location": str(key), "ssl.certificate.location": str(certificate)},
        "text": {"ssl.key.pem": key.read_text(), "ssl.certificate.pem": certificate.read_text()},
        "PKCS12": {"ssl.keystore.location": str(store), "ssl.keystore.password": "secret"},
    }[form]
    client_context = tls_context({"ssl.ca.location": str(certificate), **identity})
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(certificate, key)
    server_context.load_verify_locations(certificate)
    server_context.verify_mode = ssl.CERT_REQUIRED

    def connect(host: str) -> ssl.SSLObject:
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = client_context.wrap_bio(down, up, server_hostname=host)
        server = server_context.wrap_bio(up, down, server_side=True)
        for side in (client, server) * 3:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return server

    assert connect("broker").getpeercert()
    with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
        connect("other")
