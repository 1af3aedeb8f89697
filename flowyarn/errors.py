"""The exception hierarchy of flowyarn.

    FlowyarnError                     message, detail, hint, exit code
    +-- ConfigurationError            invalid option or configuration key            exit 1
    +-- UsageError                    invalid command line                           exit 2
    +-- ProgramError                  the user program is invalid                    exit 1
    |   +-- SerializationError        a user function or object cannot be serialized
    |   +-- TypeMismatchError         a record does not match its declared type
    |   +-- ArgumentTypeError         an API argument has the wrong type
    |   +-- ReadOnlyError             a read-only command would modify an external system
    |   +-- SqlError                  invalid SQL statement; reports line and column
    +-- JobError                      a job did not finish successfully              exit 1
    |   +-- JobFailedError            includes the traceback of the user code
    |   +-- JobCancelledError
    |   |   +-- JobSuspendedError     the job's host, such as its cluster, shut down
    |   +-- JobNotFoundError
    +-- ClusterError                  a cluster is unreachable or rejects a request  exit 1
    |   +-- ClusterUnreachableError
    |   +-- DataConnectionError       a connection between two slots failed
    |   +-- ShuffleReadError          a task cannot read the output of an earlier stage
    |   +-- ShuffleDataLostError      the output of an earlier stage is missing
    |   +-- NoResourceError           slots, memory or containers are unavailable
    |   +-- AuthenticationError       authentication failed or access was denied
    +-- InputError                    a source cannot read its input                 exit 1
    |   +-- MissingInputError         a table, file or directory does not exist
    |   +-- InputLostError            unread input is permanently lost
    |       +-- SkippableInputLostError  the job can skip the lost input
    +-- OutputError                   a sink cannot write its output                 exit 1
    |   +-- OutputTargetError         the target is permanently unwritable
    +-- ServiceError                  an external service request failed             exit 1
    +-- StateError                    state is misused or unreadable                 exit 1

    TaskCancelled (BaseException)     raised inside user code when its task is cancelled

This tree lists only the classes of this module. Other modules define further subclasses.
"""

from __future__ import annotations


class FlowyarnError(Exception):
    """Base class for errors that are reported to the user.

    Args:
        message: A one-line summary that names the failure and its location, without a final period.
        detail: Additional information, on one or more lines.
        hint: A suggested fix.
    """

    exit_code = 1
    #: Whether the job would fail the same way again. If true, the job is not restarted, regardless
    #: of its restart strategy.
    suppresses_restarts = False
    #: Whether the error is probably, but not certainly, permanent. If true, the job is restarted at
    #: first, but restarts stop once it has failed with this error repeatedly.
    persists = False

    def __init__(self, message: str, *, detail: str | None = None, hint: str | None = None):
        super().__init__(message)
        self.message = message
        self.detail = detail
        self.hint = hint

    def __str__(self) -> str:
        """Return the message, detail and hint on separate lines."""
        lines = [self.message]
        if self.detail:
            lines.append(self.detail)
        if self.hint:
            lines.append(f"Hint: {self.hint}")
        return "\n".join(lines)

    def __reduce__(self) -> tuple[object, ...]:
        return _rebuild, (type(self), self.message, self.detail, self.hint, self.__dict__)


def _rebuild(
    kind: type[FlowyarnError],
    message: str,
    detail: str | None,
    hint: str | None,
    attributes: dict[str, object],
) -> FlowyarnError:
    error = kind.__new__(kind)
    FlowyarnError.__init__(error, message, detail=detail, hint=hint)
    error.__dict__.update(attributes)
    return error


class ConfigurationError(FlowyarnError):
    """An option or configuration key is missing or has an invalid value."""

    suppresses_restarts = True


class UsageError(FlowyarnError):
    """The command line is invalid."""

    exit_code = 2


class ProgramError(FlowyarnError):
    """The user program is invalid.

    This error is raised while the job is built, and also for mistakes that are detected only while
    the job runs.
    """


class ReadOnlyError(ProgramError):
    """A program attempted to modify an external system while in read-only mode.

    Commands that only inspect a program, such as `flow info`, run it in this mode.
    """

    suppresses_restarts = True


class SerializationError(ProgramError):
    """A user object cannot be serialized for shipping to the tasks."""


class TypeMismatchError(ProgramError, TypeError):
    """A record does not match its declared type. Also a `TypeError`, as in PyFlink."""


class ArgumentTypeError(ProgramError, TypeError):
    """An API argument has the wrong type. Also a `TypeError`, as in PyFlink."""


def check_argument(value: object, *kinds: type, hint: str | None = None) -> None:
    """Check that an API argument is an instance of one of the classes in `kinds`.

    Raises:
        ArgumentTypeError: If the check fails. The message names only the first class.
    """
    if not isinstance(value, kinds):
        name = kinds[0].__name__
        article = "an" if name[0] in "AEIOUaeiou" else "a"
        raise ArgumentTypeError(f"not {article} {name}: {value!r}", hint=hint)


class SqlError(ProgramError):
    """A SQL statement is invalid or cannot be executed."""


class JobError(FlowyarnError):
    """A job did not finish successfully."""


class JobFailedError(JobError):
    """A job failed.

    `task` is the name of the failed task, or None if no task was reported. `cause_traceback` is the
    traceback of the user code in that task, or None if no user code was involved, for example when
    a process was lost.
    """

    def __init__(
        self,
        message: str,
        *,
        detail: str | None = None,
        hint: str | None = None,
        cause_traceback: str | None = None,
        task: str | None = None,
    ):
        super().__init__(message, detail=detail, hint=hint)
        self.cause_traceback = cause_traceback
        self.task = task

    @classmethod
    def from_failure(
        cls,
        job_id: str,
        *,
        task: str,
        error_class: str,
        message: str,
        detail: str,
        hint: str,
        traceback: str,
        host: str = "",
    ) -> JobFailedError:
        """Create the error from a cluster's failure report.

        An empty string for an argument means that its value is unknown.
        """
        cause = ": ".join(part for part in (error_class, message) if part)
        location = (f" in {task}" if task else "") + (f" on {host}" if host else "")
        return cls(
            f"job {job_id} failed{location}: {cause}",
            detail=f"{detail}\n{traceback}".strip() or None,
            hint=hint or None,
            cause_traceback=traceback or None,
            task=task or None,
        )


class JobCancelledError(JobError):
    """A job was cancelled while a client was waiting for its result."""


class JobSuspendedError(JobCancelledError):
    """A job was suspended because the cluster or process that ran it shut down.

    The user did not cancel the job.
    """

    @classmethod
    def because(cls, job_id: str, cause: str, hint: str) -> JobSuspendedError:
        """Create the error from the suspension reason that the cluster reported.

        An empty `cause` or `hint` means that it is unknown.
        """
        reason = f": {cause}" if cause else ""
        return cls(f"job {job_id} was suspended{reason}", hint=hint or None)


class JobNotFoundError(JobError):
    """The cluster has no job with the specified ID."""


class ClusterError(FlowyarnError):
    """A cluster is unreachable or rejected a request."""


class ClusterUnreachableError(ClusterError):
    """The cluster, or a service such as ZooKeeper or the Hive Metastore, is unreachable."""


class DataConnectionError(ClusterError):
    """A connection between two slots could not be opened, or was lost."""

    #: The resource ID of the TaskManager at the other end.
    peer = ""


class ShuffleReadError(ClusterError):
    """A shuffle file exists but cannot be read. Another attempt of the task may succeed."""


class ShuffleDataLostError(ClusterError):
    """A shuffle file is missing or incomplete, so the whole job would have to run again."""


class NoResourceError(ClusterError):
    """The slots, memory or containers that a job needs are unavailable."""


class AuthenticationError(ClusterError):
    """Authentication failed or access was denied, for example with Kerberos or a REST API."""


class InputError(FlowyarnError):
    """A source cannot read its input."""


class MissingInputError(InputError):
    """A table, file or directory does not exist, as opposed to being unreachable."""


class InputLostError(InputError):
    """Input that a source has not read yet is permanently lost, so a restart cannot recover it."""

    suppresses_restarts = True


class SkippableInputLostError(InputLostError):
    """Input is permanently lost, but the job can resume with `execution.skip-lost-input`."""


class OutputError(FlowyarnError):
    """A sink cannot write a record or cannot write to its target."""


class OutputTargetError(OutputError):
    """A sink cannot write to its target, and retrying will not help."""

    suppresses_restarts = True


class ServiceError(FlowyarnError):
    """An external service, such as a schema registry, is unreachable or rejected a request."""


class StateError(FlowyarnError):
    """State was used incorrectly, cannot be read, or is incompatible with the program.

    This error is also raised for a request that the job's current status does not allow, such as a
    savepoint of a job that has ended.
    """

    suppresses_restarts = True


class TaskCancelled(BaseException):
    """Raised inside user code to interrupt it when its task is cancelled.

    This class extends `BaseException` so that `except Exception` in user code does not swallow it.
    """
