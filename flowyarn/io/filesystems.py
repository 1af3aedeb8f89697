"""File access by path or URL, using the operating system for local files and fsspec otherwise.

A path is local unless it has a scheme such as `hdfs://`, `s3://` or `memory://`. `file:` URLs are
also local. fsspec is slow to import, so it is imported only for URLs. Most functions translate an
`OSError` to `InputError` or `OutputError`. Wrap calls on open files in `reading` or `writing` for
the same translation.
"""

from __future__ import annotations

import io
import os
import re
import shutil
import stat
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, BinaryIO, Final, cast

from flowyarn.errors import FlowyarnError, InputError, MissingInputError, OutputError
from flowyarn.hadoop import hdfs

_SCHEME = re.compile(r"^([A-Za-z][A-Za-z0-9+.-]+):(?://|/)")

#: Files whose names begin with these are ignored as input, as in Flink and Hadoop.
HIDDEN_PREFIXES: Final = (".", "_")

#: The buffer size in bytes for copying files.
_COPIED_BYTES: Final = 1 << 20
#: The maximum number of attempts to create a local file whose directory is removed concurrently.
_CREATE_TRIES: Final = 5
#: The timeout in seconds for HDFS lease recovery, which usually takes about a second.
_RECOVERY_S_MAX: Final = 60.0

#: The arguments of the S3 file system in the current thread. See `s3_settings`.
_S3_SETTINGS: Final[ContextVar[Mapping[str, Any] | None]] = ContextVar("s3", default=None)


@dataclass(frozen=True)
class FileInfo:
    """A file and its size in bytes."""

    path: str
    size: int


def is_local(path: str) -> bool:
    """Return whether `path` refers to the local file system."""
    match = _SCHEME.match(path)
    return match is None or match[1].lower() == "file"


def local_path(path: str) -> str:
    """Convert a `file:` URL to a local path, decoding `%` escapes unless the literal name
    exists.
    """
    match = _SCHEME.match(path)
    if match is None:
        return path
    rest = path[len(match[1]) + 1 :]
    if rest.startswith("//"):
        # The URL has the form file://host/path, where the host is empty or localhost.
        rest = "/" + rest[2:].partition("/")[2] if not rest.startswith("///") else rest[2:]
    # Hadoop tools do not percent-encode URLs, so `%3A` can be a literal part of a partition
    # directory's name.
    if "%" not in rest or os.path.lexists(re.sub(r"(%[^/]*)/[^%]*$", r"\1", rest)):
        return rest
    from urllib.parse import unquote

    return unquote(rest)


def absolute(path: str) -> str:
    """Make a local path absolute, because tasks may run in a different working directory."""
    return os.path.abspath(local_path(path)) if is_local(path) else path


def without_authority(path: str) -> str:
    """Return an absolute path without the scheme and the host or bucket of its URL."""
    return absolute(path) if is_local(path) else re.sub("^[^:]*:(//[^/]*)?", "", path)


def resolved(path: str) -> str:
    """Resolve symbolic links in a local path, so that replacing the file preserves the links."""
    return os.path.realpath(local_path(path)) if is_local(path) else path


def is_inside(path: str, directory: str) -> bool:
    """Return whether deleting `path` would delete an entry below `directory`.

    `..` and local symbolic links in the parent directories are resolved first.
    """
    if is_local(path) != is_local(directory):
        return False
    if is_local(path):
        parent, name = os.path.split(local_path(path))
        path, directory = os.path.join(os.path.realpath(parent), name), resolved(directory)
    elif "::" in path or any(character in path.removeprefix(directory) for character in "*?["):
        return False  # fsspec would chain file systems, or expand a pattern
    return path.startswith(directory.rstrip("/") + "/") and ".." not in path.split("/")


def from_directory(directory: str, path: str) -> str:
    """Resolve a relative path against `directory` if it exists there.

    If this process runs in another working directory and the path exists relative to that
    directory, the path is returned unchanged.
    """
    if not is_local(path) or (exists(path) and os.getcwd() != directory):
        return path
    candidate = os.path.join(directory, local_path(path))
    return candidate if exists(candidate) else path


def join(directory: str, *names: str) -> str:
    """Join names to a directory path or URL."""
    return "/".join([directory.rstrip("/"), *names])


@contextmanager
def s3_settings(settings: Mapping[str, Any]) -> Iterator[None]:
    """Pass `settings`, such as an endpoint and credentials, to s3fs in this thread.

    A file that was opened in the block keeps the settings afterward. The process's environment
    provides the settings that are missing.
    """
    token = _S3_SETTINGS.set(settings)
    try:
        yield
    finally:
        _S3_SETTINGS.reset(token)


def _filesystem(url: str) -> tuple[Any, str]:
    """Return the fsspec file system for a URL and the path within that file system.

    Raises:
        InputError: If the scheme is unknown or its dependencies are not installed.
    """
    if _is_hdfs(url):
        filesystem = hdfs.filesystem(url)
        return filesystem, filesystem._strip_protocol(url)
    import fsspec

    settings = (_S3_SETTINGS.get() if url.startswith(("s3://", "s3a://")) else None) or {}
    try:
        # Listings are not cached, since other processes write to the same directories.
        filesystem, inner = fsspec.core.url_to_fs(url, use_listings_cache=False, **settings)
    except (ImportError, ValueError) as error:
        scheme = url.partition(":")[0]
        raise InputError(
            f"no file system for {scheme}:// is installed",
            detail=str(error),
            hint="install the fsspec implementation of that scheme in the job's environment",
        ) from error
    return filesystem, inner


@contextmanager
def _translated(action: str, path: str, error_class: type[FlowyarnError]) -> Iterator[None]:
    """Translate `OSError` and `EOFError` to `error_class`."""
    try:
        yield
    except FileNotFoundError as error:
        directory = _missing_directory(path)
        if directory and error_class is OutputError:
            # The missing file may have a temporary name, so the error names the directory.
            path = directory
        raise (MissingInputError if error_class is InputError else error_class)(
            f"{path} does not exist",
            detail=f"while {action}"
            + (f": there is no directory {directory}" if directory else ""),
            hint="the path must be reachable from where the job runs"
            + (f"; the working directory is {os.getcwd()}" if not _absolute(path) else ""),
        ) from error
    except (OSError, EOFError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise error_class(f"{action} {path} failed: {reason}") from error


def _missing_directory(path: str) -> str:
    directory = os.path.dirname(local_path(path)) if is_local(path) else ""
    return "" if os.path.isdir(directory) else directory


def _absolute(path: str) -> bool:
    return not is_local(path) or os.path.isabs(local_path(path))


# ------------------------------------------------------------------------------------ reading


def open_input(path: str) -> BinaryIO:
    """Open a file for reading. Local files are unbuffered.

    Raises:
        InputError: If the file does not exist or cannot be read.
    """
    with _translated("opening", path, InputError):
        if is_local(path):
            return open(local_path(path), "rb", buffering=0)
        filesystem, inner = _filesystem(path)
        return cast(BinaryIO, filesystem.open(inner, "rb"))


def read_range(path: str, start: int, length: int) -> bytes:
    """Return up to `length` bytes of a file from the offset `start`, without reading ahead."""
    with _translated("opening", path, InputError):
        if is_local(path):
            with open(local_path(path), "rb", buffering=0) as file:
                return os.pread(file.fileno(), length, start)
        filesystem, inner = _filesystem(path)
        # Object stores reject a range that starts after the end of the file.
        end = min(start + length, filesystem.size(inner))
        return bytes(filesystem.cat_file(inner, start=start, end=end)) if start < end else b""


def reading(path: str) -> Any:
    """Return a context manager that translates I/O errors to an `InputError` for `path`."""
    return _translated("reading", path, InputError)


def writing(path: str) -> Any:
    """Return a context manager that translates I/O errors to an `OutputError` for `path`."""
    return _translated("writing", path, OutputError)


def list_files(path: str, enters: Callable[[str], bool] | None = None) -> list[FileInfo]:
    """Return the file at `path`, or all non-hidden files under that directory, sorted by name.

    If `enters` is set, only the subdirectories whose paths satisfy it are listed.

    Raises:
        InputError: If the path does not exist or cannot be listed.
    """
    with _translated("listing", path, InputError):
        if not is_local(path):
            return _list_url(path, enters)
        local = local_path(path)
        if not os.path.isdir(local):
            return [FileInfo(path, os.stat(local).st_size)]
        files: list[FileInfo] = []
        _list_directory(local, files, enters)
        return files


def modification_time_ms(path: str) -> int:
    """Return the time of a file's last change, in milliseconds since the epoch."""
    with reading(path):
        if is_local(path):
            return os.stat(local_path(path)).st_mtime_ns // 1_000_000
        filesystem, inner = _filesystem(path)
        return round(float(filesystem.modified(inner).timestamp()) * 1000)


def _list_directory(
    directory: str, files: list[FileInfo], enters: Callable[[str], bool] | None
) -> None:
    with os.scandir(directory) as entries:
        ordered = sorted(entries, key=lambda entry: entry.name)
    for entry in ordered:
        if entry.name.startswith(HIDDEN_PREFIXES):
            continue
        # An entry that was deleted since the scan must not make the directory look missing.
        with suppress(FileNotFoundError):
            if entry.is_dir():
                if enters is None or enters(entry.path):
                    _list_directory(entry.path, files, enters)
            elif entry.is_file():
                files.append(FileInfo(entry.path, entry.stat().st_size))


def _list_url(url: str, enters: Callable[[str], bool] | None) -> list[FileInfo]:
    filesystem, inner = _filesystem(url)
    info = filesystem.info(inner)
    if info["type"] != "directory":
        return [FileInfo(url, int(info["size"]))]
    if enters is None:
        entries = filesystem.find(inner, detail=True)
    else:
        entries = dict(_selected_entries(filesystem, inner, enters))
    files = []
    for name, entry in sorted(entries.items()):
        below = name[len(inner.rstrip("/")) :].strip("/")
        if not any(part.startswith(HIDDEN_PREFIXES) for part in below.split("/")):
            files.append(FileInfo(filesystem.unstrip_protocol(name), int(entry["size"])))
    return files


def _selected_entries(
    filesystem: Any, directory: str, enters: Callable[[str], bool]
) -> Iterator[tuple[str, Any]]:
    """Yield the names and details of the files under a remote directory. See `list_files`."""
    for entry in filesystem.ls(directory, detail=True):
        name = entry["name"].rstrip("/")
        if name == directory.rstrip("/") or name.rpartition("/")[2].startswith(HIDDEN_PREFIXES):
            continue  # an object store can list the marker of the directory itself
        if entry["type"] != "directory":
            yield name, entry
        elif enters(name):
            yield from _selected_entries(filesystem, name, enters)


# ------------------------------------------------------------------------------------ writing


def create(path: str) -> BinaryIO:
    """Create or truncate a file and open it for writing, creating parent directories as needed."""
    with writing(path):
        if is_local(path):
            # `remove_if_empty` can delete a new directory before the file exists. HDFS needs no
            # retry, because its NameNode creates missing directories atomically with the file.
            for _ in range(_CREATE_TRIES - 1):
                with suppress(FileNotFoundError, FileExistsError):
                    return _create_local(local_path(path))
            return _create_local(local_path(path))
        filesystem, inner = _filesystem(path)
        filesystem.makedirs(inner.rpartition("/")[0], exist_ok=True)
        return cast(BinaryIO, filesystem.open(inner, "wb"))


def _create_local(path: str) -> BinaryIO:
    os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
    return open(path, "wb", buffering=0)


def create_with_mode(path: str, data: bytes, mode: int) -> None:
    """Write a new file that has these permissions before it has any content.

    Object stores have no permissions for files; the bucket's policy applies there.

    Raises:
        OutputError: If the file exists or cannot be written.
    """
    with writing(path):
        if is_local(path):
            descriptor = os.open(local_path(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
            os.fchmod(descriptor, mode)
            file: BinaryIO = open(descriptor, "wb", buffering=0)  # noqa: SIM115 (closed below)
        elif exists(path):
            raise FileExistsError("the file exists")
        else:
            file = create(path)
        with file:
            if _is_hdfs(path):
                hdfs.set_permission(hdfs.filesystem(path), path, mode)
            write_all(file, data)
            sync(file)


def recreate(path: str) -> BinaryIO:
    """Delete and recreate a file, so that writers of the old file cannot affect the new file."""
    with writing(path):
        if not is_device(path):
            remove(path)
    return create(path)


def append(path: str) -> tuple[BinaryIO, int]:
    """Open or create a local file for appending, and return the file and its size in bytes."""
    with writing(path):
        file = open(local_path(path), "ab", buffering=0)  # noqa: SIM115 (it is the caller's)
        return file, file.tell()


def write_all(file: BinaryIO, data: bytes) -> int:
    """Write all of `data` and return its length."""
    written = file.write(data)
    while written < len(data):  # `write` of an unbuffered file may write only a part
        written += file.write(data[written:])
    return written


def copy_all(source: BinaryIO, file: BinaryIO) -> None:
    """Copy the remaining content of `source` to `file`."""
    while data := source.read(_COPIED_BYTES):
        file.write(data)


def flush(file: BinaryIO) -> None:
    """Make the written data visible to readers, if the file system supports that."""
    file.flush()
    _hsync(file)  # HDFS makes the content of an open file visible only after `hsync`


def sync(file: BinaryIO) -> bool:
    """Make the written data durable against process crashes and power failures.

    Returns:
        False if the data becomes durable only when the file is closed.
    """
    file.flush()
    if isinstance(file, io.FileIO):
        # `fsync` fails on devices and pipes, which do not store data anyway.
        if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            os.fsync(file.fileno())
        return True
    return _hsync(file)


def _hsync(file: BinaryIO) -> bool:
    hsync = getattr(file, "hsync", None)
    if hsync is None:
        return False
    try:
        hsync()
    except (FlowyarnError, OSError, RuntimeError):
        # Erasure-coded files have no `hsync`; any other problem will show at the next write.
        return False
    return True


def rename(source: str, target: str) -> None:
    """Rename a file, creating the target's directory and replacing any existing target.

    The rename is atomic on local file systems and HDFS.
    """
    with writing(target):
        if is_local(source):
            local = local_path(target)
            os.makedirs(os.path.dirname(local) or ".", exist_ok=True)
            os.replace(local_path(source), local)
            return
        filesystem, inner = _filesystem(source)
        _, inner_target = _filesystem(target)
        filesystem.makedirs(inner_target.rpartition("/")[0], exist_ok=True)
        if _is_hdfs(source):
            filesystem.mv(inner, inner_target, overwrite=True)
            return
        if filesystem.exists(inner) and filesystem.exists(inner_target):
            filesystem.rm(inner_target)
        filesystem.mv(inner, inner_target)


def rename_if_absent(source: str, target: str) -> bool:
    """Rename a file unless the target exists, and return whether the file was renamed."""
    with writing(target):
        if not is_local(source):
            if exists(target):
                return False
            if not _is_hdfs(source):
                rename(source, target)
                return True
            filesystem, inner = _filesystem(source)
            _, inner_target = _filesystem(target)
            filesystem.makedirs(inner_target.rpartition("/")[0], exist_ok=True)
            try:
                filesystem.mv(inner, inner_target, overwrite=False)
            except FileExistsError:
                return False
            return True
        path, local = local_path(source), local_path(target)
        os.makedirs(os.path.dirname(local) or ".", exist_ok=True)
        try:
            os.link(path, local)
        except FileExistsError:
            return False
        except FileNotFoundError:
            raise
        except OSError:  # some file systems have no hard links
            if os.path.lexists(local):
                return False
            os.replace(path, local)
        else:
            os.unlink(path)
        return True


def has_atomic_rename(path: str) -> bool:
    """Return whether `rename` and `rename_if_absent` are atomic on the file system of `path`."""
    return is_local(path) or _is_hdfs(path)


def have_same_content(path: str, other: str) -> bool:
    """Return whether two files have identical content."""
    with open_input(path) as first, open_input(other) as second, reading(path):
        readers = io.BufferedReader(cast(Any, first)), io.BufferedReader(cast(Any, second))
        while True:
            data, other_data = (reader.read(_COPIED_BYTES) for reader in readers)
            if data != other_data:
                return False
            if not data:
                return True


def write_durably(target: str, write: Callable[[BinaryIO], None]) -> None:
    """Create a file, fill it by calling `write`, and sync it to durable storage.

    The file is deleted if an error occurs.
    """
    done = False
    try:
        with create(target) as file:
            write(file)
            with writing(target):
                sync(file)
        done = True
    finally:
        if not done:
            remove(target)


def concat_prefixes(parts: Iterable[tuple[str, int]], target: str) -> None:
    """Concatenate the first `length` bytes of each `(path, length)` pair into a new file.

    Raises:
        FlowyarnError: If a file is too short or an I/O error occurs. The target is then deleted.
    """

    def write(file: BinaryIO) -> None:
        for path, length in parts:
            _copy_prefix(path, length, file)

    write_durably(target, write)


def _copy_prefix(path: str, length: int, file: BinaryIO) -> None:
    with writing(path):
        _recover_lease(path)
    with open_input(path) as part, writing(path):
        while length > 0:
            data = part.read(min(length, _COPIED_BYTES))
            if not data:
                raise OutputError(f"{path} is missing {length} bytes that were written to it")
            write_all(file, data)
            length -= len(data)


def _recover_lease(path: str) -> None:
    """Recover the lease of an HDFS file, which otherwise reads as empty if its writer was
    killed.
    """
    if not _is_hdfs(path):
        return
    filesystem, _ = _filesystem(path)
    limit = time.monotonic() + _RECOVERY_S_MAX
    while not hdfs.recover_lease(filesystem, path):
        if time.monotonic() > limit:
            raise OutputError(f"timed out waiting for HDFS to recover the lease on {path}")
        time.sleep(0.1)


def _is_hdfs(path: str) -> bool:
    return path.partition(":")[0].lower() in hdfs.SCHEMES


def directory_id(directory: str) -> int:
    """Return an ID that distinguishes a local directory from the same path on another machine.

    The ID is the inode number, 0 for a remote directory, or -1 for a missing local directory.
    """
    if not is_local(directory):
        return 0
    try:
        return os.stat(local_path(directory)).st_ino
    except FileNotFoundError:
        return -1


def names(directory: str) -> list[str]:
    """Return the names in a directory, including hidden files, or `[]` if it does not exist."""
    with writing(directory):
        try:
            if is_local(directory):
                return os.listdir(local_path(directory))
            filesystem, inner = _filesystem(directory)
            return [str(entry).rpartition("/")[2] for entry in filesystem.ls(inner, detail=False)]
        except FileNotFoundError:
            return []


def exists(path: str) -> bool:
    """Return whether a file or directory exists at `path`."""
    if is_local(path):
        return os.path.exists(local_path(path))
    filesystem, inner = _filesystem(path)
    return bool(filesystem.exists(inner))


def is_directory(path: str) -> bool:
    """Return whether `path` is a directory."""
    if is_local(path):
        return os.path.isdir(local_path(path))
    filesystem, inner = _filesystem(path)
    return bool(filesystem.isdir(inner))


def is_device(path: str) -> bool:
    """Return whether `path` is a device or pipe, which must be written in place, never replaced."""
    if not is_local(path):
        return False
    local = local_path(path)
    return os.path.exists(local) and not (os.path.isfile(local) or os.path.isdir(local))


def make_directories(directory: str) -> None:
    """Create a directory and its missing parents."""
    with writing(directory):
        if is_local(directory):
            os.makedirs(local_path(directory), exist_ok=True)
        else:
            filesystem, inner = _filesystem(directory)
            filesystem.makedirs(inner, exist_ok=True)


def remove_tree(directory: str) -> None:
    """Delete a directory with its contents, if it exists. Symbolic links are not followed."""
    with writing(directory), suppress(FileNotFoundError):
        if not is_local(directory):
            filesystem, inner = _filesystem(directory)
            filesystem.rm(inner, recursive=True)
        elif os.path.islink(local_path(directory)):
            os.unlink(local_path(directory))
        else:
            shutil.rmtree(local_path(directory))


def remove_if_empty(directory: str) -> None:
    """Try to delete an empty directory, and ignore failures. Object stores have no directories.

    The file system rejects the deletion if the directory has an entry, so a file that is created
    concurrently is never lost.
    """
    with suppress(OSError, FlowyarnError):
        if is_local(directory):
            os.rmdir(local_path(directory))
        # HDFS would also delete a file at this path. The listing of a file contains that file.
        elif _is_hdfs(directory) and not names(directory):
            filesystem, inner = _filesystem(directory)
            filesystem.rmdir(inner)


def remove(path: str) -> None:
    """Delete a file if it exists."""
    with writing(path):
        if is_local(path):
            try:
                os.unlink(local_path(path))
            except FileNotFoundError:
                pass
            return
        filesystem, inner = _filesystem(path)
        if filesystem.exists(inner):
            filesystem.rm(inner)
