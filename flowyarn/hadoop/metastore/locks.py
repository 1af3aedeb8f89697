"""Locks of tables in a Hive Metastore: only who has one changes where an Iceberg table is.

Iceberg for Java asks for the same locks, so Spark, Flink and Trino wait for us and we for them.
"""

from __future__ import annotations

import logging
import socket
import threading
import time
from typing import Final, Self

from flowyarn.errors import ClusterError
from flowyarn.hadoop.metastore.client import Metastore, MetastoreError, NoSuchObjectError, user
from flowyarn.hadoop.metastore.thrift import struct_of
from flowyarn.hadoop.metastore.types import (
    Lock,
    LockAnswer,
    LockComponent,
    LockId,
    LockRequest,
    Locks,
    TableName,
)

logger = logging.getLogger(__name__)

#: Numbers in the Metastore's interface: an exclusive lock, on a table, outside of transactions.
_EXCLUSIVE, _OF_TABLE, _NO_TRANSACTION = 3, 2, 6
_ACQUIRED, _WAITING = 1, 2
#: The agent's name in locks, by which those of our dead processes are recognised.
_AGENT: Final = "flowyarn"
_HEARTBEAT_S: Final = 3.0
#: A lock without a heartbeat for this long belongs to a dead process (ms). The Metastore itself
#: removes it after 300 s, if at all.
_DEAD_MS: Final = 15_000
#: How long to wait for locks of others (s); the caller can try again later.
_WAIT_MAX_S: Final = 60.0
_POLL_S: Final = 0.1


class TableLockedError(MetastoreError):
    """Others have the lock, or took it away."""


class TableLock:
    """The right to change a table: `with TableLock(metastore, database, name) as lock:`.

    Raises:
        TableLockedError: others keep theirs for a minute.
    """

    def __init__(self, metastore: Metastore, database: str, name: str) -> None:
        self._metastore = metastore
        self._database = database
        self._name = name
        self._lock_id = 0
        self._released = threading.Event()

    def __enter__(self) -> Self:
        component = LockComponent(
            _EXCLUSIVE, _OF_TABLE, self._database, self._name, _NO_TRANSACTION
        )
        request = LockRequest([component], user(), socket.gethostname(), _AGENT)
        wanted = struct_of(LockRequest), request
        answer: LockAnswer = self._metastore.ask(
            "lock", wanted, result=struct_of(LockAnswer), changes=True
        )
        self._lock_id = answer.lock_id
        try:
            self._wait(answer.state)
        except BaseException:
            self._unlock(self._lock_id)
            raise
        threading.Thread(target=self._stay_alive, name="metastore-lock", daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self._released.set()
        self._unlock(self._lock_id)

    def check(self) -> None:
        """See that the lock is still ours: right before what it is for.

        Raises:
            TableLockedError: it is not.
        """
        if self._state() != _ACQUIRED:
            raise TableLockedError(f"the lock of {self._database}.{self._name} was taken away")

    def _state(self) -> int:
        given = struct_of(LockId), LockId(self._lock_id)
        try:
            answer: LockAnswer = self._metastore.ask(
                "check_lock", given, result=struct_of(LockAnswer), absent=3
            )
        except NoSuchObjectError:
            return 0
        return answer.state

    def _wait(self, state: int) -> None:
        deadline = time.monotonic() + _WAIT_MAX_S
        while state != _ACQUIRED:
            others = self._others() if state == _WAITING else []
            if state != _WAITING or time.monotonic() > deadline:
                owners = [f"{one.user} on {one.host} ({one.agent})" for one in others]
                raise TableLockedError(
                    f"{self._database}.{self._name} is locked by {', '.join(owners) or 'others'}"
                )
            time.sleep(_POLL_S)
            state = self._state()

    def _others(self) -> list[Lock]:
        """Locks of the table that others have; those of dead processes are taken away."""
        given = struct_of(TableName), TableName(self._database, self._name)
        locks: Locks = self._metastore.ask("show_locks", given, result=struct_of(Locks))
        # The newest heartbeat shows the Metastore's time: the waiting process has just sent one.
        now_ms = max([one.heartbeat_ms or 0 for one in locks.locks], default=0)
        others = [one for one in locks.locks if one.lock_id != self._lock_id]
        for one in others:
            if one.agent == _AGENT and now_ms - (one.heartbeat_ms or 0) > _DEAD_MS:
                logger.warning("taking away the lock of a dead process host=%s", one.host)
                self._unlock(one.lock_id)
        return others

    def _unlock(self, lock_id: int) -> None:
        try:
            self._metastore.ask("unlock", (struct_of(LockId), LockId(lock_id)), absent=1)
        except NoSuchObjectError:
            pass
        except ClusterError as error:  # the lock expires by itself, as that of a dead process
            logger.warning("a lock was not given back error=%s", error)

    def _stay_alive(self) -> None:
        """Tell the Metastore now and then that the lock is needed, by a connection of its own."""
        metastore = Metastore(self._metastore.settings)
        given = struct_of(LockId), LockId(self._lock_id)
        try:
            while not self._released.wait(_HEARTBEAT_S):
                metastore.ask("heartbeat", given)
        except ClusterError as error:  # `check` finds out whether the missed heartbeat matters
            logger.warning("a lock may end error=%s", error)
        finally:
            metastore.close()
