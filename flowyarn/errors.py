"""Everything that flowyarn raises.

    FlowyarnError                     primary line, detail, hint, exit code
    +-- ConfigurationError            an option or configuration key is wrong        exit 1
    +-- UsageError                    a command line is wrong                        exit 2
    +-- ProgramError                  the user's program cannot become a job         exit 1
    |   +-- SerializationError        a function or object of the user's cannot be shipped
    |   +-- TypeMismatchError         a record is not of its declared type
    |   +-- ArgumentTypeError         an argument of an API call is of the wrong kind
    |   +-- ReadOnlyError             an inspecting command would change an external system
    |   +-- SqlError                  a statement of SQL is wrong; names line and column
    +-- JobError                      a job did not end well                         exit 1
    |   +-- JobFailedError            carries the user's own traceback
    |   +-- JobCancelledError
    |   |   +-- JobSuspendedError   what it lived in has ended
    |   +-- JobNotFoundError
    +-- ClusterError                  a cluster cannot be reached or refuses         exit 1
    |   +-- ClusterUnreachableError
    |   +-- NoResourceError           slots, memory or containers are not to be had
    |   +-- AuthenticationError       a peer did not prove that it belongs here
    +-- InputError                    a source cannot read what it was given         exit 1
    |   +-- InputLostError            and what it has yet to read is gone for good
    +-- OutputError                   a sink cannot write what or where it was told  exit 1
    |   +-- OutputTargetError         and never will, however often it tries
    +-- ServiceError                  a server that a job asks does not answer       exit 1
    +-- StateError                    state was used against its rules               exit 1

    TaskCancelled (BaseException)     raised inside user code when its task is cancelled

Foreign errors (grpc, fsspec, HTTP, skein) become one of these at one door each, `raise ... from`.
"""

from __future__ import annotations


class FlowyarnError(Exception):
    """Something failed in a way that a person can be told about.

    Args:
        message: the primary line: what failed, and where. A fragment, no full stop.
        detail: what is known about it, one or several lines.
        hint: what to do about it.
    """

    exit_code = 1
    #: Whether the job would fail in the same way again. If so, it is not restarted, whatever its
    #: restart strategy.
    suppresses_restarts = False
    #: Whether the error is probably permanent, though it may pass: the job is given up if it fails
    #: with it again and again.
    persists = False

    def __init__(self, message: str, *, detail: str | None = None, hint: str | None = None):
        super().__init__(message)
        self.message = message
        self.detail = detail
        self.hint = hint

    def __str__(self) -> str:
        """The whole text: primary line, detail and hint on lines of their own."""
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
    """An option or a configuration key has no or a wrong value."""

    suppresses_restarts = True


class UsageError(FlowyarnError):
    """A command line cannot be understood."""

    exit_code = 2


class ProgramError(FlowyarnError):
    """The user's program cannot be made into a job."""


class ReadOnlyError(ProgramError):
    """An inspecting command has blocked an effect on an external system."""

    suppresses_restarts = True


class SerializationError(ProgramError):
    """An object of the user's cannot be shipped to the tasks."""


class TypeMismatchError(ProgramError, TypeError):
    """A record does not have the type that was declared for it (a TypeError too, as in PyFlink)."""


class ArgumentTypeError(ProgramError, TypeError):
    """An argument of an API call is of the wrong kind (a TypeError too, as in PyFlink)."""


def check_argument(value: object, *kinds: type, hint: str | None = None) -> None:
    """See that an argument of an API call is of one of some classes; the first is named.

    Raises:
        ArgumentTypeError: it is not.
    """
    if not isinstance(value, kinds):
        name = kinds[0].__name__
        article = "an" if name[0] in "AEIOUaeiou" else "a"
        raise ArgumentTypeError(f"not {article} {name}: {value!r}", hint=hint)


class SqlError(ProgramError):
    """A statement of SQL cannot be understood or carried out."""


class JobError(FlowyarnError):
    """A job did not end as it should."""


class JobFailedError(JobError):
    """A job failed.

    `cause_traceback` is the user's own traceback from the task that failed, or None where no user
    code was involved (a lost process, say); `task` names that task.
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
    ) -> JobFailedError:
        """The error of a job from what its cluster tells of the failure; "" is unknown."""
        what = ": ".join(part for part in (error_class, message) if part)
        place = f" in {task}" if task else ""
        return cls(
            f"job {job_id} failed{place}: {what}",
            detail=f"{detail}\n{traceback}".strip() or None,
            hint=hint or None,
            cause_traceback=traceback or None,
            task=task or None,
        )


class JobCancelledError(JobError):
    """A job was cancelled while somebody waited for its result."""


class JobSuspendedError(JobCancelledError):
    """A job ended with what it lived in (its cluster, say), and nobody wanted that."""

    @classmethod
    def because(cls, job_id: str, why: str, hint: str) -> JobSuspendedError:
        """The error of a job from what its cluster tells; "" is unknown."""
        reason = f": {why}" if why else ""
        return cls(f"job {job_id} was suspended{reason}", hint=hint or None)


class JobNotFoundError(JobError):
    """The cluster knows no job of that id."""


class ClusterError(FlowyarnError):
    """A cluster cannot be reached, or refuses what was asked."""


class ClusterUnreachableError(ClusterError):
    """Nobody answers at a cluster's address."""


class NoResourceError(ClusterError):
    """Slots, memory or containers that a job needs are not to be had."""


class AuthenticationError(ClusterError):
    """A peer did not prove that it belongs to this cluster."""


class InputError(FlowyarnError):
    """A source cannot read what it was given."""


class InputLostError(InputError):
    """What a source has yet to read is gone for good: only a new start of the job helps."""

    suppresses_restarts = True


class OutputError(FlowyarnError):
    """A sink cannot write what or where it was told to."""


class OutputTargetError(OutputError):
    """A sink cannot write where it was told to, however often it tries."""

    suppresses_restarts = True


class ServiceError(FlowyarnError):
    """A server that a job asks about its records, a schema registry say, does not answer."""


class StateError(FlowyarnError):
    """State was used against its rules, or does not fit the program."""

    suppresses_restarts = True


class TaskCancelled(BaseException):
    """Raised inside user code to end it when its task is cancelled.

    A BaseException, so that a user's `except Exception` does not swallow it.
    """
