"""Transactions of Kafka's that one process writes and another one ends.

A writer flushes a transaction, leaves it open and puts its identity into the checkpoint. When that
is complete the committer, in the job's coordinator process, sends Kafka the request that commits it
(`EndTxn`). A transaction is committed in the same way after a failure, and again if nobody knows
whether it was.

**Names.** `<prefix>-<operator>-<attempt>-<subtask>-<number>`: each attempt of a subtask has names
of its own. So a process that outlives its attempt cannot touch what a later one has written.

**Generations.** An id is used again after its transaction was committed; else brokers, which
remember ids for a week, would have to remember one for each checkpoint. Kafka then answers a
repeated commit as it answers one that came too late: "fenced". What tells them apart is the
timeout of the transaction, whose last two digits count the uses of the id. They outlive the
transaction, and also its abortion by `clear`, which keeps them.
"""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final, Protocol, TypeVar

from flowyarn.errors import OutputError

logger = logging.getLogger(__name__)

T = TypeVar("T")

GENERATIONS: Final = 100
#: The timeout of a transaction that only clears an id, ms; its generation is added to it. Timeouts
#: of writers are longer, so the two can be told apart.
_CLEARED_MS: Final = 100
#: The shortest timeout that can be asked for, ms: the client requires a second, and gets up to a
#: tenth less than this (see `timeout_of`).
TIMEOUT_MS_MIN: Final = 1_100

#: Kafka's names for the state of a transactional id.
ONGOING: Final = "Ongoing"
_COMMITTED: Final = ("PrepareCommit", "CompleteCommit")
#: States in which a process that is still alive could go on writing with the id.
_OPEN: Final = (ONGOING, "Empty", "PrepareEpochFence")

#: Kafka's error codes for requests that end a transaction or take an id.
DONE: Final = 0
#: Error code: the previous transaction of the id is still being ended.
_BUSY: Final = 51
#: Error codes: the broker is starting, or another one is in charge now.
_ELSEWHERE: Final = (14, 15, 16)
#: Error codes that mean that no such transaction is open: INVALID_PRODUCER_EPOCH,
#: INVALID_TXN_STATE, INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED, TRANSACTION_ABORTABLE.
_NOT_OPEN: Final = (47, 48, 49, 90, 120)
_NOT_AUTHORIZED: Final = 53

#: The first pause between two requests, s; it doubles each time.
_PAUSE_S: Final = 0.02
_PAUSE_S_MAX: Final = 0.5
#: How long one call goes on trying, s, before its caller has to decide.
RETRY_TIMEOUT_S: Final = 5.0


class Unavailable(Exception):
    """No broker answered, or none that could."""


@dataclass(frozen=True)
class TransactionState:
    """What Kafka knows of a transactional id."""

    state: str
    producer_id: int
    epoch: int
    timeout_ms: int

    @property
    def generation(self) -> int:
        """How often the id was used before, modulo `GENERATIONS`."""
        return self.timeout_ms % GENERATIONS

    @property
    def committed(self) -> bool:
        """Its last transaction is, or is about to be."""
        return self.state in _COMMITTED


@dataclass(frozen=True)
class Transaction:
    """A flushed transaction, as checkpoints keep it.

    Attributes:
        id: the transactional id.
        producer_id, epoch: who wrote it, in Kafka's numbers.
        generation: which use of the id it is.
        topics: where its records are, and `records` how many: for messages.
    """

    id: str
    producer_id: int
    epoch: int
    generation: int
    topics: tuple[str, ...] = ()
    records: int = 0


class Coordinators(Protocol):
    """The brokers that keep transactions. Methods raise `Unavailable`."""

    def end(self, transaction: Transaction) -> int:
        """Ask to commit; Kafka's answer."""
        ...

    def take(self, transactional_id: str, timeout_ms: int) -> int:
        """Abort what is open under an id and lock out who writes there; Kafka's answer."""
        ...

    def describe(self, transactional_id: str) -> TransactionState | None:
        """What is known of an id; None for nothing."""
        ...

    def names(self) -> Iterable[tuple[str, str]]:
        """All ids with their states."""
        ...

    def close(self) -> None:
        """Give up the connections; the next call makes new ones."""
        ...


def timeout_of(generation: int, timeout_ms: int) -> int:
    """The timeout for that use of an id: what was asked for, or up to a tenth of a second less."""
    return timeout_ms // GENERATIONS * GENERATIONS - GENERATIONS + generation


def name_of(prefix: str, operator: str, attempt: str, subtask: int, number: int) -> str:
    """A transactional id."""
    return f"{prefix}-{operator}-{attempt}-{subtask}-{number}"


def operator_of(sink_id: str) -> str:
    """What tells a job's sinks apart, and is the same when the job is started again."""
    return sink_id.rpartition("-")[2]


class TransactionClient:
    """Commits and clears transactions, and waits for brokers that are away for a moment."""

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
        """Commit it; if that was done before, all is well.

        Raises:
            Unavailable: Kafka cannot do it now.
            OutputError: it was aborted, so its records are lost; or an ACL is missing.
        """
        answer = self._ask(lambda: self._coordinators.end(transaction))
        if answer == DONE:
            return
        if answer not in _NOT_OPEN:
            raise _refused(answer, transaction.id)
        state = self.describe(transaction.id)
        if state is None or (state.generation == transaction.generation and not state.committed):
            raise _lost(transaction, answer, state)
        logger.info("a transaction was committed before id=%s", transaction.id)

    def describe(self, transactional_id: str) -> TransactionState | None:
        """What Kafka knows of an id; None for nothing.

        Raises:
            Unavailable: Kafka does not say now.
        """
        return self._with_retry(lambda: self._coordinators.describe(transactional_id))

    def clear(self, prefix: str, operator: str, is_later: Callable[[str], bool]) -> int:
        """Abort what earlier attempts of a sink have left open, and lock out who still writes.

        Returns:
            How many ids that were.

        Raises:
            Unavailable: Kafka cannot do it now.
            OutputError: an ACL is missing.
        """
        # The whole name has to match: "orders" must not clear the ids of "orders-eu".
        ours = re.compile(re.escape(f"{prefix}-{operator}-") + r"([0-9a-f]+)-\d+-\d+")
        listed = self._with_retry(lambda: list(self._coordinators.names()))
        count = 0
        for name, state in listed:
            match = ours.fullmatch(name)
            if state in _OPEN and match and not is_later(match[1]):
                known = self.describe(name)
                if known is not None and known.timeout_ms >= _CLEARED_MS + GENERATIONS:
                    self._clear(name, _CLEARED_MS + known.generation)
                    count += 1
        return count

    def _clear(self, name: str, timeout_ms: int) -> None:
        answer = self._ask(lambda: self._coordinators.take(name, timeout_ms))
        if answer != DONE:
            raise _refused(answer, name)

    def close(self) -> None:
        """Release the connections."""
        self._coordinators.close()

    def _ask(self, request: Callable[[], int]) -> int:
        """Kafka's answer, when it is one to be content with."""

        def ask() -> int:
            answer = request()
            if answer in _ELSEWHERE:
                self._coordinators.close()
            if answer == _BUSY or answer in _ELSEWHERE:
                raise Unavailable(f"Kafka answers with error {answer}")
            return answer

        return self._with_retry(ask)

    def _with_retry(self, call: Callable[[], T]) -> T:
        end, pause_s = self._now() + RETRY_TIMEOUT_S, _PAUSE_S
        while True:
            try:
                return call()
            except Unavailable:
                if self._now() >= end:
                    raise
            self._sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_S_MAX)


def _refused(answer: int, name: str) -> OutputError:
    if answer == _NOT_AUTHORIZED:
        return OutputError(
            f"Kafka does not let this user end the transaction {name}",
            hint="the user needs the ACL WRITE on the TransactionalIds that begin with the sink's "
            "transactional id prefix",
        )
    return OutputError(f"Kafka refused to end the transaction {name} with error {answer}")


def _lost(transaction: Transaction, answer: int, state: TransactionState | None) -> OutputError:
    known = "nothing is known of its id" if state is None else f"its id is {state.state}"
    return LostTransactionError(
        f"{transaction.records} records for {', '.join(transaction.topics)} are lost: Kafka has "
        f"aborted their transaction {transaction.id}",
        detail=f"Kafka answered with error {answer}; {known}",
        hint="the job was away for longer than transaction.timeout.ms, or another job uses the "
        "same transactional id prefix; start from an earlier checkpoint to write them again, or "
        "call ignore_lost_transactions() on the sink's builder to go on without them",
    )


class LostTransactionError(OutputError):
    """Kafka has aborted a transaction that is part of a complete checkpoint."""

    suppresses_restarts = True
