"""Fallback to the `yarn logs` command for aggregated logs in an unsupported format."""

from __future__ import annotations

import subprocess
import tempfile
import threading
import weakref
from collections.abc import Iterator
from functools import partial
from typing import IO, Final

from flowyarn.client.logs.source import LogFile
from flowyarn.deployment.yarn.logs.aggregated import UnknownFormatError
from flowyarn.deployment.yarn.logs.containers import ContainerNames
from flowyarn.errors import ClusterError

#: The timeout for the `yarn logs` command, in seconds.
TIMEOUT_S: Final = 600.0
_READ_BYTES: Final = 1 << 18


def logs_by_command(application_id: str, user: str, cause: UnknownFormatError) -> list[LogFile]:
    """Run `yarn logs` and return the log files of all containers of a finished application.

    Args:
        user: The application's owner.
        cause: The error that made this fallback necessary.

    Raises:
        ClusterError: If the command also fails.
    """
    output = tempfile.TemporaryFile()  # noqa: SIM115 - lives on in the files
    command = ["yarn", "logs", "-applicationId", application_id, "-appOwner", user]
    try:
        result = subprocess.run(
            command, stdout=output, stderr=subprocess.PIPE, timeout=TIMEOUT_S, check=False
        )
        last_error_line = result.stderr.decode("utf-8", "replace").strip().splitlines()[-1:]
        failure = f"`yarn logs` failed: {' '.join(last_error_line)}" if result.returncode else ""
    except (OSError, subprocess.TimeoutExpired) as error:
        failure = f"could not fall back to `yarn logs`: {error}"
    if failure:
        output.close()
        raise ClusterError(cause.message, detail=f"{cause.detail}\n{failure}") from cause
    shared_output = _Output(output)
    weakref.finalize(shared_output, output.close)
    return list(_parse(shared_output))


def parse(output: IO[bytes]) -> list[LogFile]:
    """Split the output of `yarn logs` into log files.

    In the output, each log file is preceded by a header that specifies its length.
    """
    return list(_parse(_Output(output)))


class _Output:
    """The captured output of `yarn logs`, with a lock so that one thread reads at a time."""

    def __init__(self, file: IO[bytes]) -> None:
        self.file = file
        self._lock = threading.Lock()

    def read(self, start: int, length: int, offset: int) -> Iterator[bytes]:
        """Yield the content of one log file, starting at `offset` within that file.

        The log file occupies `length` bytes of the `yarn logs` output, beginning at `start`.
        """
        while offset < length:
            with self._lock:
                self.file.seek(start + offset)
                data = self.file.read(min(length - offset, _READ_BYTES))
            if not data:
                return
            offset += len(data)
            yield data


def _parse(output: _Output) -> Iterator[LogFile]:
    file, names = output.file, ContainerNames()
    file.seek(0)
    files: list[tuple[str, str, str, int, int]] = []
    container, node, name, length = "", "", "", 0
    while line := file.readline():
        key, _, value = line.decode("utf-8", "replace").strip().partition(":")
        if key == "Container":
            container, _, place = value.strip().partition(" on ")
            node = place.rpartition("_")[0] or place
            names.register([container])
        elif key in ("LogType", "LogFile"):
            name, length = value.strip(), 0
        elif key == "LogLength":
            length = int(value)
        elif key == "LogContents" and name:
            start = file.tell()
            files.append((container, node, name, start, length))
            file.seek(start + length)
            name = ""
    for container, node, name, start, length in files:
        process = names.process(container, node)
        read = partial(output.read, start, length)
        yield LogFile(process, name, length, 0.0, None, complete=True, read=read)
