"""Kafka with Kerberos authentication, using a real KDC and broker."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext, suppress
from pathlib import Path
from typing import Any, NamedTuple

import psutil
import pytest
from commands import flow
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from deadline import DEADLINE_S
from kafka_copy import COUNT, VALUES, Copy, keytab_options, run_locally
from kafka_server import KafkaServer
from processes import await_condition, matching
from services import service_directory

from flowyarn.connectors.kafka.buffered_producer import BufferedProducer
from flowyarn.connectors.kafka.client import Connection, make_client, request
from flowyarn.connectors.kafka.coordinators import KafkaCoordinators
from flowyarn.connectors.kafka.kerberos import close_relays, relay_for
from flowyarn.connectors.kafka.properties import client_properties
from flowyarn.connectors.kafka.transactions import TransactionClient
from flowyarn.errors import FlowyarnError, InputError
from flowyarn.hadoop.security.login_contexts import KEYTAB_VARIABLE

pytestmark = [pytest.mark.integration, pytest.mark.external]


class Secured(NamedTuple):
    """A broker that accepts the users of a realm, and the client properties without a login."""

    server: KafkaServer
    properties: dict[str, str]
    realm: Path

    def settings(self, principal: str = "flow@FLOW.TEST", **changes: str) -> dict[str, str]:
        """Return librdkafka settings with a keytab in `sasl.jaas.config`."""
        login = (
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true "
            f'keyTab="{self.realm}/flow.keytab" principal="{principal}";'
        )
        return client_properties({**self.properties, "sasl.jaas.config": login, **changes})


@pytest.fixture(scope="module")
def secured(realm: Path) -> Iterator[Secured]:
    with service_directory() as directory:
        server = KafkaServer("kafka", directory)
        properties = server.trust(realm)
        server.start()
        yield Secured(server, properties, realm)
        server.stop()


@pytest.fixture(autouse=True)
def _without_ticket(realm: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("KRB5_CONFIG", str(realm / "krb5.conf"))
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/tickets")
    yield
    close_relays()


def cluster_id(settings: dict[str, Any], retry_timeout_s: float = DEADLINE_S) -> str:
    """Connect a new client and return the ID of the Kafka cluster."""
    connection = Connection(settings)
    admin = make_client(AdminClient, {**settings, "error_cb": connection.on_error})
    metadata = request(admin, connection, lambda: admin.list_topics(timeout=1), retry_timeout_s)
    return str(metadata.cluster_id)


def relay_process() -> psutil.Process:
    children = psutil.Process().children()
    [relay] = matching(children, lambda child: "kafka.relay" in " ".join(child.cmdline()))
    return relay


def test_keytab_and_login_context_suffice_for_exactly_once_after_a_crash(
    secured: Secured, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("KRB5_CONFIG")
    copy = Copy(secured.server, tmp_path)
    ran = run_locally(copy.arguments(secured.properties, options=keytab_options(secured.realm)))
    assert ran.returncode == 0, ran.stderr
    assert copy.written() == VALUES
    assert 0 < secured.server.committed(copy.input, copy.input)[0] <= COUNT
    assert not (tmp_path / "tickets").exists()


@pytest.mark.extended
def test_keytab_is_not_used_without_the_login_context(secured: Secured, tmp_path: Path) -> None:
    options = keytab_options(secured.realm)
    del options["security.kerberos.login.contexts"]
    copy = Copy(secured.server, tmp_path)
    ran = run_locally(copy.arguments(secured.properties, options=options, restarts=0))
    assert "Kerberos authentication to Kafka at" in ran.stderr
    assert "security.kerberos.login.contexts: KafkaClient" in ran.stderr


def test_both_clients_use_the_ticket_cache_without_a_keytab(secured: Secured) -> None:
    subprocess.run(["kinit", "-kt", secured.realm / "flow.keytab", "flow"], check=True)
    settings = client_properties(secured.properties)
    assert cluster_id(settings) == secured.server.admin.list_topics().cluster_id
    client = TransactionClient(KafkaCoordinators(settings))
    assert client.clear("orders", "0a", lambda _: False) == 0
    client.close()


@pytest.mark.extended(except_for=["ticket cache"])
@pytest.mark.parametrize("credentials", ["ticket cache", "cluster's keytab"])
def test_principal_without_a_keytab_selects_the_login(
    credentials: str, secured: Secured, monkeypatch: pytest.MonkeyPatch
) -> None:
    def settings(principal: str) -> dict[str, str]:
        login = f'com.sun.security.auth.module.Krb5LoginModule required principal="{principal}";'
        return client_properties({**secured.properties, "sasl.jaas.config": login})

    if credentials == "ticket cache":
        subprocess.run(["kinit", "-kt", secured.realm / "flow.keytab", "flow"], check=True)
    else:
        monkeypatch.setenv(KEYTAB_VARIABLE, str(secured.realm / "flow.keytab"))
    assert cluster_id(settings("flow@FLOW.TEST"))
    with pytest.raises(InputError, match="for other@FLOW"):
        cluster_id(settings("other@FLOW.TEST"))


def test_flush_without_acks_waits_for_the_records_in_the_relay(secured: Secured) -> None:
    from confluent_kafka import Producer

    topic = secured.server.new_topic()
    producer = make_client(Producer, secured.settings(acks="0"))
    producer.produce(topic, b"first")
    assert producer.flush(DEADLINE_S) == 0
    relay_process().suspend()
    await_condition(lambda: relay_process().status() == psutil.STATUS_STOPPED)
    producer.produce(topic, b"last")
    assert producer.flush(0.3) == 1
    relay_process().resume()
    assert producer.flush(DEADLINE_S) == 0
    close_relays()
    await_condition(lambda: len(secured.server.read(topic)) == 2)


@pytest.mark.extended
def test_exactly_once_job_outlives_its_sessions(realm: Path, tmp_path: Path) -> None:
    with service_directory() as directory, ExitStack() as stack:
        server = KafkaServer("kafka", directory)
        server.limit_sessions(2_000)
        secured = Secured(server, server.trust(realm), realm)
        server.start()
        stack.callback(server.stop)
        errors: list[object] = []
        admin = make_client(AdminClient, {**secured.settings(), "error_cb": errors.append})
        admin.list_topics(timeout=DEADLINE_S)

        def is_disconnected() -> bool:
            with suppress(KafkaException):
                admin.list_topics(timeout=1)
            admin.poll(0)
            return bool(errors)

        await_condition(is_disconnected)  # the broker enforces the limit
        # The first attempt lasts for several sessions. Its crash uses up the only restart.
        copy, options = Copy(server, tmp_path), keytab_options(realm)
        arguments = copy.arguments(secured.properties, options=options, checkpoints_before_crash=25)
        ran = run_locally(arguments)
        assert ran.returncode == 0, ran.stderr
        assert copy.written() == VALUES


def test_large_messages_pass_the_relay_unchanged(secured: Secured) -> None:
    from confluent_kafka import Consumer, Producer, TopicPartition

    topic, values = secured.server.new_topic(), [os.urandom(900_000) for _ in range(10)]
    producer = make_client(Producer, secured.settings())
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(DEADLINE_S) == 0
    assert [message.value() for message in secured.server.read(topic)] == values
    consumer = make_client(Consumer, {**secured.settings(), "group.id": topic})
    consumer.assign([TopicPartition(topic, 0, 0)])
    assert [message.value() for message in consumer.consume(10, DEADLINE_S)] == values
    consumer.close()


@pytest.mark.extended
def test_keytab_login_outlives_its_tickets(
    secured: Secured, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "short.conf").write_text("[libdefaults]\nticket_lifetime = 30s\nclockskew = 1\n")
    monkeypatch.setenv("KRB5_CONFIG", f"{tmp_path}/short.conf:{secured.realm}/krb5.conf")
    expected_id = cluster_id(secured.settings())
    # This ticket is newer than the keytab's, so its expiry shows that both have expired.
    subprocess.run(["kinit", "-kt", secured.realm / "flow.keytab", "flow"], check=True)
    with_ticket = client_properties(secured.properties)
    assert cluster_id(with_ticket) == expected_id
    with pytest.raises(InputError, match="expired"):
        await_condition(lambda: cluster_id(with_ticket) != expected_id, pause_s=2)
    assert cluster_id(secured.settings()) == expected_id


@pytest.mark.extended(except_for=["principal"])
@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"principal": "unknown@FLOW.TEST"}, "(?s)Kerberos authentication to Kafka.*unknown@"),
        ({"sasl.kerberos.service.name": "other"}, "other/127.0.0.1.* not found"),
        ({"sasl.kerberos.service.name": "hive"}, "Kerberos authentication to Kafka at 127"),
        ({"ssl.truststore.location": "/missing.pem"}, "(?s)TLS connection.*/missing.pem"),
        ({"ssl.ca.pem": "nonsense"}, "cannot establish a TLS connection"),
        ({"ssl.providers": "legacy"}, "ssl.providers cannot be used with Kerberos"),
        ({"security.protocol": "SASL_PLAINTEXT"}, "may require TLS"),
        ({"bootstrap.servers": "127.0.0.1:1"}, "(?s)cannot be reached.*127.0.0.1:1: "),
    ],
    ids=["principal", "service", "key", "no CA", "bad CA", "property", "protocol", "port"],
)
def test_connection_failure_names_its_cause(
    secured: Secured, changes: dict[str, str], message: str
) -> None:
    with pytest.raises(FlowyarnError, match=message):
        cluster_id(secured.settings(**changes), retry_timeout_s=3)


def test_broker_with_an_untrusted_certificate_is_rejected(secured: Secured) -> None:
    settings = secured.settings()
    del settings["ssl.ca.location"]
    with pytest.raises(InputError, match="CERTIFICATE_VERIFY_FAILED"):
        cluster_id(settings)


def test_relay_rejects_a_local_client_without_its_password(secured: Secured) -> None:
    settings = relay_for(secured.settings()).client_settings({"log_level": 0})
    assert AdminClient(settings).list_topics(timeout=DEADLINE_S).brokers
    with pytest.raises(KafkaException):
        AdminClient({**settings, "sasl.password": "0" * 32}).list_topics(timeout=1)
    with pytest.raises(KafkaException):
        AdminClient({**settings, "security.protocol": "PLAINTEXT"}).list_topics(timeout=1)
    sockets = relay_process().net_connections()
    assert {entry.laddr.ip for entry in sockets if not entry.raddr} == {"127.0.0.1"}


def test_client_fails_if_its_relay_exits_and_the_next_client_gets_a_new_relay(
    secured: Secured,
) -> None:
    producer = BufferedProducer(secured.settings(), nullcontext)
    producer.connect(None)
    relay_process().kill()
    with pytest.raises(InputError, match="has exited with code -9"):
        await_condition(lambda: bool(producer.poll()))  # type: ignore[func-returns-value]
    assert cluster_id(secured.settings())


@pytest.mark.extended
def test_rehearsal_looks_up_the_end_offsets_with_the_keytab(
    secured: Secured, tmp_path: Path
) -> None:
    topic, program = secured.server.new_topic(), tmp_path / "job.sql"
    secured.server.write(topic, ['{"id": 1}'])
    properties = "".join(f", 'properties.{k}' = '{v}'" for k, v in secured.properties.items())
    program.write_text(
        "CREATE TABLE events (id INT) WITH ('connector' = 'kafka', 'format' = 'json', "
        f"'topic' = '{topic}', 'scan.startup.mode' = 'earliest-offset'{properties});"
        "CREATE TABLE copies (id INT) WITH ('connector' = 'blackhole');"
        "INSERT INTO copies SELECT * FROM events;"
    )
    options = [f"-D{key}={value}" for key, value in keytab_options(secured.realm).items()]
    assert "0 changed" in flow("rehearse", *options, "--against", program, program)


@pytest.mark.extended
def test_relay_gets_a_new_ticket_after_the_broker_key_changes(secured: Secured) -> None:
    expected = cluster_id(secured.settings())
    keytab = secured.realm / "kafka.keytab"
    keytab.write_bytes(keytab.read_bytes()[:2])  # keep only the header, and the file's owner
    kadmin = ["/usr/sbin/kadmin.local", "-p", "flow", "ktadd", "-k", str(keytab), "kafka/127.0.0.1"]
    profile = {"KRB5_KDC_PROFILE": str(secured.realm / "kdc.conf")}
    subprocess.run(kadmin, env=os.environ | profile, check=True)
    with suppress(InputError):  # the first attempt uses the old ticket
        cluster_id(secured.settings())
    assert cluster_id(secured.settings()) == expected
