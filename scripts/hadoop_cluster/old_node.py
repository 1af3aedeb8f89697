"""The operating system of a node with an old glibc, assembled from conda-forge's packages.

The node has that glibc and the shell tools that YARN needs. It has no Python, Kerberos, OpenSSL or
C++ library.
"""

from __future__ import annotations

import ctypes
import errno
import os
import shutil
import struct
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from hadoop_cluster import conda

#: The versions in RHEL 7 and RHEL 8.
RHEL_7, RHEL_8 = "2.17", "2.28"
_PACKAGES = ("bash", "coreutils", "findutils", "grep", "gzip", "sed", "tar", "util-linux")
#: skein needs libcrypt.so.1, which RHEL 8 has in a package of its own.
_MORE_PACKAGES = {RHEL_7: (), RHEL_8: ("libxcrypt1",)}
#: The programs of the packages' dependencies that a minimal node lacks.
_ABSENT = ("idle", "openssl", "pip", "pydoc", "python")

#: The first x86-64 system call that Linux 3.10 lacks, and the later ones that RHEL 7.9 has.
_FIRST_NEW_CALL, _GETRANDOM, _MEMFD_CREATE = 314, 318, 319
_LOAD_WORD, _JUMP_IF_EQUAL, _JUMP_IF_AT_LEAST, _RETURN = 0x20, 0x15, 0x35, 0x06
_ALLOW, _FAIL = 0x7FFF0000, 0x00050000
_PR_SET_SECCOMP, _PR_SET_NO_NEW_PRIVS, _SECCOMP_MODE_FILTER = 22, 38, 2


@dataclass(frozen=True)
class OldNode:
    """An installed operating system.

    Attributes:
        glibc: The glibc version.
        programs: The directory to which the node's programs link. It must be visible on the node.
    """

    glibc: str
    programs: Path

    @classmethod
    def install(cls, glibc: str) -> OldNode:
        """Return the system with a glibc version, downloading it on first use.

        Raises:
            HadoopError: If the packages cannot be installed.
        """
        packages = (f"sysroot_linux-64={glibc}", *_PACKAGES, *_MORE_PACKAGES[glibc])
        node = cls(glibc, conda.prefix(f"glibc-{glibc}", *packages))
        if not node.root.exists():
            with tempfile.TemporaryDirectory(dir=node.programs) as staging:
                node._assemble(Path(staging, "root"))
                try:
                    Path(staging, "root").rename(node.root)
                except OSError:
                    assert node.root.exists(), "only another cluster's start prevents the move"
        return node

    @property
    def root(self) -> Path:
        """The directory that contains the node's /usr and /etc."""
        return self.programs / "root"

    def restrict_system_calls(self) -> None:
        """Permanently hide the system calls that RHEL 7 lacks, if this is such a node.

        New flags of older system calls remain available.
        """
        if self.glibc != RHEL_7:
            return
        # A classic BPF program. A jump skips the given number of instructions if true or if false.
        instructions = [
            (_LOAD_WORD, 0, 0, 0),  # the number of the system call
            (_JUMP_IF_AT_LEAST, 0, 3, _FIRST_NEW_CALL),
            (_JUMP_IF_EQUAL, 2, 0, _GETRANDOM),
            (_JUMP_IF_EQUAL, 1, 0, _MEMFD_CREATE),
            (_RETURN, 0, 0, _FAIL | errno.ENOSYS),
            (_RETURN, 0, 0, _ALLOW),
        ]
        code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *i) for i in instructions))
        program = struct.pack("HP", len(instructions), ctypes.addressof(code))
        prctl = ctypes.CDLL(None, use_errno=True).prctl
        prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        if prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, program, 0, 0) != 0:
            raise OSError(ctypes.get_errno(), f"seccomp: {os.strerror(ctypes.get_errno())}")

    def _assemble(self, root: Path) -> None:
        sysroot = self.programs / "x86_64-conda-linux-gnu" / "sysroot"
        for directory in ("etc", "usr/bin", "usr/lib64", "usr/share/zoneinfo"):
            if (sysroot / directory).is_dir():
                shutil.copytree(sysroot / directory, root / directory, symlinks=True)
        if not (sysroot / "lib64").is_symlink() and not (sysroot / "usr/lib64").is_symlink():
            shutil.copytree(sysroot / "lib64", root / "usr/lib64", True, dirs_exist_ok=True)
        for library in self.programs.glob("lib/libcrypt.so.1"):
            shutil.copy(library, root / "usr/lib64")
        for directory in ("bin", "lib64"):
            (root / directory).symlink_to(f"usr/{directory}")
        for program in (self.programs / "bin").iterdir():
            link = root / "usr/bin" / program.name
            if not program.name.startswith(_ABSENT) and not link.exists():
                link.symlink_to(program)
        (root / "usr/bin/sh").symlink_to("bash")
        # A glibc from another distribution finds the node's libraries only through this cache.
        subprocess.run([sysroot / "sbin/ldconfig", "-r", root], check=True)
