"""What log files come from: the contract between those who find them and those who show them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

JOB_MANAGER, TASK_MANAGER = "jobmanager", "taskmanager"


@dataclass(frozen=True)
class LogProcess:
    """A process that logs: on YARN, a container.

    Attributes:
        id: the container's, or the TaskManager's; "jobmanager" where neither is known.
        role: "jobmanager" or "taskmanager".
        host: of its machine.
        short: a name for the beginning of a line, unique in its cluster.
    """

    id: str
    role: str
    host: str
    short: str


@dataclass(frozen=True)
class LogFile:
    """A log file as it was when somebody looked.

    Attributes:
        size: bytes; it may have grown since.
        modified: when it was written to last, seconds since 1970.
        utc_offset: of its machine's local time, in seconds east of UTC; None: as here.
        complete: nobody writes to it any more.
        read: gives its bytes from an offset on, to the end that it has then. It raises
            ClusterError where that cannot be had now, and may do so after some of them.
    """

    process: LogProcess
    name: str
    size: int
    modified: float
    utc_offset: int | None
    complete: bool
    read: Callable[[int], Iterator[bytes]]


@dataclass(frozen=True)
class LogListing:
    """What there was when somebody looked.

    Attributes:
        ended: the cluster is over and these are all the files that it leaves, in full.
        settling: it is over, and they are about to be there.
    """

    files: Sequence[LogFile]
    ended: bool
    settling: bool = False


class LogSource(Protocol):
    """Finds the log files of a cluster."""

    def look(self) -> LogListing:
        """The files that there are now.

        Called again and again while somebody follows. A file that was there before may be missing
        from an answer (its machine does not speak), and come back in a later one.

        Raises:
            ClusterError: nothing can be found out, now or at all.
        """
        ...
