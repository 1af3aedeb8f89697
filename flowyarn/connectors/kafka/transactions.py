"""Kafka transactions that are written by one process and committed by another.

A writer flushes a transaction, leaves it open and stores its identifiers in the checkpoint. When
the checkpoint completes, the committer in the job's coordinator process commits the transaction
with an `EndTxn` request. The same request is sent after a failure, and is repeated if the outcome
of a commit is unknown.

**Transactional IDs** have the form `<prefix>-<operator>-<attempt>-<subtask>-<number>`. Each attempt
of a subtask has its own IDs, so a zombie process cannot affect the writes of a later attempt.

**Generations.** An ID is reused after its transaction is committed. Brokers retain IDs for a week
and would otherwise accumulate an ID per checkpoint. With reuse, Kafka responds "fenced" both to a
repeated commit and to a commit that is too late. To distinguish these cases, the last two digits of
the transaction timeout count the uses of the ID. These digits outlive the transaction, and `clear`
preserves them when it aborts a transaction.
"""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, TypeVar

from flowyarn.errors import OutputError
from flowyarn.io.retry import Backoff, retry

logger = logging.getLogger(__name__)

T = TypeVar("T")

GENERATIONS: Final = 100
#: The transaction timeout in ms that `TransactionClient.clear` sets when it fences an ID. The ID's
#: generation is added to this value. Writers use longer timeouts, which distinguishes their IDs
#: from cleared IDs.
_CLEARED_MS: Final = 100
#: Minimum configurable timeout in ms. The client requires at least one second, and `timeout_of` can
#: reduce this value to 1,000 ms.
TIMEOUT_MS_MIN: Final = 1_100

#: Kafka's names for the state of a transactional id.
ONGOING: Final = "Ongoing"
_COMMITTED: Final = ("PrepareCommit", "CompleteCommit")
#: States in which a live process could continue to write with the ID.
_OPEN: Final = (ONGOING, "Empty", "PrepareEpochFence")

#: Kafka error code for success, in response to ending a transaction or fencing an ID.
DONE: Final = 0
#: Error code: the ID's previous transaction is still completing.
_BUSY: Final = 51
#: Error codes: the transaction coordinator is starting or has moved to another broker.
_COORDINATOR_ERRORS: Final = (14, 15, 16)
#: Error codes that mean that no such transaction is open: INVALID_PRODUCER_EPOCH,
#: INVALID_TXN_STATE, INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED, TRANSACTION_ABORTABLE.
_NOT_OPEN: Final = (47, 48, 49, 90, 120)
_NOT_AUTHORIZED: Final = 53

#: Initial retry delay in seconds. The delay doubles after each attempt.
_PAUSE_S: Final = 0.02
_PAUSE_S_MAX: Final = 0.5
#: Time in seconds that a call retries before it raises to the caller.
RETRY_TIMEOUT_S: Final = 5.0


class Unavailable(Exception):
    """No broker responded, or no broker could handle the request."""


@dataclass(frozen=True)
class TransactionState:
    """The state of a transactional ID as reported by Kafka."""

    state: str
    producer_id: int
    epoch: int
    timeout_ms: int

    @property
    def generation(self) -> int:
        """The number of previous uses of the ID, modulo `GENERATIONS`."""
        return self.timeout_ms % GENERATIONS

    @property
    def committed(self) -> bool:
        """Whether the ID's last transaction is committed or is being committed."""
        return self.state in _COMMITTED


@dataclass(frozen=True)
class Transaction:
    """A flushed transaction as stored in a checkpoint.

    Attributes:
        id: The transactional ID.
        producer_id: The ID that Kafka assigned to the producer.
        epoch: The producer epoch.
        generation: The number of previous uses of the ID, modulo `GENERATIONS`.
        topics: The topics written to, for error messages.
        records: The number of records written, for error messages.
    """

    id: str
    producer_id: int
    epoch: int
    generation: int
    topics: tuple[str, ...] = ()
    records: int = 0


class Coordinators(Protocol):
    """Interface to Kafka's transaction coordinators. Methods may raise `Unavailable`."""

    def end(self, transaction: Transaction) -> int:
        """Request a commit and return Kafka's error code."""
        ...

    def take(self, transactional_id: str, timeout_ms: int) -> int:
        """Abort the ID's open transaction, fence its producer and return Kafka's error code."""
        ...

    def describe(self, transactional_id: str) -> TransactionState | None:
        """Return the state of a transactional ID, or None if the ID is unknown."""
        ...

    def names(self, states: Sequence[str]) -> Iterable[str]:
        """Return all transactional IDs that are in one of `states`."""
        ...

    def close(self) -> None:
        """Close the connections. The next call reconnects."""
        ...


def timeout_of(generation: int, timeout_ms: int) -> int:
    """Return `timeout_ms`, reduced so that its last two digits encode `generation`."""
    return timeout_ms // GENERATIONS * GENERATIONS - GENERATIONS + generation


def name_of(prefix: str, operator: str, attempt: str, subtask: int, number: int) -> str:
    """Build a transactional ID."""
    return f"{prefix}-{operator}-{attempt}-{subtask}-{number}"


def operator_of(sink_id: str) -> str:
    """Return the part of a sink ID that is unique in its job and stable across job runs."""
    return sink_id.rpartition("-")[2]


class TransactionClient:
    """Client that commits and aborts transactions, retrying during brief broker outages."""

    def __init__(
        self,
        coordinators: Coordinators,
        *,
        now: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._coordinators = coordinators
        self._now = now
        self._sleep = sleep

    def commit(self, transaction: Transaction) -> None:
        """Commit a transaction. Committing an already committed transaction succeeds.

        Raises:
            Unavailable: If Kafka is temporarily unavailable.
            OutputError: If the transaction was aborted and its records are lost, or if an ACL is
                missing.
        """
        response = self._send_with_retry(lambda: self._coordinators.end(transaction))
        if response == DONE:
            return
        if response not in _NOT_OPEN:
            raise _request_error(response, transaction.id)
        state = self.describe(transaction.id)
        if state is None or (state.generation == transaction.generation and not state.committed):
            raise _lost_transaction_error(transaction, response, state)
        logger.info("Transaction was already committed id=%s", transaction.id)

    def describe(self, transactional_id: str) -> TransactionState | None:
        """Return the state of a transactional ID, or None if the ID is unknown.

        Raises:
            Unavailable: If Kafka is temporarily unavailable.
        """
        return self._with_retry(lambda: self._coordinators.describe(transactional_id))

    def clear(self, prefix: str, operator: str, is_later: Callable[[str], bool]) -> int:
        """Abort the open transactions of a sink's earlier attempts and fence their producers.

        Returns:
            The number of IDs cleared.

        Raises:
            Unavailable: If Kafka is temporarily unavailable.
            OutputError: If an ACL is missing.
        """
        return self._clear_all(prefix, operator, _OPEN, lambda attempt: not is_later(attempt))

    def abort_ongoing(self, prefix: str, operator: str, is_earlier: Callable[[str], bool]) -> int:
        """Like `clear`, but only for IDs with uncommitted records, so it is cheap to repeat."""
        return self._clear_all(prefix, operator, (ONGOING,), is_earlier)

    def _clear_all(
        self, prefix: str, operator: str, states: Sequence[str], is_stale: Callable[[str], bool]
    ) -> int:
        # The whole name has to match: "orders" must not clear the ids of "orders-eu".
        id_pattern = re.compile(re.escape(f"{prefix}-{operator}-") + r"([0-9a-f]+)-\d+-\d+")
        listed = self._with_retry(lambda: list(self._coordinators.names(states)))
        count = 0
        for name in listed:
            match = id_pattern.fullmatch(name)
            if match and is_stale(match[1]):
                id_state = self.describe(name)
                if id_state is not None and id_state.timeout_ms >= _CLEARED_MS + GENERATIONS:
                    self._clear(name, _CLEARED_MS + id_state.generation)
                    count += 1
        return count

    def _clear(self, name: str, timeout_ms: int) -> None:
        response = self._send_with_retry(lambda: self._coordinators.take(name, timeout_ms))
        if response != DONE:
            raise _request_error(response, name)

    def close(self) -> None:
        """Close the connections."""
        self._coordinators.close()

    def _send_with_retry(self, request: Callable[[], int]) -> int:
        """Send a request, retrying on transient errors, and return Kafka's error code."""

        def ask() -> int:
            response = request()
            if response in _COORDINATOR_ERRORS:
                self._coordinators.close()
            if response == _BUSY or response in _COORDINATOR_ERRORS:
                raise Unavailable(f"Kafka returned error code {response}")
            return response

        return self._with_retry(ask)

    def _with_retry(self, call: Callable[[], T]) -> T:
        backoff = Backoff(RETRY_TIMEOUT_S, _PAUSE_S, _PAUSE_S_MAX)
        return retry(call, Unavailable, backoff, sleep=self._sleep, now=self._now)


def _request_error(response: int, name: str) -> OutputError:
    if response == _NOT_AUTHORIZED:
        return OutputError(
            f"not authorized to end Kafka transaction {name}",
            hint="grant the user the ACL WRITE on the TransactionalIds that begin with the "
            "sink's transactional id prefix",
        )
    return OutputError(f"cannot end transaction {name}: Kafka returned error code {response}")


def _lost_transaction_error(
    transaction: Transaction, response: int, state: TransactionState | None
) -> OutputError:
    state_description = (
        "the transactional id is unknown"
        if state is None
        else f"the transactional id is in state {state.state}"
    )
    return LostTransactionError(
        f"{transaction.records} records for {', '.join(transaction.topics)} are lost: Kafka "
        f"aborted transaction {transaction.id}",
        detail=f"Kafka returned error code {response}; {state_description}",
        hint="the job was down for longer than transaction.timeout.ms, or another job uses the "
        "same transactional id prefix; restore an earlier checkpoint to write the records "
        "again, or call ignore_lost_transactions() on the sink's builder to continue "
        "without them",
    )


class LostTransactionError(OutputError):
    """Kafka aborted a transaction that belongs to a completed checkpoint."""

    suppresses_restarts = True


class UnsupportedBrokerError(OutputError):
    """The brokers cannot describe or list transactions, which Kafka 3.0 added (KIP-664)."""

    suppresses_restarts = True
