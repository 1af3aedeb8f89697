"""Properties of Kafka clients: written as Java's programs have them, understood by librdkafka.

The one table for source and sink. A name of Java's client is translated, or refused with what to
write instead; it is never dropped where it would have changed something. Names of librdkafka's own
(`ssl.ca.location`, `sasl.username`, `debug`) may be used too: they pass, and librdkafka refuses
those that it does not know when the client is made.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from flowyarn.connectors.kafka.kerberos import KEYTAB, KINIT, PRINCIPAL, uses_kerberos
from flowyarn.errors import ConfigurationError

#: Java's name of a property -> librdkafka's. Properties with the same name in both are not listed.
_RENAMED: Final = {
    "fetch.max.wait.ms": "fetch.wait.max.ms",
    "receive.buffer.bytes": "socket.receive.buffer.bytes",
    "send.buffer.bytes": "socket.send.buffer.bytes",
    "max.request.size": "message.max.bytes",
    "ssl.truststore.certificates": "ssl.ca.pem",
    "ssl.keystore.certificate.chain": "ssl.certificate.pem",
    "ssl.keystore.key": "ssl.key.pem",
}

#: Properties that are ignored, since flowyarn (as Flink) sets them itself.
_WITHOUT_EFFECT: Final = frozenset(
    {
        "key.deserializer",
        "value.deserializer",
        "key.serializer",
        "value.serializer",
        "register.consumer.metrics",
        "register.producer.metrics",
    }
)

_NO_JAVA: Final = "it names a Java class, and there is no JVM: leave it out"

#: Java's properties without an equivalent -> what to do instead.
_REFUSED: Final = {
    "config.providers": _NO_JAVA,
    "interceptor.classes": _NO_JAVA,
    "metric.reporters": _NO_JAVA,
    "partition.assignment.strategy": "the source assigns partitions itself: leave it out",
    "partitioner.class": "set `partitioner` to one of librdkafka's: murmur2_random is Java's",
    "sasl.client.callback.handler.class": _NO_JAVA,
    "sasl.login.callback.handler.class": _NO_JAVA,
    "sasl.login.class": _NO_JAVA,
    "security.providers": _NO_JAVA,
    "ssl.enabled.protocols": "OpenSSL takes the best protocol that both sides have: leave it out",
    "ssl.engine.factory.class": _NO_JAVA,
    "ssl.keymanager.algorithm": "there is no JVM: leave it out",
    "ssl.protocol": "OpenSSL takes the best protocol that both sides have: leave it out",
    "ssl.provider": "there is no JVM: leave it out",
    "ssl.secure.random.implementation": "there is no JVM: leave it out",
    "ssl.trustmanager.algorithm": "there is no JVM: leave it out",
}

#: Java's properties about stores of keys, which `_stores` translates together.
_STORES: Final = tuple(
    f"ssl.{store}.{what}"
    for store in ("truststore", "keystore")
    for what in ("type", "location", "password")
)

_TO_PEM: Final = (
    "keytool -exportcert -rfc -alias NAME -keystore {path} > ca.pem, "
    "and set ssl.ca.location to ca.pem"
)
_TO_PKCS12: Final = (
    "keytool -importkeystore -srckeystore {path} -destkeystore keys.p12 -deststoretype PKCS12, "
    "and set ssl.keystore.location to keys.p12"
)


def client_properties(properties: Mapping[str, Any], *, drop: Iterable[str] = ()) -> dict[str, str]:
    """The properties in librdkafka's spelling.

    Args:
        properties: as the program gives them; values may be texts, numbers or bools.
        drop: names that the connector itself has read.

    Raises:
        ConfigurationError: a property has no equivalent, or a value makes no sense.
    """
    given = {name: text_of(value) for name, value in properties.items() if name not in {*drop}}
    settings: dict[str, str] = {}
    for name, value in given.items():
        if name in _REFUSED:
            raise _refused(name, _REFUSED[name])
        if name in _STORES or name == "sasl.jaas.config" or name in _WITHOUT_EFFECT:
            continue
        settings[_RENAMED.get(name, name)] = value
    settings.update(_stores(given))
    if "sasl.jaas.config" in given:
        settings.update(_login(given["sasl.jaas.config"]))
    for name in (KEYTAB, "sasl.kerberos.principal", "sasl.kerberos.service.name"):
        # librdkafka pastes these values into a shell command.
        if re.search(r"""[;&|<>`(){}\\"'\n]|\$[^@]""", settings.get(name, "")):
            raise ConfigurationError(
                f"the Kafka property {name} contains a shell metacharacter: {settings[name]!r}"
            )
    if uses_kerberos(settings) and KEYTAB not in settings:
        # The command by which librdkafka would get a Kerberos ticket does nothing: the task's user
        # has one.
        settings.setdefault(KINIT, "true")
    if settings.get("ssl.endpoint.identification.algorithm") == "":
        settings["ssl.endpoint.identification.algorithm"] = "none"
    if "buffer.memory" in settings:
        settings["queue.buffering.max.kbytes"] = str(
            max(int(settings.pop("buffer.memory")) // 1024, 1)
        )
    return settings


def text_of(value: Any) -> str:
    """A value as Kafka's clients write it: `true`, not `True`."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def _refused(name: str, hint: str) -> ConfigurationError:
    return ConfigurationError(f"the Kafka property {name} is not supported", hint=hint)


def _stores(given: Mapping[str, str]) -> dict[str, str]:
    """Trust store and key store: PEM as it is, PKCS12 for keys; Java's own format is refused."""
    settings = {}
    trusted = given.get("ssl.truststore.location")
    if trusted is not None:
        if _kind(given, "truststore") != "PEM":
            raise _refused(
                "ssl.truststore.location with a Java key store", _TO_PEM.format(path=trusted)
            )
        settings["ssl.ca.location"] = trusted
    keys = given.get("ssl.keystore.location")
    if keys is None:
        return settings
    kind = _kind(given, "keystore")
    if kind == "PEM":
        settings["ssl.certificate.location"] = settings["ssl.key.location"] = keys
    elif kind == "PKCS12":
        settings["ssl.keystore.location"] = keys
        settings["ssl.keystore.password"] = given.get("ssl.keystore.password", "")
    else:
        raise _refused("ssl.keystore.location with a Java key store", _TO_PKCS12.format(path=keys))
    return settings


def _kind(given: Mapping[str, str], store: str) -> str:
    """PEM, PKCS12 or JKS: what is said, else what the file's name says."""
    said = given.get(f"ssl.{store}.type")
    if said is not None:
        return said.upper()
    ending = given[f"ssl.{store}.location"].rpartition(".")[2].lower()
    return {"pem": "PEM", "crt": "PEM", "p12": "PKCS12", "pfx": "PKCS12"}.get(ending, "JKS")


def _login(text: str) -> dict[str, str]:
    """What a JAAS line says: `...PlainLoginModule required username="u" password="p";`."""
    module = text.split(None, 1)[0].rpartition(".")[2] if text.strip() else ""
    options = {
        name: quoted.replace('\\"', '"').replace("\\\\", "\\") if quoted else bare
        for name, quoted, bare in re.findall(r'(\w+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s;]+))', text)
    }
    if module in ("PlainLoginModule", "ScramLoginModule"):
        if not {"username", "password"} <= options.keys():
            raise ConfigurationError("sasl.jaas.config has no username and password")
        return {"sasl.username": options["username"], "sasl.password": options["password"]}
    if module == "Krb5LoginModule":
        return _ticket(options)
    raise _refused(
        f"sasl.jaas.config with {module or 'no login module'}",
        "PlainLoginModule, ScramLoginModule and Krb5LoginModule are understood",
    )


def _ticket(options: Mapping[str, str]) -> dict[str, str]:
    """What a JAAS line says of Kerberos."""
    if "ticketCache" in options:
        raise _refused(
            "sasl.jaas.config with ticketCache",
            "leave it out, and set KRB5CCNAME where the job runs; or give a keyTab",
        )
    if "keyTab" in options and "principal" not in options:
        raise ConfigurationError("sasl.jaas.config has a keyTab and no principal")
    names = {"keyTab": KEYTAB, "principal": PRINCIPAL, "serviceName": "sasl.kerberos.service.name"}
    return {ours: options[theirs] for theirs, ours in names.items() if theirs in options}
