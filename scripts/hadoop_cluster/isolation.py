"""A mount namespace in which a NodeManager, and every container of it, sees a machine of its own.

The checkout, virtual environments and the home directory are empty there, and /tmp is the node's
own, so that nothing reaches a container but what was shipped to it. Needs root, or a kernel that
lets ordinary users make namespaces.
"""

from __future__ import annotations

import ctypes
import errno
import os
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from hadoop_cluster import account

_CLONE_NEWNS, _CLONE_NEWUSER = 0x00020000, 0x10000000
_MS_NOSUID, _MS_NODEV, _MS_BIND, _MS_REC, _MS_PRIVATE = 2, 4, 4096, 16384, 1 << 18
_MS_MOVE = 8192
_TEMPORARY, _ETC = Path("/tmp"), Path("/etc")
# An ordinary user's namespace lets none but its maker in; root needs none.
_USER_MAPS = {"setgroups": "deny", "uid_map": "{uid} {uid} 1", "gid_map": "{gid} {gid} 1"}


@dataclass(frozen=True)
class View:
    """What a daemon sees differently, as an ordinary user.

    Attributes:
        hidden: directories that are empty there.
        kept: directories that are there all the same, also below hidden ones.
        temporary: the directory that is its /tmp.
        files: other content for files of /etc: file -> where it is.
    """

    hidden: tuple[Path, ...]
    kept: tuple[Path, ...]
    temporary: Path
    files: Mapping[Path, Path] = field(default_factory=dict)

    def enter(self) -> None:
        """Move this process (single-threaded, for good) into a namespace with this view.

        Raises:
            OSError: the kernel does not permit it.
        """
        libc = ctypes.CDLL(None, use_errno=True)
        _unshare(libc)
        mount = _mounter(libc)
        mount("none", Path("/"), "", _MS_REC | _MS_PRIVATE)
        # Opened before anything hides them; /proc/self/fd reaches them afterwards.
        kept = [
            (os.open(directory, os.O_PATH | os.O_DIRECTORY), directory) for directory in self.kept
        ]
        temporary = os.open(self.temporary, os.O_PATH | os.O_DIRECTORY)
        files = [(file, os.open(source, os.O_PATH)) for file, source in self.files.items()]
        _own_etc(mount, self.files.keys())
        for directory in self.hidden:
            if directory.is_dir() and not _is_below(directory, _TEMPORARY):
                mount("none", directory, "tmpfs", _MS_NOSUID | _MS_NODEV)
        for file, source in files:
            mount(f"/proc/self/fd/{source}", file, "", _MS_BIND)
        mount(f"/proc/self/fd/{temporary}", _TEMPORARY, "", _MS_BIND | _MS_REC)
        for descriptor, directory in kept:
            directory.mkdir(parents=True, exist_ok=True)
            mount(f"/proc/self/fd/{descriptor}", directory, "", _MS_BIND | _MS_REC)
        opened = (temporary, *(one for one, _ in kept), *(one for _, one in files))
        for descriptor in opened:
            os.close(descriptor)
        if account.is_needed():
            account.become()


def why_not(view: View) -> str:
    """Why no process can have this view; empty if one can. Tries it in a child."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        os.close(reader)
        try:
            view.enter()
        except OSError as error:
            os.write(writer, (error.strerror or str(error)).encode())
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, encoding="utf-8") as answer:
        reason = answer.read()
    os.waitpid(child, 0)
    return reason


def _own_etc(mount: Callable[[str, Path, str, int], None], replaced: Collection[Path]) -> None:
    """Put a directory of this namespace's own in the place of /etc, with the same entries.

    A mount on one of the machine's files is lost when that file is replaced, as /etc/passwd is by
    each package that adds a user. Containers would then run as a user without a name, and fail.

    Args:
        replaced: files that are left empty, as places for mounts that last.
    """
    # The new /etc is assembled on /tmp, where the old one is still visible, and then moved.
    mount("none", _TEMPORARY, "tmpfs", _MS_NOSUID | _MS_NODEV)
    for file in replaced:
        (_TEMPORARY / file.name).touch()
    for entry in set(_ETC.iterdir()).difference(replaced):
        own = _TEMPORARY / entry.name
        # An installation that runs meanwhile may remove its temporary files from /etc.
        with suppress(FileNotFoundError):
            if entry.is_symlink():
                own.symlink_to(entry.readlink())
                continue
            if entry.is_dir():
                own.mkdir()
            else:
                own.touch()
            mount(str(entry), own, "", _MS_BIND | _MS_REC)
    mount(str(_TEMPORARY), _ETC, "", _MS_MOVE)


def _unshare(libc: ctypes.CDLL) -> None:
    uid, gid = os.getuid(), os.getgid()
    if uid == 0 and libc.unshare(_CLONE_NEWNS) == 0:
        return
    if libc.unshare(_CLONE_NEWNS | _CLONE_NEWUSER) != 0:
        raise OSError(ctypes.get_errno(), f"unshare: {os.strerror(ctypes.get_errno())}")
    for name, text in _USER_MAPS.items():
        Path("/proc/self", name).write_text(text.format(uid=uid, gid=gid))


def _mounter(libc: ctypes.CDLL) -> Callable[[str, Path, str, int], None]:
    def mount(source: str, target: Path, kind: str, flags: int) -> None:
        arguments = source.encode(), os.fsencode(target), kind.encode() or None
        options = b"mode=755" if kind == "tmpfs" else None
        if libc.mount(*arguments, ctypes.c_ulong(flags), options) != 0:
            code = ctypes.get_errno() or errno.EPERM
            raise OSError(code, f"mount {target}: {os.strerror(code)}")

    return mount


def _is_below(path: Path, directory: Path) -> bool:
    return path == directory or directory in path.parents
