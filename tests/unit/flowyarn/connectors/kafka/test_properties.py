"""Tests of the translation of Java client properties to librdkafka properties."""

from __future__ import annotations

import pytest

from flowyarn.connectors.kafka.properties import client_properties
from flowyarn.errors import ConfigurationError

SCRAM = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="u" '


@pytest.mark.parametrize(
    ("java", "ours"),
    [
        ({"group.id": "g", "fetch.max.wait.ms": 5}, {"group.id": "g", "fetch.wait.max.ms": "5"}),
        ({"check.crcs": True, "debug": "broker"}, {"check.crcs": "true", "debug": "broker"}),
        ({"value.deserializer": "org.apache.kafka.X"}, {}),
        ({"buffer.memory": "33554432"}, {"queue.buffering.max.kbytes": "32768"}),
        (
            {"sasl.jaas.config": SCRAM + 'password="a \\"b\\\\c;=";'},
            {"sasl.username": "u", "sasl.password": 'a "b\\c;='},
        ),
        (
            {
                "sasl.jaas.config": "com.sun.security.auth.module.Krb5LoginModule required "
                'useKeyTab=true keyTab="/k.keytab" principal="flow@REALM" serviceName="broker";'
            },
            {
                "sasl.kerberos.keytab": "/k.keytab",
                "sasl.kerberos.principal": "flow@REALM",
                "sasl.kerberos.service.name": "broker",
            },
        ),
        (
            {"security.protocol": "SASL_SSL", "sasl.kerberos.service.name": "kafka"},
            {
                "security.protocol": "SASL_SSL",
                "sasl.kerberos.service.name": "kafka",
            },
        ),
        (
            {"ssl.truststore.type": "PEM", "ssl.truststore.location": "/ca"},
            {"ssl.ca.location": "/ca"},
        ),
        (
            {"ssl.keystore.location": "/k.p12", "ssl.keystore.password": "p"},
            {"ssl.keystore.location": "/k.p12", "ssl.keystore.password": "p"},
        ),
        (
            {"ssl.keystore.location": "/k.pem"},
            {"ssl.certificate.location": "/k.pem", "ssl.key.location": "/k.pem"},
        ),
        (
            {"ssl.endpoint.identification.algorithm": ""},
            {"ssl.endpoint.identification.algorithm": "none"},
        ),
    ],
    ids=lambda value: next(iter(value), "nothing"),
)
def test_java_properties_are_translated_to_librdkafka(
    java: dict[str, object], ours: dict[str, str]
) -> None:
    assert client_properties(java) == ours


@pytest.mark.parametrize(
    "name",
    [
        "zookeeper.connect",
        "flink.partition-discovery.interval-millis",
        "partition.discovery.interval.ms",
        "max.block.ms",
        "metrics.recording.level",
    ],
)
def test_ineffective_property_is_ignored_with_a_warning(
    name: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert client_properties({name: "1", "group.id": "g"}) == {"group.id": "g"}
    assert f"{name} has no effect" in caplog.text


@pytest.mark.parametrize(
    ("java", "hint"),
    [
        ({"interceptor.classes": "x.Y"}, "does not use a JVM"),
        ({"ssl.truststore.location": "/trust.jks"}, "keytool -exportcert .* /trust.jks"),
        ({"ssl.keystore.location": "/keys", "ssl.keystore.type": "JKS"}, "-deststoretype PKCS12"),
        ({"sasl.jaas.config": "x.OAuthBearerLoginModule required;"}, "use PlainLoginModule"),
        ({"sasl.jaas.config": SCRAM}, "both username and password"),
        ({"sasl.jaas.config": 'x.Krb5LoginModule required ticketCache="/t";'}, "KRB5CCNAME"),
        ({"sasl.jaas.config": 'x.Krb5LoginModule required keyTab="/k";'}, "no principal"),
    ],
    ids=lambda value: next(iter(value)),
)
def test_unsupported_properties_are_rejected(java: dict[str, str], hint: str) -> None:
    with pytest.raises(ConfigurationError, match=hint):
        client_properties(java)


def test_explicitly_excluded_properties_are_not_passed_to_the_kafka_client() -> None:
    assert client_properties({"a": "1", "b": "2"}, drop=["a"]) == {"b": "2"}
