"""Tests of Kafka transaction commits against all responses observed from brokers 3.9 and 4.4."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

import pytest

from flowyarn.connectors.kafka.coordinators import client_options
from flowyarn.connectors.kafka.sink import KafkaCommitter
from flowyarn.connectors.kafka.transactions import (
    LostTransactionError,
    Transaction,
    TransactionClient,
    TransactionState,
    Unavailable,
    timeout_of,
)
from flowyarn.errors import ConfigurationError, OutputError

ONE = Transaction("orders-1-a-0-0", 7, 3, generation=5, topics=("orders",), records=12)
STATE = TransactionState("Ongoing", 7, 3, timeout_of(5, 900_000))


class Brokers:
    """Fake brokers that return responses in order and repeat the last one indefinitely.

    A response that is an exception is raised.
    """

    def __init__(
        self, *answers: int | Exception, states: dict[str, TransactionState] | None = None
    ):
        self.answers = list(answers)
        self.states = states or {}
        self.timeouts: dict[str, int] = {}
        self.requests: list[str] = []
        self.closed = 0

    def end(self, transaction: Transaction) -> int:
        self.requests.append(transaction.id)
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, Exception):
            raise answer
        return answer

    def take(self, transactional_id: str, timeout_ms: int) -> int:
        self.timeouts[transactional_id] = timeout_ms
        return 0

    def describe(self, transactional_id: str) -> TransactionState | None:
        return self.states.get(transactional_id)

    def names(self, states: Sequence[str]) -> Iterable[str]:
        return [name for name, state in self.states.items() if state.state in states]

    def close(self) -> None:
        self.closed += 1


def client(brokers: Brokers) -> TransactionClient:
    """Return a client whose sleeps advance a fake clock instead of blocking."""
    passed = [0.0]

    def sleep(seconds: float) -> None:
        passed[0] += seconds

    return TransactionClient(brokers, now=lambda: passed[0], sleep=sleep)


@pytest.mark.parametrize(
    "answers", [[0], [51, 51, 0], [14, 0], [15, 0], [16, 0], [Unavailable(), 0]]
)
def test_commit_is_retried_until_it_succeeds(answers: list[int | Exception]) -> None:
    brokers = Brokers(*answers)
    client(brokers).commit(ONE)
    assert len(brokers.requests) == len(answers)
    # Codes 14 to 16 mean that the coordinator may have changed, so the client reconnects.
    assert brokers.closed == len(
        {14, 15, 16} & {answer for answer in answers if answer in (14, 15, 16)}
    )


@pytest.mark.parametrize("answer", [47, 48, 49, 90])
@pytest.mark.parametrize("state", ["CompleteAbort", "Empty", "Dead", None])
def test_commit_of_aborted_transaction_raises_lost_transaction_error(
    answer: int, state: str | None
) -> None:
    states = {ONE.id: replace(STATE, state=state, epoch=4)} if state else {}
    with pytest.raises(
        LostTransactionError, match="12 records for orders are lost: .*orders-1-a-0"
    ):
        client(Brokers(answer, states=states)).commit(ONE)


@pytest.mark.parametrize(
    "state",
    [
        replace(STATE, state="CompleteCommit"),
        replace(STATE, state="Ongoing", timeout_ms=timeout_of(6, 900_000)),
        replace(STATE, state="Empty", timeout_ms=106),  # The ID was reused, then cleared.
        replace(STATE, state="CompleteAbort", timeout_ms=timeout_of(0, 900_000)),
    ],
)
def test_transaction_counts_as_committed_if_a_later_transaction_reused_its_id(
    state: TransactionState,
) -> None:
    client(Brokers(90, states={ONE.id: state})).commit(ONE)


def test_authorization_error_names_missing_acl() -> None:
    with pytest.raises(OutputError) as raised:
        client(Brokers(53)).commit(ONE)
    assert "ACL WRITE on the TransactionalIds" in str(raised.value)


def test_committer_returns_transactions_to_retry_when_broker_is_unavailable() -> None:
    others = [replace(ONE, id=f"other-{number}") for number in range(2)]
    brokers = Brokers(0, Unavailable("away"))
    committer = KafkaCommitter(client(brokers))
    assert committer.commit([ONE, *others]) == others
    brokers.answers = [0]
    assert committer.commit(others) == []


def test_committer_can_be_configured_to_ignore_transactions_that_kafka_aborted() -> None:
    with pytest.raises(LostTransactionError):
        KafkaCommitter(client(Brokers(90))).commit([ONE])
    brokers = Brokers(90, 0)
    assert KafkaCommitter(client(brokers), ignore_lost=True).commit([ONE, ONE]) == []
    assert len(brokers.requests) == 2


def test_transaction_cleanup_aborts_only_open_transactions_of_the_same_sink() -> None:
    written = {
        "orders-0a-12ef-0-3": STATE,
        "orders-0a-12ef-1-0": replace(STATE, state="Empty"),
        "orders-0a-12ef-1-1": replace(STATE, state="CompleteCommit"),
        "orders-0a-99ff-1-1": replace(STATE, state="Empty", timeout_ms=105),  # Already cleared.
        "orders-eu-0a-12ef-0-3": STATE,
        "orders-0b-12ef-0-3": STATE,
        "orders-0a": STATE,
        "my-orders-0a-12ef-0-3": STATE,
    }
    brokers = Brokers(0, states=written)
    assert client(brokers).clear("orders", "0a", lambda _: False) == 2
    # The generation is preserved, so that a repeated commit is not mistaken for that of another
    # transaction.
    assert brokers.timeouts == {"orders-0a-12ef-0-3": 105, "orders-0a-12ef-1-0": 105}


def test_reuse_count_of_a_transactional_id_is_encoded_in_the_transaction_timeout() -> None:
    timeouts = [timeout_of(generation, 900_000) for generation in range(100)]
    assert len({timeout % 100 for timeout in timeouts}) == 100
    assert min(timeouts) == 899_900 and max(timeouts) < 900_000


def test_connection_settings_are_translated_for_the_transaction_coordinator_client() -> None:
    settings = {
        "bootstrap.servers": "a:1,b:2",
        "security.protocol": "sasl_ssl",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "me",
        "sasl.password": "secret",
        "ssl.ca.location": "/ca.pem",
        "ssl.endpoint.identification.algorithm": "none",
        "linger.ms": "5",
    }
    options = client_options(settings)
    assert options.items() >= {
        ("security_protocol", "SASL_SSL"),
        ("sasl_mechanism", "SCRAM-SHA-512"),
        ("sasl_plain_username", "me"),
        ("sasl_plain_password", "secret"),
        ("ssl_cafile", "/ca.pem"),
        ("ssl_check_hostname", False),
    }
    assert options["bootstrap_servers"] == ["a:1", "b:2"]
    assert not [name for name in options if "linger" in name]
    with pytest.raises(ConfigurationError, match="ssl.keystore.location cannot be used"):
        client_options({**settings, "ssl.keystore.location": "/keys.p12"})
