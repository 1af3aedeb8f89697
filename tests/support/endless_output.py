"""The oracle for `endless_job.py`. It verifies the output and measures how long it stalls."""

from __future__ import annotations

import functools
import itertools
import json
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from deadline import DEADLINE_S

JOB: Final = Path(__file__).with_name("endless_job.py")
#: The number of keys per source.
KEYS: Final = 16
_POLL_S: Final = 0.1
#: An additional pause, because listing hundreds of files keeps the NameNode busy.
_HDFS_POLL_S: Final = 0.4

#: Returns the lines that have become visible since its last call.
Reader = Callable[[], Iterable[str]]


def committed_files(directory: Path) -> Reader:
    """Return a reader for the job's `--files` on the local disk."""
    seen: set[Path] = set()

    def read() -> Iterable[str]:
        for path in sorted(set(directory.glob("[!._]*")) - seen):
            seen.add(path)
            yield from path.read_text().splitlines()

    return read


def committed_hdfs_files(name_node: str, path: str, addresses: Mapping[str, str]) -> Reader:
    """Return a reader for the job's `--files` on HDFS. It uses WebHDFS, unlike the job.

    Args:
        name_node: The NameNode's host name.
        addresses: The address of the NameNode and of each DataNode, by host name.
    """
    seen: set[str] = set()

    def get(url: str) -> bytes:
        parts = urlsplit(url)
        with closing(HTTPConnection(addresses[str(parts.hostname)], parts.port, DEADLINE_S)) as web:
            web.request("GET", f"{parts.path}?{parts.query}")
            response = web.getresponse()
            body = response.read()
        if response.status == HTTPStatus.TEMPORARY_REDIRECT:
            return get(response.headers["Location"])
        if response.status == HTTPStatus.NOT_FOUND:
            raise FileNotFoundError(url)
        assert response.status == HTTPStatus.OK, body
        return body

    def read() -> Iterable[str]:
        time.sleep(_HDFS_POLL_S)
        directory = f"http://{name_node}:9870/webhdfs/v1{path}"
        try:
            listing = json.loads(get(f"{directory}?op=LISTSTATUS&user.name=root"))
        except FileNotFoundError:  # the job has not written anything yet
            return
        for name in (status["pathSuffix"] for status in listing["FileStatuses"]["FileStatus"]):
            if name not in seen and not name.startswith((".", "_")):
                seen.add(name)
                yield from get(f"{directory}/{name}?op=OPEN&user.name=root").decode().splitlines()

    return read


def committed_messages(servers: str, topic: str, partitions: int) -> Reader:
    """Return a reader for the job's `--kafka`."""

    @functools.cache
    def consumer() -> Any:  # created in the reading thread, so that it uses that thread's network
        from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

        settings = {"group.id": "oracle", "enable.auto.commit": False, "fetch.wait.max.ms": 100}
        client = Consumer(
            {"bootstrap.servers": servers, "isolation.level": "read_committed", **settings}
        )
        client.assign([TopicPartition(topic, n, OFFSET_BEGINNING) for n in range(partitions)])
        return client

    def read() -> Iterable[str]:
        for message in consumer().consume(100_000, 0):
            assert message.error() is None, message.error()
            yield message.value().decode()

    return read


def appended_lines(path: Path) -> Reader:
    """Return a reader for the job's `--log`."""
    position = 0

    def read() -> Iterable[str]:
        nonlocal position
        data = path.read_bytes()[position:] if path.exists() else b""
        complete = data[: data.rfind(b"\n") + 1]
        position += len(complete)
        return complete.decode().splitlines()

    return read


class Output:
    """Reads a job's output in a thread until `close`. All times are from `time.monotonic`.

    The output has reached a time when every key has a record that its source emitted after that
    time. Older records that are committed late therefore do not count as a recovery.

    Args:
        read: Called repeatedly in the thread, which is in the network of its creator.
        sources: The job's `--sources`.
    """

    def __init__(self, read: Reader, sources: int) -> None:
        self._read = read
        self._lock = threading.Lock()
        self._occurrences: Counter[tuple[int, int]] = Counter()
        self._wrong_counts: list[str] = []
        self._emitted = dict.fromkeys(itertools.product(range(sources), range(KEYS)), 0.0)
        #: Each time at which the output advanced, and the time that it then reached.
        self._advances = [(0.0, 0.0)]
        self._error: Exception | None = None
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def __len__(self) -> int:
        with self._lock:
            return self._occurrences.total()

    def has_reached(self, moment: float) -> bool:
        if self._error is not None:
            raise self._error
        return self._advances[-1][1] > moment

    def wait(self, since: float | None = None, timeout_s: float = DEADLINE_S) -> float | None:
        """Wait until the output reaches `since` (default: now).

        Returns:
            The seconds from `since` until then, or `None` after the timeout.
        """
        since = time.monotonic() if since is None else since
        while not self.has_reached(since):
            if time.monotonic() > since + timeout_s:
                return None
            time.sleep(_POLL_S / 2)
        return next(seen for seen, reached in self._advances if reached > since) - since

    def progress(self, since: float | None = None) -> float:
        """Assert that the output reaches `since` (default: now), and return the seconds it took."""
        seconds = self.wait(since)
        assert seconds is not None, f"no new output for {DEADLINE_S} s"
        return seconds

    def longest_stall(self, since: float) -> tuple[float, float]:
        """Return the start and the end of the longest time without new output from `since` on."""
        advances = [seen for seen, reached in self._advances if reached > since]
        gaps = itertools.pairwise([since, *advances, time.monotonic()])
        return max(gaps, key=lambda gap: gap[1] - gap[0])

    def problems(self) -> list[str]:
        """Wait for new output, and return all duplicates, wrong counts and lost records.

        Subtasks commit at different times. A record counts as lost if a later record of its key is
        visible and it is still missing after every key has advanced again.
        """
        with self._lock:
            newest = {(source, n % KEYS): n for source, n in sorted(self._occurrences)}
        stalled = [] if self.wait() is not None else [f"no new output for {DEADLINE_S} s"]
        return stalled + self._problems_up_to(newest)

    def problems_after_end(self) -> list[str]:
        """Stop reading, and return the problems in the output of a job that no longer runs."""
        self._stop_following()
        self._consume()
        newest = {(source, n % KEYS): n for source, n in sorted(self._occurrences)}
        return self._problems_up_to(newest)

    def close(self) -> None:
        self._stop_following()
        self._read = list  # a Kafka consumer reconnects until its last reference is gone

    def _stop_following(self) -> None:
        self._closed.set()
        self._thread.join()

    def _problems_up_to(self, newest: dict[tuple[int, int], int]) -> list[str]:
        with self._lock:
            findings: dict[str, list[Any]] = {
                "duplicated": [record for record, n in self._occurrences.items() if n > 1],
                "lost": [
                    (source, number)
                    for (source, key), last in newest.items()
                    for number in range(key, last, KEYS)
                    if (source, number) not in self._occurrences
                ],
                "have a wrong count": self._wrong_counts,
            }
            return [
                f"{len(records)} of {len(self._occurrences)} records {label}: {records[:5]}"
                for label, records in findings.items()
                if records
            ]

    def _follow(self) -> None:
        try:
            while not self._closed.wait(_POLL_S):
                self._consume()
        except Exception as error:  # raised again in the test's thread
            self._error = error

    def _consume(self) -> None:
        lines = list(self._read())
        with self._lock:
            for line in lines:
                source, number, count, emitted_ms = map(int, line.split())
                self._occurrences[source, number] += 1
                if count != number // KEYS + 1:
                    self._wrong_counts.append(line)
                key = source, number % KEYS
                self._emitted[key] = max(self._emitted[key], emitted_ms / 1000)
        if (reached := min(self._emitted.values())) > self._advances[-1][1]:
            self._advances.append((time.monotonic(), reached))
