"""The file by which later commands find the session that was started last.

`.flowyarn-properties-$USER`, in `yarn.properties-file.location` or `system.run_directory`: for its
owner only, and believed only where it is its owner's, for it says where programs are sent. One
that somebody else has put there stops no command. (Flink's own `.yarn-properties-$USER` is left to
Flink.)

What the session was started with (`-D`) stands there too, and holds for what is sent to it, as in
Flink: a default parallelism, say, or where its directory on HDFS is.
"""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError, ConfigurationError
from flowyarn.system.run_directory import run_directory
from flowyarn.system.standard_streams import say
from flowyarn.system.user import user_name

_ID_KEY, _PROPERTIES_KEY = "applicationID", "dynamicProperties"


@dataclass(frozen=True)
class LastSession:
    """What the file says.

    Attributes:
        application_id: of the session.
        properties: the configuration keys that its command line set.
    """

    application_id: str
    properties: Mapping[str, str] = field(default_factory=dict)


def properties_file(configuration: Mapping[str, str]) -> Path:
    """Where the file of this user is."""
    directory = Configuration(configuration).get(options.YARN_PROPERTIES_LOCATION)
    return Path(directory or run_directory(), f".flowyarn-properties-{user_name()}")


def read_properties(path: Path) -> LastSession | None:
    """The session that the file names; None where there is no file of this user's.

    Raises:
        ClusterError: it is a link, others may write it, or it names nothing.
    """
    try:
        if (owner := path.lstat().st_uid) not in (os.getuid(), 0):
            say(f"warning: {path} is left alone: it belongs to user {owner}")
            return None
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise _not_believed(path, error.strerror or str(error)) from error
    with os.fdopen(descriptor, encoding="utf-8", errors="replace") as file:
        status = os.fstat(file.fileno())
        if not stat.S_ISREG(status.st_mode):
            raise _not_believed(path, "it is not a regular file")
        # The file may have been replaced since its path was checked.
        if status.st_uid not in (os.getuid(), 0):
            raise _not_believed(path, f"it belongs to user {status.st_uid}")
        if status.st_mode & 0o022:
            raise _not_believed(path, "others may write it")
        lines = [line.partition("=") for line in file]
    said = {key.strip(): value.strip() for key, _, value in lines}
    if not said.get(_ID_KEY):
        raise _not_believed(path, f"it has no {_ID_KEY}")
    try:
        return LastSession(said[_ID_KEY], json.loads(said.get(_PROPERTIES_KEY, "{}")))
    except ValueError as error:
        raise _not_believed(path, f"its {_PROPERTIES_KEY} cannot be read") from error


def write_properties(path: Path, session: LastSession) -> None:
    """Let later commands find this session.

    Raises:
        ConfigurationError: the file cannot be written there.
    """
    partial = path.with_name(f"{path.name}.{os.getpid()}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with os.fdopen(os.open(partial, flags, 0o600), "w") as file:
            file.write(
                "# The session that `flow` goes to by itself.\n"
                f"{_ID_KEY}={session.application_id}\n"
                f"{_PROPERTIES_KEY}={json.dumps(dict(session.properties))}\n"
            )
        partial.replace(path)  # replaces a link, too, instead of writing to its target
    except OSError as error:
        with suppress(OSError):
            partial.unlink()
        raise ConfigurationError(
            f"{path} cannot be written: {error.strerror}",
            hint="set yarn.properties-file.location to a directory of your own",
        ) from error


def forget(path: Path, application_id: str) -> None:
    """Remove the file where it still names this application."""
    with suppress(ClusterError, OSError):
        properties = read_properties(path)
        if properties is not None and properties.application_id == application_id:
            path.unlink()


def _not_believed(path: Path, why: str) -> ClusterError:
    return ClusterError(
        f"{path} is not believed: {why}",
        detail="it names the session on YARN that programs are sent to",
        hint=f"delete it, or name a cluster: -t yarn-session -D {options.YARN_APPLICATION_ID.key}=",
    )
