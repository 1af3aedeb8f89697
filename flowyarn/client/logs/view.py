"""Shows the lines of all log files of a cluster as one: merged by time, once or as they come.

Each file has a position, which moves past whole lines only, and only when they have been given out:
so nothing is lost or doubled whatever fails in between, wherever the file is read from next.
"""

from __future__ import annotations

import heapq
import io
import re
import tempfile
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import BinaryIO, Final

from flowyarn.client.logs.lines import LogLine, cut, text_of, time_of
from flowyarn.client.logs.source import LogFile, LogListing, LogSource
from flowyarn.errors import ClusterError

#: The time between two looks at the logs while following them (s).
POLL_S: Final = 0.5
#: Following ends after this many failed looks in a row (about a minute).
FAILURES_MAX: Final = 120
#: The logs of a cluster that has just ended are looked for this often (10 s).
SETTLE_TRIES: Final = 20
#: At the end, reading the rest of the logs is tried this often.
LAST_TRIES: Final = 20
#: The number of files that are fetched at the same time.
_READERS: Final = 8
#: Fetched lines are kept in memory up to this size, and then on disk.
_SPOOL_BYTES: Final = 1 << 20
#: An assumed length of a line, which tells how much to fetch first for the last N lines.
_LINE_BYTES: Final = 200
_TAIL_BYTES_MIN: Final = 64 * 1024
#: If that was not enough, this many times as much is fetched.
_TAIL_FACTOR: Final = 8
#: This many bytes before the position are compared, to see whether it is still the same file.
_CHECK_BYTES: Final = 64
_ROTATED: Final = re.compile(r"\.\d+$")

Report = Callable[[str], None]


@dataclass(frozen=True, kw_only=True)
class LogFilter:
    """Which lines are wanted.

    Attributes:
        files: a pattern of file names ("*.log"), or their ending as it is shown before the lines
            (".out"); None: all that the program and flowyarn write.
        since: seconds since 1970.
        grep: each of them has to match some line of a message, which is shown whole.
        last: only so many lines from the end.
    """

    files: str | None = None
    since: float | None = None
    grep: tuple[re.Pattern[str], ...] = ()
    last: int | None = None

    def wants_file(self, name: str) -> bool:
        """Whether a file of that name is wanted."""
        if self.files is None:
            return name not in _OF_YARN
        if self.files.startswith("."):
            return name.endswith(self.files) and name not in _OF_YARN
        return fnmatchcase(name, self.files)

    def wants(self, message: Sequence[LogLine]) -> bool:
        """Whether the lines of a message are."""
        if self.since is not None and message[0].time < self.since:
            return False
        return all(any(one.search(line.text) for line in message) for one in self.grep)


#: Files that YARN leaves in a container's log directory about its start. They are shown only if
#: they are asked for by name.
_OF_YARN = frozenset(
    ("launch_container.sh", "directory.info", "prelaunch.err", "prelaunch.out")
    + ("container-localizer-syslog",)
)


@dataclass
class _Position:
    """Where in a file its next line begins.

    Attributes:
        check: the bytes before it.
        time: of the line before it.
        dated: a line before it had a time of its own: those without one go on with a message.
        wanted: whether the message before it was.
        seen: the size up to which there was no further whole line.
    """

    offset: int = 0
    check: bytes = b""
    time: float | None = None
    dated: bool = False
    wanted: bool = False
    seen: int = -1


@dataclass
class _Fetched:
    """Bytes of a file, read up to where its next line begins.

    Attributes:
        base: the offset in the file of the first of them.
        whole: they go to the file's end; what failed in between comes with the next look.
    """

    file: LogFile
    position: _Position
    data: BinaryIO
    base: int
    whole: bool


class LogView:
    """The lines of a source.

    Args:
        source: finds the files.
        choice: of the lines.
        report: is told, once each, what could not be read.
        pause: waits before the next look; called with seconds.
    """

    def __init__(
        self, source: LogSource, choice: LogFilter, report: Report, pause: Callable[[float], None]
    ) -> None:
        self._source = source
        self._choice = choice
        self._report = report
        self._pause = pause
        self._positions: dict[tuple[str, str], _Position] = {}
        self._told: set[str] = set()
        #: Whether this is the last look: then an unfinished last line is shown, too.
        self._all = False

    def lines(self) -> Iterator[LogLine]:
        """All lines that there are now.

        Raises:
            ClusterError: the files cannot be found.
        """
        self._all = True
        look = self._source.look()
        for _ in range(SETTLE_TRIES):
            if not look.settling:
                break
            self._pause(POLL_S)
            look = self._source.look()
        else:
            self._report("not all logs of the cluster have been collected yet: ask again later")
        names = sorted({file.name for file in look.files})
        pattern = self._choice.files
        if names and pattern is not None and not any(map(self._choice.wants_file, names)):
            self._report(f"no file is called {pattern}; there are {', '.join(names)}")
        return self._first(look)

    def follow(self, idle: Callable[[], None] = lambda: None) -> Iterator[LogLine]:
        """All lines, as they come, until the cluster is over and all of it has been shown.

        Args:
            idle: called when there is nothing more to show at the moment.

        Raises:
            ClusterError: the files cannot be found, at first or for about a minute.
        """
        look = self._source.look()
        yield from self._first(look)
        failures = 0
        while not look.ended:
            idle()
            self._pause(POLL_S)
            try:
                look = self._source.look()
            except ClusterError as error:
                failures += 1
                if failures >= FAILURES_MAX:
                    raise
                self._tell(f"{error.message}: {error.detail or 'trying again'}")
                continue
            failures = 0
            yield from self._news(look)
        for _ in range(LAST_TRIES):
            if not any(self._has_news(file) for file in look.files):
                return
            self._pause(POLL_S)
            yield from self._news(look)

    def _first(self, look: LogListing) -> Iterator[LogLine]:
        chosen = self._news(look, first=True)
        if self._choice.last is None:
            return chosen
        return iter(deque(chosen, maxlen=self._choice.last))

    def _news(self, look: LogListing, *, first: bool = False) -> Iterator[LogLine]:
        """What is wanted of what was added to the files since the look before, merged by time."""
        streams = []
        # Rotated files come last: only their successor, once it was read, tells which of the known
        # files has got this name.
        for rotated in (False, True):
            files = [file for file in look.files if bool(_ROTATED.search(file.name)) is rotated]
            grown = [file for file in files if self._has_news(file)]
            if grown:
                with ThreadPoolExecutor(min(_READERS, len(grown))) as pool:
                    fetched = pool.map(self._fetch_end if first else self._fetch, grown)
                    streams += [self._chosen(one) for one in fetched if one is not None]
        return heapq.merge(*streams, key=_time)

    def _has_news(self, file: LogFile) -> bool:
        if not self._choice.wants_file(file.name):
            return False
        position = self._position(file)
        if file.complete:
            return file.size > position.offset
        return file.size not in (position.offset, position.seen)

    def _position(self, file: LogFile) -> _Position:
        return self._positions.setdefault((file.process.id, file.name), _Position())

    # ---------------------------------------------------------------------------------- fetching

    def _fetch_end(self, file: LogFile) -> _Fetched | None:
        """As much of a file's end as the choice can want, the first time that it is read."""
        choice = self._choice
        position = self._position(file)
        if choice.since is not None and file.modified < choice.since - 1:
            position.offset = file.size
            return None
        if choice.since is None and (choice.last is None or choice.grep):
            return self._fetch(file)
        size = max(_TAIL_BYTES_MIN, (choice.last or 0) * _LINE_BYTES)
        while True:
            start = max(0, file.size - size)
            # The byte before `start` is fetched, too: it tells whether a line begins at `start`.
            position.offset = start and start - 1
            fetched = self._fetch(file)
            if start == 0 or fetched is None:
                return fetched
            position.offset += len(fetched.data.readline())
            if self._is_enough(fetched):
                return fetched
            fetched.data.close()
            size *= _TAIL_FACTOR

    def _is_enough(self, fetched: _Fetched) -> bool:
        place = fetched.data.tell()
        count, earliest = 0, None
        for raw in fetched.data:
            count += 1
            if earliest is None:
                earliest = time_of(raw[:40].decode("latin-1"), fetched.file.utc_offset)
        fetched.data.seek(place)
        since, last = self._choice.since, self._choice.last
        if last is not None and not self._choice.grep and count >= last:
            return True
        return since is not None and earliest is not None and earliest < since

    def _fetch(self, file: LogFile) -> _Fetched | None:
        """The bytes from a file's position on; None where they cannot be had now."""
        position = self._position(file)
        if file.size < position.offset and not file.complete:
            self._replaced(file, position)
        start = position.offset - len(position.check)
        spool, whole = _spool(), True
        try:
            for data in file.read(start):
                spool.write(data)
        except ClusterError as error:
            self._tell(f"{error.message}: {error.detail}" if error.detail else error.message)
            whole = False
        spool.seek(0)
        before = spool.read(len(position.check))
        if before == position.check:
            return _Fetched(file, position, spool, start, whole)
        spool.close()
        if not position.check.startswith(before) or whole:
            self._replaced(file, position)
            return self._fetch(file)
        return None

    def _replaced(self, file: LogFile, position: _Position) -> None:
        """Another file has the name now; ours was given the next one (`.1`), or is gone."""
        shifted: _Position | None = position
        name, count = file.name, 0
        while shifted is not None:
            count += 1
            key = file.process.id, f"{name}.{count}"
            following = self._positions.get(key)
            self._positions[key] = replace(shifted, seen=-1)
            shifted = following
        position.offset, position.check, position.seen = 0, b"", -1

    def _chosen(self, fetched: _Fetched) -> Iterator[LogLine]:
        """The lines of the messages that are wanted."""
        message: list[LogLine] = []
        for line in self._cut(fetched):
            if line.begins and message:
                yield from self._if_wanted(message, fetched.position)
                message = []
            message.append(line)
        if message:
            yield from self._if_wanted(message, fetched.position)

    def _if_wanted(self, message: list[LogLine], position: _Position) -> list[LogLine]:
        """The message, or nothing; what goes on with one from before is wanted if that was."""
        goes_on = not message[0].begins
        position.wanted = (goes_on and position.wanted) or self._choice.wants(message)
        return message if position.wanted else []

    def _cut(self, fetched: _Fetched) -> Iterator[LogLine]:
        """The lines of what was fetched; the file's position moves along."""
        file, position = fetched.file, fetched.position
        time = position.time
        final = fetched.whole and (file.complete or self._all)
        for offset, raw in cut(fetched.data, position.offset, final=final):
            text = text_of(raw)
            found = time_of(text, file.utc_offset)
            if found is not None:
                time = found
            elif time is None:
                time = self._time_ahead(fetched)
            begins = found is not None or not position.dated
            position.offset, position.time = offset + len(raw), time
            position.dated = position.dated or found is not None
            position.check = (position.check + raw)[-_CHECK_BYTES:]
            yield LogLine(file, offset, text, time, begins)
        end = fetched.base + fetched.data.seek(0, io.SEEK_END)
        position.seen = end if fetched.whole else -1
        fetched.data.close()

    def _time_ahead(self, fetched: _Fetched) -> float:
        """A time for lines before the first one that has one: that one's, else the file's."""
        place = fetched.data.tell()
        following = fetched.data.read(_TAIL_BYTES_MIN).splitlines()
        fetched.data.seek(place)
        for raw in following:
            time = time_of(raw[:40].decode("latin-1"), fetched.file.utc_offset)
            if time is not None:
                return time
        return fetched.file.modified

    def _tell(self, text: str) -> None:
        if text not in self._told:
            self._told.add(text)
            self._report(text)


def _spool() -> BinaryIO:
    spool = tempfile.SpooledTemporaryFile(max_size=_SPOOL_BYTES)  # noqa: SIM115 - its reader closes
    return spool  # type: ignore[return-value]  # it is one in all but name


def _time(line: LogLine) -> float:
    return line.time
