"""PostgreSQL replication slots, and tracking of which job created each slot.

PostgreSQL stores no owner for a slot. Before a job creates a slot, it therefore records itself as
the owner in a comment on the publication `flowyarn_<slot name>`. If the job cannot create that
publication, it encodes the owner in the name of an extra physical slot, which retains no WAL. An
advisory lock serializes the jobs that create or drop the same slot.
"""

from __future__ import annotations

import hashlib
import logging
import re
import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from flowyarn.connectors.cdc.postgres.order import quoted
from flowyarn.connectors.cdc.postgres.server import Server
from flowyarn.errors import ConfigurationError, FlowyarnError, InputError

if TYPE_CHECKING:
    from psycopg import Connection

logger = logging.getLogger(__name__)

#: A special owner for `Slot.release` that drops the replication slot regardless of which job
#: created it. Used for the option `debezium.slot.drop.on.stop`.
ON_REQUEST: Final = "on request"
#: Prefix of the SQL comment on a publication that flowyarn created. The rest of the comment is the
#: ID of the source that owns the replication slot.
_COMMENT_PREFIX: Final = "Created by flowyarn for "
#: The timeout in seconds for each of the two waits before a slot is dropped: connecting to the
#: server, and waiting until the slot is unused.
_RELEASE_MAX_S: Final = 10
_PAUSE_S: Final = 0.1
_NAME_LENGTH_MAX: Final = 63


class Slot(NamedTuple):
    """A replication slot and the publication that it is read with.

    Attributes:
        replaces_existing: Whether a fresh start may drop an inactive slot of another job.
    """

    name: str
    publication: str
    replaces_existing: bool = False

    @classmethod
    def of(cls, name: str, publication: str | None = None, replaces_existing: bool = False) -> Slot:
        """Return a slot. By default, it uses the publication `flowyarn_<name>`.

        Raises:
            ConfigurationError: If the name is not valid in PostgreSQL.
        """
        if not re.fullmatch("[a-z0-9_]{1,63}", name):
            raise ConfigurationError(
                f"slot name must be 1 to 63 lowercase letters, digits or underscores, got {name!r}"
            )
        return cls(name, publication or _own_publication(name), replaces_existing)

    @property
    def own_publication(self) -> str:
        """The name of the publication that records the slot's owner."""
        return _own_publication(self.name)

    def try_lock(self, connection: Connection[Any]) -> bool:
        """Try to acquire the slot's advisory lock, and return whether that succeeded.

        The lock prevents other jobs from creating or dropping the slot until the connection closes.
        """
        sql = "SELECT pg_try_advisory_lock(hashtext(%s))"
        return connection.execute(sql, (f"flowyarn slot {self.name}",)).fetchone() == (True,)

    def is_owned_by(self, connection: Connection[Any], owner: str) -> bool:
        """Return whether `owner` is recorded on the server as the creator of this slot."""
        markers = self._markers(connection)
        return self._marker(owner) in markers or self._commented_owner(connection) == owner

    def record_owner(self, connection: Connection[Any], owner: str) -> None:
        """Record `owner` on the server as the creator of this slot, replacing any earlier owner.

        The slot must not exist, and the caller must hold the lock from `try_lock`.
        """
        from psycopg import errors, sql

        name = sql.Identifier(self.own_publication)
        self._drop_markers(connection)
        try:
            with connection.transaction():
                # The slot does not exist yet, so a publication that flowyarn created for it is left
                # over from an earlier run. Drop that publication, because it may list other tables.
                self._drop_own_publication(connection)
                connection.execute(sql.SQL("CREATE PUBLICATION {}").format(name))
                comment = sql.SQL("COMMENT ON PUBLICATION {} IS {}")
                connection.execute(comment.format(name, _COMMENT_PREFIX + owner))
        except (errors.InsufficientPrivilege, errors.DuplicateObject):
            # The publication cannot be created, so record the owner in the name of a physical slot
            # instead. If the user lacks the REPLICATION privilege, that error is reported later,
            # when the logical slot is created.
            with suppress(errors.InsufficientPrivilege):
                create = "SELECT pg_create_physical_replication_slot(%s)"
                connection.execute(create, (self._marker(owner),))

    def _commented_owner(self, connection: Connection[Any]) -> str | None:
        """Return the slot's owner, as recorded in the SQL comment on `own_publication`.

        Return None if flowyarn has not created that publication.
        """
        row = connection.execute(
            "SELECT obj_description(oid, 'pg_publication') FROM pg_publication WHERE pubname = %s",
            (self.own_publication,),
        ).fetchone()
        comment = str(row[0]) if row else ""
        is_own = comment.startswith(_COMMENT_PREFIX)
        return comment.removeprefix(_COMMENT_PREFIX) if is_own else None

    def _drop_own_publication(self, connection: Connection[Any]) -> None:
        if self._commented_owner(connection) is not None:
            connection.execute(f"DROP PUBLICATION {quoted(self.own_publication)}".encode())

    def _marker(self, owner: str) -> str:
        return f"flowyarn_owner_{_digest(self.name)}_{_digest(owner)}"

    def _markers(self, connection: Connection[Any]) -> list[str]:
        prefix = self._marker("").rpartition("_")[0]
        rows = connection.execute("SELECT slot_name FROM pg_replication_slots WHERE plugin IS NULL")
        return [name for (name,) in rows if name.startswith(prefix)]

    def _drop_markers(self, connection: Connection[Any]) -> None:
        for name in self._markers(connection):
            connection.execute("SELECT pg_drop_replication_slot(%s)", (name,))

    def release(self, server: Server, owner: str) -> None:
        """Drop the slot and the publication created for it, if they belong to `owner`.

        If `owner` is the special value `ON_REQUEST`, they are dropped regardless of who created the
        slot. Failures are logged instead of raised.
        """
        try:
            with replace(
                server, timeout_s=_RELEASE_MAX_S, retry_timeout_s=0
            ).session() as connection:
                self._release(connection, server.application_name, owner)
        except FlowyarnError as error:
            logger.warning(
                "Cannot drop the replication slot, which retains WAL until it is dropped with "
                "SELECT pg_drop_replication_slot('%s'): %s",
                self.name,
                error,
            )

    def _release(self, connection: Connection[Any], application_name: str, owner: str) -> None:
        def may_drop() -> bool:
            return owner == ON_REQUEST or self.is_owned_by(connection, owner)

        deadline_s = time.monotonic() + _RELEASE_MAX_S
        while True:
            # An active slot cannot be dropped, so terminate this source's own connections to it.
            # The server may not have noticed that this job's reader is gone, or a canceled job may
            # still be creating the slot. The application name is unique to this job's source, so
            # other jobs are not affected.
            connection.execute(
                "SELECT pg_terminate_backend(pid) FROM pg_replication_slots "
                "JOIN pg_stat_activity ON pid = active_pid "
                "WHERE slot_name = %s AND application_name = %s",
                (self.name, application_name),
            )
            if not may_drop():
                return
            is_active = connection.execute(
                "SELECT 1 FROM pg_replication_slots WHERE slot_name = %s AND active", (self.name,)
            ).fetchone()
            if not is_active and self.try_lock(connection):
                break
            if time.monotonic() > deadline_s:
                raise InputError("another connection is using the slot")
            time.sleep(_PAUSE_S)
        if not may_drop():
            return  # another job became the slot's owner before the lock was acquired
        connection.execute(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots "
            "WHERE slot_name = %s AND database = current_database()",
            (self.name,),
        )
        self._drop_markers(connection)
        self._drop_own_publication(connection)
        logger.info("Dropped the replication slot slot=%s", self.name)


def _own_publication(name: str) -> str:
    publication = f"flowyarn_{name}"
    if len(publication) <= _NAME_LENGTH_MAX:
        return publication
    # Append a hash so that slots whose names differ only at the end get different publications.
    return f"{publication[: _NAME_LENGTH_MAX - 17]}_{_digest(name)}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
