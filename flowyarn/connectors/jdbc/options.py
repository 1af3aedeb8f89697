"""Connection, execution and exactly-once options for JDBC, named as in PyFlink."""

from __future__ import annotations

from flowyarn.errors import ConfigurationError

#: The default time to wait for an unreachable database, in seconds.
CONNECTION_TIMEOUT_S = 60


def _at_least(minimum: int, value: int, description: str) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or value < minimum:
        raise ConfigurationError(
            f"{description} must be an integer of at least {minimum}, got {value!r}"
        )
    return value


class JdbcConnectionOptions:
    """The URL and credentials for connecting to a database.

    Create an instance with `JdbcConnectionOptionsBuilder()`.

    Args:
        url: A JDBC URL such as `jdbc:mysql://host:3306/name`, or a SQLAlchemy URL.
        driver_name: The class name of the Java driver. It is ignored, because the URL determines
            the driver.
        user_name: The user name, or None if the URL contains it or no login is required.
        password: The password, or None if the URL contains it or none is required.
        connection_check_timeout_seconds: The time in seconds to wait for an unreachable database
            before the job fails.
    """

    def __init__(
        self,
        url: str,
        driver_name: str | None = None,
        user_name: str | None = None,
        password: str | None = None,
        connection_check_timeout_seconds: int = CONNECTION_TIMEOUT_S,
    ) -> None:
        self._url = url
        self._driver_name = driver_name
        self._user_name = user_name
        self._password = password
        self._timeout_s = connection_check_timeout_seconds

    def get_db_url(self) -> str:
        """Return the database URL as it was configured."""
        return self._url

    def get_driver_name(self) -> str | None:
        """Return the Java driver's class name, or None if it is not set.

        The name has no effect, because the URL determines the driver.
        """
        return self._driver_name

    def get_user_name(self) -> str | None:
        """Return the user name, or None if the URL contains it or no login is required."""
        return self._user_name

    def get_password(self) -> str | None:
        """Return the password, or None if it is not set."""
        return self._password

    def get_connection_check_timeout_seconds(self) -> int:
        """Return the time to wait for an unreachable database, in seconds."""
        return self._timeout_s

    class JdbcConnectionOptionsBuilder:
        """A builder for `JdbcConnectionOptions`. The URL is required."""

        def __init__(self) -> None:
            self._url: str | None = None
            self._driver_name: str | None = None
            self._user_name: str | None = None
            self._password: str | None = None
            self._timeout_s = CONNECTION_TIMEOUT_S

        def with_url(self, url: str) -> JdbcConnectionOptions.JdbcConnectionOptionsBuilder:
            """Set a JDBC URL such as `jdbc:mysql://host:3306/name`, or a SQLAlchemy URL."""
            self._url = url
            return self

        def with_driver_name(
            self, driver_name: str
        ) -> JdbcConnectionOptions.JdbcConnectionOptionsBuilder:
            """Set the Java driver's class name. It is ignored; the URL determines the driver."""
            self._driver_name = driver_name
            return self

        def with_user_name(
            self, user_name: str
        ) -> JdbcConnectionOptions.JdbcConnectionOptionsBuilder:
            """Set the user name for authentication."""
            self._user_name = user_name
            return self

        def with_password(
            self, password: str
        ) -> JdbcConnectionOptions.JdbcConnectionOptionsBuilder:
            """Set the password for authentication."""
            self._password = password
            return self

        def with_connection_check_timeout_seconds(
            self, connection_check_timeout_seconds: int
        ) -> JdbcConnectionOptions.JdbcConnectionOptionsBuilder:
            """Set the seconds to wait for an unreachable database before the job fails."""
            self._timeout_s = _at_least(
                1, connection_check_timeout_seconds, "the connection check timeout"
            )
            return self

        def build(self) -> JdbcConnectionOptions:
            """Create the connection options.

            Raises:
                ConfigurationError: If the URL is missing.
            """
            if not self._url:
                raise ConfigurationError(
                    "the URL of the database is missing",
                    hint="call with_url('jdbc:mysql://host:3306/name')",
                )
            return JdbcConnectionOptions(
                self._url, self._driver_name, self._user_name, self._password, self._timeout_s
            )


class JdbcExecutionOptions:
    """The batching and retry options of a JDBC sink.

    Create an instance with `builder()`.

    Args:
        batch_interval_ms: The interval in milliseconds at which incomplete batches are flushed. 0
            disables periodic flushing.
        batch_size: The number of records per batch.
        max_retries: The maximum number of retries for a batch after transient errors. An
            exactly-once sink never retries a batch.
    """

    def __init__(
        self, batch_interval_ms: int = 0, batch_size: int = 5000, max_retries: int = 3
    ) -> None:
        self._batch_interval_ms = batch_interval_ms
        self._batch_size = batch_size
        self._max_retries = max_retries

    def get_batch_interval_ms(self) -> int:
        """Return the flush interval in milliseconds, or 0 if periodic flushing is disabled."""
        return self._batch_interval_ms

    def get_batch_size(self) -> int:
        """Return the number of records per batch."""
        return self._batch_size

    def get_max_retries(self) -> int:
        """Return the maximum number of retries for a batch after transient errors."""
        return self._max_retries

    @staticmethod
    def defaults() -> JdbcExecutionOptions:
        """Return the defaults: 5,000 records per batch, no flush interval and 3 retries."""
        return JdbcExecutionOptions()

    @staticmethod
    def builder() -> JdbcExecutionOptions.Builder:
        """Return a builder initialized with the default options."""
        return JdbcExecutionOptions.Builder()

    class Builder:
        """A builder for `JdbcExecutionOptions`."""

        def __init__(self) -> None:
            self._interval_ms = 0
            self._size = 5000
            self._max_retries = 3

        def with_batch_size(self, size: int) -> JdbcExecutionOptions.Builder:
            """Set the number of records per batch."""
            self._size = _at_least(1, size, "the batch size")
            return self

        def with_batch_interval_ms(self, interval_ms: int) -> JdbcExecutionOptions.Builder:
            """Set the interval in milliseconds at which incomplete batches are flushed.

            0 disables periodic flushing. Batches are still sent when they are full, at checkpoints
            and at the end of the input.
            """
            self._interval_ms = _at_least(0, interval_ms, "the batch interval")
            return self

        def with_max_retries(self, max_retries: int) -> JdbcExecutionOptions.Builder:
            """Set the maximum number of retries for a batch after transient errors.

            An exactly-once sink never retries a batch.
            """
            self._max_retries = _at_least(0, max_retries, "the number of retries")
            return self

        def build(self) -> JdbcExecutionOptions:
            """Create the execution options."""
            return JdbcExecutionOptions(self._interval_ms, self._size, self._max_retries)


class JdbcExactlyOnceOptions:
    """The commit and rollback options of an exactly-once JDBC sink.

    This class corresponds to the Java class of the same name. Create an instance with `builder()`.

    Args:
        max_commit_attempts: The number of attempts to commit a prepared transaction before the job
            fails.
        recovered_and_rollback: Whether to roll back prepared transactions that belong to no
            checkpoint after a failure.
    """

    def __init__(self, max_commit_attempts: int = 3, recovered_and_rollback: bool = True) -> None:
        self._max_commit_attempts = max_commit_attempts
        self._recovered_and_rollback = recovered_and_rollback

    def get_max_commit_attempts(self) -> int:
        """Return the number of commit attempts before the job fails."""
        return self._max_commit_attempts

    def is_recovered_and_rollback(self) -> bool:
        """Return whether orphaned prepared transactions are rolled back after a failure.

        A transaction is orphaned if it belongs to no checkpoint.
        """
        return self._recovered_and_rollback

    @staticmethod
    def defaults() -> JdbcExactlyOnceOptions:
        """Return the defaults: 3 commit attempts, and rollback of orphaned transactions."""
        return JdbcExactlyOnceOptions()

    @staticmethod
    def builder() -> JdbcExactlyOnceOptions.JDBCExactlyOnceOptionsBuilder:
        """Return a builder initialized with the default options."""
        return JdbcExactlyOnceOptions.JDBCExactlyOnceOptionsBuilder()

    class JDBCExactlyOnceOptionsBuilder:
        """A builder for `JdbcExactlyOnceOptions`."""

        def __init__(self) -> None:
            self._attempts = 3
            self._rollback = True

        def with_max_commit_attempts(
            self, max_commit_attempts: int
        ) -> JdbcExactlyOnceOptions.JDBCExactlyOnceOptionsBuilder:
            """Set the number of commit attempts before the job fails.

            Each attempt waits up to the connection timeout. The commit is retried after the job
            recovers.
            """
            self._attempts = _at_least(1, max_commit_attempts, "the number of commit attempts")
            return self

        def with_recovered_and_rollback(
            self, recovered_and_rollback: bool
        ) -> JdbcExactlyOnceOptions.JDBCExactlyOnceOptionsBuilder:
            """Set whether to roll back orphaned prepared transactions after a failure.

            A transaction is orphaned if it belongs to no checkpoint. If this option is false,
            orphaned transactions hold their locks until they are rolled back manually.
            """
            self._rollback = recovered_and_rollback
            return self

        def with_transaction_per_connection(
            self, transaction_per_connection: bool
        ) -> JdbcExactlyOnceOptions.JDBCExactlyOnceOptionsBuilder:
            """Use a separate connection for each transaction. Only true is supported.

            Raises:
                ConfigurationError: If `transaction_per_connection` is false.
            """
            if not transaction_per_connection:
                raise ConfigurationError("transactions cannot share a connection")
            return self

        def build(self) -> JdbcExactlyOnceOptions:
            """Create the exactly-once options."""
            return JdbcExactlyOnceOptions(self._attempts, self._rollback)
