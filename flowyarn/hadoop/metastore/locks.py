"""Hive Metastore locks, which guard Iceberg commits and the requests in `creation.py`.

Iceberg's Java library acquires the same locks for its commits, so commits by flowyarn, Spark, Flink
and Trino are mutually exclusive.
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
    LockComponent,
    LockId,
    LockRequest,
    LockResponse,
    Locks,
    TableName,
)

logger = logging.getLogger(__name__)

#: Thrift enum values for an exclusive, table-level lock outside a transaction.
_EXCLUSIVE, _TABLE_LEVEL, _NO_TRANSACTION = 3, 2, 6
_ACQUIRED, _WAITING = 1, 2
#: The agent name that flowyarn sends with its lock requests. flowyarn uses it to recognize locks
#: that its own dead processes left behind.
_AGENT: Final = "flowyarn"
_HEARTBEAT_S: Final = 3.0
#: The time without a heartbeat after which a lock's owner is considered dead. The Metastore itself
#: removes such a lock only after 300 s, if at all.
_DEAD_MS: Final = 15_000
#: The timeout for acquiring a lock. The caller can retry later.
_WAIT_MAX_S: Final = 60.0
_POLL_S: Final = 0.1


class TableLockedError(MetastoreError):
    """Another client holds the table lock or has revoked it."""


class TableLock:
    """An exclusive table lock, used as `with TableLock(metastore, database, name) as lock:`.

    Raises:
        TableLockedError: If the lock cannot be acquired within a minute.
    """

    def __init__(self, metastore: Metastore, database: str, name: str) -> None:
        self._metastore = metastore
        # The Metastore stores a lock's names in lower case, and `show_locks` compares them exactly.
        self._database = database.lower()
        self._name = name.lower()
        self._lock_id = 0
        self._released = threading.Event()

    def __enter__(self) -> Self:
        component = LockComponent(
            _EXCLUSIVE, _TABLE_LEVEL, self._database, self._name, _NO_TRANSACTION
        )
        request = LockRequest([component], user(), socket.gethostname(), _AGENT)
        argument = struct_of(LockRequest), request
        response: LockResponse = self._metastore.invoke(
            "lock", argument, result=struct_of(LockResponse), changes=True
        )
        self._lock_id = response.lock_id
        try:
            self._wait(response.state)
        except BaseException:
            self._unlock(self._lock_id)
            raise
        threading.Thread(target=self._send_heartbeats, name="metastore-lock", daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self._released.set()
        self._unlock(self._lock_id)

    def check(self) -> None:
        """Verify that the lock is still held. Call this right before the guarded operation.

        Raises:
            TableLockedError: If the lock was lost.
        """
        if self._state() != _ACQUIRED:
            raise TableLockedError(f"the lock on {self._database}.{self._name} was lost")

    def _state(self) -> int:
        argument = struct_of(LockId), LockId(self._lock_id)
        try:
            response: LockResponse = self._metastore.invoke(
                "check_lock", argument, result=struct_of(LockResponse), absent=3
            )
        except NoSuchObjectError:
            return 0
        return response.state

    def _wait(self, state: int) -> None:
        deadline = time.monotonic() + _WAIT_MAX_S
        while state != _ACQUIRED:
            others = self._other_locks() if state == _WAITING else []
            if state != _WAITING or time.monotonic() > deadline:
                owners = [f"{lock.user} on {lock.host} ({lock.agent})" for lock in others]
                raise TableLockedError(
                    f"{self._database}.{self._name} is locked by {', '.join(owners) or 'others'}"
                )
            time.sleep(_POLL_S)
            state = self._state()

    def _other_locks(self) -> list[Lock]:
        """Return the other locks on the table, and release the locks of dead processes."""
        argument = struct_of(TableName), TableName(self._database, self._name)
        locks: Locks = self._metastore.invoke("show_locks", argument, result=struct_of(Locks))
        # Estimate the Metastore's current time from the newest heartbeat of any lock. That
        # heartbeat is recent, because this process has just sent one for its own lock.
        now_ms = max([lock.heartbeat_ms or 0 for lock in locks.locks], default=0)
        others = [lock for lock in locks.locks if lock.lock_id != self._lock_id]
        for lock in others:
            if lock.agent == _AGENT and now_ms - (lock.heartbeat_ms or 0) > _DEAD_MS:
                logger.warning("Releasing the Metastore lock of a dead process host=%s", lock.host)
                self._unlock(lock.lock_id)
        return others

    def _unlock(self, lock_id: int) -> None:
        try:
            self._metastore.invoke("unlock", (struct_of(LockId), LockId(lock_id)), absent=1)
        except NoSuchObjectError:
            pass
        except ClusterError as error:  # without heartbeats, the lock expires anyway
            logger.warning("Cannot release the Metastore lock error=%s", error)

    def _send_heartbeats(self) -> None:
        """Send periodic heartbeats for the lock over a separate connection."""
        metastore = Metastore(self._metastore.settings)
        argument = struct_of(LockId), LockId(self._lock_id)
        try:
            while not self._released.wait(_HEARTBEAT_S):
                metastore.invoke("heartbeat", argument)
        except ClusterError as error:  # `check` detects whether the lock was actually lost
            logger.warning("Metastore heartbeat failed; the lock may expire error=%s", error)
        finally:
            metastore.close()
