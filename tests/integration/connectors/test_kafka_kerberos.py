"""Kafka with Kerberos authentication, using a real KDC and broker."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException
from kafka_server import KafkaServer
from services import service_directory

from flowyarn.common import SimpleStringSchema, Types, WatermarkStrategy
from flowyarn.connectors.kafka.client import make_client
from flowyarn.connectors.kafka.coordinators import KafkaCoordinators
from flowyarn.connectors.kafka.kerberos import KEYTAB, PRINCIPAL, log_in
from flowyarn.connectors.kafka.properties import client_properties
from flowyarn.connectors.kafka.transactions import TransactionClient
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import DeliveryGuarantee
from flowyarn.datastream.connectors.kafka import (
    KafkaOffsetsInitializer,
    KafkaRecordSerializationSchema,
    KafkaSink,
    KafkaSource,
)
from flowyarn.errors import ConfigurationError, InputError

pytestmark = [pytest.mark.integration, pytest.mark.external]

SASL = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "GSSAPI"}


def client_has_kerberos() -> bool:
    """Return whether the Kafka client supports Kerberos. Source builds do, but wheels do not."""
    try:
        Consumer({"group.id": "any", "sasl.kerberos.kinit.cmd": "true", **SASL}).close()
    except KafkaException:
        return False
    return True


@pytest.fixture(autouse=True)
def tickets(realm: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Configure an initially empty ticket cache and return its path."""
    monkeypatch.setenv("KRB5_CONFIG", str(realm / "krb5.conf"))
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/tickets")
    return tmp_path / "tickets"


def test_keytab_login_obtains_ticket(realm: Path, tickets: Path) -> None:
    settings = {**SASL, KEYTAB: str(realm / "flow.keytab")}
    log_in({**settings, PRINCIPAL: "flow@FLOW.TEST"})
    listing = subprocess.run(["klist"], capture_output=True, text=True, check=True).stdout
    assert "Default principal: flow@FLOW.TEST" in listing
    with pytest.raises(InputError, match="cannot obtain a Kerberos ticket .* keytab") as raised:
        log_in({**settings, PRINCIPAL: "nobody@FLOW.TEST"})
    assert "nobody" in str(raised.value.detail)


@pytest.mark.skipif(client_has_kerberos(), reason="needs a Kafka client without Kerberos")
def test_kafka_library_built_without_kerberos_fails_with_an_installation_hint() -> None:
    with pytest.raises(ConfigurationError, match="GSSAPI") as raised:
        make_client(Consumer, {"group.id": "any", **SASL})
    assert "--no-binary confluent-kafka" in str(raised.value.hint)


@pytest.fixture(scope="module")
def kafka_of_realm(realm: Path) -> Iterator[tuple[KafkaServer, dict[str, str]]]:
    """Start a Kerberos-secured broker and yield it with a user's client properties."""
    assert client_has_kerberos(), "run these tests with scripts/test --suite kafka-gssapi"
    with service_directory() as directory:
        server = KafkaServer("kafka", directory)
        properties = server.trust(realm)
        server.start()
        yield server, properties
        server.stop()


@pytest.mark.kafka_gssapi
def test_client_that_manages_kafka_transactions_authenticates_with_kerberos(
    kafka_of_realm: tuple[KafkaServer, dict[str, str]],
) -> None:
    _, properties = kafka_of_realm
    client = TransactionClient(KafkaCoordinators(client_properties(properties)))
    assert client.clear("orders", "0a", lambda _: False) == 0
    client.close()


@pytest.mark.kafka_gssapi
@pytest.mark.parametrize("has_ticket", [False, True], ids=["by keytab", "by ticket"])
def test_kafka_to_kafka_job_runs_with_kerberos(
    kafka_of_realm: tuple[KafkaServer, dict[str, str]], has_ticket: bool
) -> None:
    server, properties = kafka_of_realm
    if has_ticket:
        log_in(client_properties(properties))
        login = "com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true;"
        properties = {**properties, "sasl.jaas.config": login}
    read, written = server.new_topic(), server.new_topic()
    server.write(read, map(str, range(1_000)))
    env = StreamExecutionEnvironment.get_execution_environment()
    env.enable_checkpointing(100)
    source = KafkaSource.builder().set_properties(properties).set_topics(read)
    source.set_value_only_deserializer(SimpleStringSchema())
    source.set_bounded(KafkaOffsetsInitializer.latest())
    schema = KafkaRecordSerializationSchema.builder().set_topic(written)
    schema.set_value_serialization_schema(SimpleStringSchema())
    sink = KafkaSink.builder().set_record_serializer(schema.build())
    for name, value in properties.items():
        sink.set_property(name, value)
    sink.set_delivery_guarantee(DeliveryGuarantee.EXACTLY_ONCE)
    sink.set_transactional_id_prefix(written)
    values = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "input")
    values.map(lambda value: value, output_type=Types.STRING()).sink_to(sink.build())
    env.execute()
    assert [int(message.value()) for message in server.read(written)] == list(range(1_000))
