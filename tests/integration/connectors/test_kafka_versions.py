"""The Kafka connector with the old broker versions that Hadoop distributions include."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from kafka_copy import VALUES, Copy, keytab_options, run_locally
from kafka_server import KafkaServer
from processes import await_condition
from services import service_directory

pytestmark = [pytest.mark.integration, pytest.mark.external, pytest.mark.extended]

Broker = tuple[KafkaServer, dict[str, str]]


@pytest.fixture(scope="module", params=["2.4.1", "2.8.2"])
def broker(request: pytest.FixtureRequest, realm: Path) -> Iterator[Broker]:
    """Start a broker and yield it with the client properties for Kerberos."""
    with service_directory() as directory:
        server = KafkaServer("kafka", directory)
        server.use_version(request.param)
        properties = server.trust(realm)
        try:
            server.start()
            # Kafka 2.x accepts clients before it knows its controller, which creates the topics.
            await_condition(lambda: server.admin.list_topics(timeout=DEADLINE_S).controller_id >= 0)
            yield server, properties
        finally:
            server.stop()


@pytest.mark.parametrize("uses_kerberos", [False, True], ids=["plaintext", "Kerberos"])
def test_source_and_at_least_once_sink_lose_nothing_in_a_crash(
    broker: Broker, realm: Path, uses_kerberos: bool, tmp_path: Path
) -> None:
    server, kerberos = broker
    properties = kerberos if uses_kerberos else {"bootstrap.servers": server.address}
    copy = Copy(server, tmp_path)
    ran = run_locally(copy.arguments(properties, "AT_LEAST_ONCE", keytab_options(realm)))
    assert ran.returncode == 0, ran.stderr
    values = server.read_with_java(copy.output, len(copy.written()))
    assert list(dict.fromkeys(values)) == VALUES
    assert values.count("0") == 1, "the job did not resume from a checkpoint"
    assert server.committed(copy.input, copy.input)[0] > 0


@pytest.mark.parametrize("uses_kerberos", [False, True], ids=["plaintext", "Kerberos"])
def test_exactly_once_sink_is_rejected_before_it_writes(
    broker: Broker, realm: Path, uses_kerberos: bool, tmp_path: Path
) -> None:
    server, kerberos = broker
    properties = kerberos if uses_kerberos else {"bootstrap.servers": server.address}
    copy = Copy(server, tmp_path)
    ran = run_locally(copy.arguments(properties, options=keytab_options(realm), restarts=10_000))
    assert "exactly-once writes require Kafka 3.0 or later" in ran.stderr
    assert "at-least-once" in ran.stderr
    server.write(copy.output, ["first"])
    assert [(message.offset(), message.value()) for message in server.read(copy.output)] == [
        (0, b"first")
    ]
