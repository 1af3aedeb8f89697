"""Mount namespaces that make a NodeManager and its containers run as if on a separate machine.

Inside the namespace, the checkout, virtual environments and the home directory are empty, and /tmp
is private to the node. A container therefore sees only the project files that were shipped to it.
Requires root, or a kernel that allows unprivileged user namespaces.
"""

from __future__ import annotations

import ctypes
import errno
import os
import shutil
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from hadoop_cluster import account
from hadoop_cluster.old_node import OldNode

_CLONE_NEWNS, _CLONE_NEWUSER = 0x00020000, 0x10000000
_MS_NOSUID, _MS_NODEV, _MS_BIND, _MS_REC, _MS_PRIVATE = 2, 4, 4096, 16384, 1 << 18
_MS_MOVE = 8192
_TEMPORARY, _ETC = Path("/tmp"), Path("/etc")
# An unprivileged user namespace can map only its creator's IDs. Root needs no user namespace.
_USER_MAPS = {"setgroups": "deny", "uid_map": "{uid} {uid} 1", "gid_map": "{gid} {gid} 1"}


@dataclass(frozen=True)
class View:
    """The file system as seen by a daemon, which runs as an unprivileged user.

    Attributes:
        hidden: Directories that appear empty.
        visible: Directories that remain visible, even below hidden directories.
        temporary: The directory that is mounted at /tmp.
        files: Maps files in /etc to the files that replace them.
        old_node: The operating system that replaces this machine's, if any.
    """

    hidden: tuple[Path, ...]
    visible: tuple[Path, ...]
    temporary: Path
    files: Mapping[Path, Path] = field(default_factory=dict)
    old_node: OldNode | None = None

    def enter(self) -> None:
        """Permanently move this process, which must be single-threaded, into a namespace with this
        view.

        Raises:
            OSError: If the kernel does not permit the namespace or a mount.
        """
        libc = ctypes.CDLL(None, use_errno=True)
        _unshare(libc)
        mount = _mounter(libc)
        mount("none", Path("/"), "", _MS_REC | _MS_PRIVATE)
        # Open the paths before mounts hide them. They remain reachable through /proc/self/fd.
        visible = [
            (os.open(directory, os.O_PATH | os.O_DIRECTORY), directory)
            for directory in self.visible
        ]
        temporary = os.open(self.temporary, os.O_PATH | os.O_DIRECTORY)
        files = [(file, os.open(source, os.O_PATH)) for file, source in self.files.items()]
        if self.old_node is not None:
            _change_root(mount, self.old_node.root, self.files.keys())
            self.old_node.restrict_system_calls()
        else:
            _mount_private_etc(mount, self.files.keys())
            for directory in self.hidden:
                if directory.is_dir() and not _is_below(directory, _TEMPORARY):
                    mount("none", directory, "tmpfs", _MS_NOSUID | _MS_NODEV)
        for file, source in files:
            mount(f"/proc/self/fd/{source}", file, "", _MS_BIND)
        mount(f"/proc/self/fd/{temporary}", _TEMPORARY, "", _MS_BIND | _MS_REC)
        for descriptor, directory in visible:
            directory.mkdir(parents=True, exist_ok=True)
            mount(f"/proc/self/fd/{descriptor}", directory, "", _MS_BIND | _MS_REC)
        opened = (temporary, *(fd for fd, _ in visible), *(fd for _, fd in files))
        for descriptor in opened:
            os.close(descriptor)
        if account.is_needed():
            account.become()


def isolation_error(view: View) -> str:
    """Try to enter the view in a child process, and return the error message, or "" on success."""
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


def _mount_private_etc(
    mount: Callable[[str, Path, str, int], None], replaced: Collection[Path]
) -> None:
    """Replace /etc with a directory that has the same entries but is private to this namespace.

    A mount over a host file is lost when that file is replaced. This happens to /etc/passwd
    whenever a package adds a user. Containers would then run as a user without a name, and fail.

    Args:
        replaced: Files that are created empty, to serve as stable mount points.
    """
    # Assemble the new /etc at /tmp while the old /etc is still visible, then move the mount.
    mount("none", _TEMPORARY, "tmpfs", _MS_NOSUID | _MS_NODEV)
    for file in replaced:
        (_TEMPORARY / file.name).touch()
    for entry in set(_ETC.iterdir()).difference(replaced):
        target = _TEMPORARY / entry.name
        # A concurrent package installation may remove its temporary files from /etc.
        with suppress(FileNotFoundError):
            if entry.is_symlink():
                target.symlink_to(entry.readlink())
                continue
            if entry.is_dir():
                target.mkdir()
            else:
                target.touch()
            mount(str(entry), target, "", _MS_BIND | _MS_REC)
    mount(str(_TEMPORARY), _ETC, "", _MS_MOVE)


def _change_root(
    mount: Callable[[str, Path, str, int], None], system: Path, replaced: Collection[Path]
) -> None:
    """Switch to a new root with the files in `system` and the kernel's file systems.

    Args:
        replaced: Files in /etc that are created empty, to serve as mount points.
    """
    # Assemble the root at /tmp, which may hide `system`.
    root, descriptor = _TEMPORARY, os.open(system, os.O_PATH | os.O_DIRECTORY)
    mount("none", root, "tmpfs", _MS_NOSUID | _MS_NODEV)
    source = Path(f"/proc/self/fd/{descriptor}")
    shutil.copytree(source, root, True, lambda *_: ["usr"], dirs_exist_ok=True)
    shutil.copy(_ETC / "hosts", root / "etc")
    for file in replaced:
        (root / "etc" / file.name).touch()
    (root / "tmp").mkdir()
    for directory in (source / "usr", Path("/dev"), Path("/proc"), Path("/sys")):
        (root / directory.name).mkdir()
        mount(str(directory), root / directory.name, "", _MS_BIND | _MS_REC)
    os.close(descriptor)
    os.chroot(root)
    os.chdir("/")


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
