"""A job's requirements, installed for the program that submits it.

`main()` needs them for what it imports, and so do the tasks: on a cluster with a file store they
get what was installed here, packed; elsewhere their machines install for themselves. A set of
requirements is installed once, into a directory named by what is in it.
"""

from __future__ import annotations

import fcntl
import functools
import hashlib
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from flowyarn.client.packaging.archive import Member, write_archive
from flowyarn.client.packaging.bytecode import cache_name, compiled
from flowyarn.errors import ProgramError
from flowyarn.system.cache_directory import cache_directory
from flowyarn.system.pip import CONSTRAINTS_URL, pip_install
from flowyarn.system.standard_streams import say

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore

PACKED_SUFFIX: Final = ".tar.gz"
#: A line of a requirements file that includes another file, of requirements or of constraints.
_INCLUDES: Final = re.compile(
    rb"\s*(?:-r|--requirement|(-c|--constraint))[\s=]*(.+?)\s*(?:\s#.*)?$"
)


def install_requirements(
    file: str, packages: str | None, *, interpreter: str | None = None
) -> Path:
    """The directory from which the requirements can be imported; made if it is not there yet.

    Args:
        file: a requirements.txt.
        packages: a directory of downloaded packages, the only ones used; None for pip's index.
        interpreter: the Python that will import them; None for this one.

    Raises:
        ProgramError: a file does not exist, or pip could not install it.
    """
    for path in (file, packages):
        if path is not None and not Path(path).exists():
            raise ProgramError(
                f"-pyreq: {path} does not exist", hint=f"paths are relative to {Path.cwd()}"
            )
    python = interpreter or sys.executable
    directory = cache_directory("requirements") / _key(Path(file), packages, python)
    # In a directory with this name modules count as installed packages, not as modules of the
    # program.
    target = directory / "site-packages"
    with open(f"{directory}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            partial = Path(f"{directory}.partial")
            shutil.rmtree(partial, ignore_errors=True)
            _pip(python, file, packages, partial)
            directory.mkdir(exist_ok=True)
            (partial / "site").rename(target)
            shutil.rmtree(partial, ignore_errors=True)
    return target


def read_requirements(
    file: Path, within: tuple[Path, ...] = (), *, constrains: bool = False
) -> bytes:
    """A requirements.txt with the files that it includes (`-r base.txt`) in their place.

    So it can travel alone. Constraints (`-c versions.txt`) have no place among requirements: they
    stand in a URL, for `pip_install`. What cannot be read here stays for pip to complain of.

    Args:
        file: exists.
        within: the files that include it.
        constrains: whether it holds constraints; so does then what it includes.
    """
    within = (*within, file.resolve())
    lines = []
    for line in file.read_bytes().splitlines():
        included = _INCLUDES.match(line)
        other = file.parent / os.fsdecode(included[2]) if included else file
        if included and other.is_file() and other.resolve() not in within:
            begins = not constrains and included[1] is not None
            line = read_requirements(other, within, constrains=constrains or begins).rstrip()
            if begins:
                line = f"--constraint {CONSTRAINTS_URL}{quote(line)}".encode()
        lines.append(line)
    return b"\n".join(lines) + b"\n"


def keep_requirements(directory: Path, store: FileStore) -> str:
    """Have a directory of `install_requirements` in a store, packed; the archive's sha256.

    Raises:
        ClusterError: it cannot be written there.
    """
    note = directory.with_name(f"{directory.name}.sha256")
    sha256 = note.read_text() if note.exists() else ""
    if sha256 and store.has(sha256, PACKED_SUFFIX):
        return sha256
    byte_code = directory.parent / "byte-code"
    byte_code.mkdir(exist_ok=True)
    members = list(_members(directory, byte_code))
    with tempfile.NamedTemporaryFile(dir=directory.parent, prefix="packing-") as packed:
        written = write_archive(members, Path(packed.name))
        store.keep(written.sha256, PACKED_SUFFIX, Path(packed.name), "the job's requirements")
    partial = note.with_name(f"{note.name}.{os.getpid()}")
    partial.write_text(written.sha256)
    partial.rename(note)
    return written.sha256


def _members(directory: Path, byte_code: Path) -> Iterator[Member]:
    for root, directories, files in os.walk(directory):
        directories[:] = [one for one in directories if one != "__pycache__"]
        for file in files:
            path = Path(root, file)
            name = path.relative_to(directory).as_posix()
            yield Member(name, path.read_bytes, os.access(path, os.X_OK))
            if file.endswith(".py"):
                code = compiled(path, path.read_bytes(), byte_code)
                if code is not None:
                    yield Member(cache_name(name), functools.partial(bytes, code))


def _pip(python: str, file: str, packages: str | None, target: Path) -> None:
    say(f"installing what {file} requires (once) ...")
    directory = Path(packages) if packages is not None else None
    trouble = pip_install(python, Path(file), directory, target / "site")
    if trouble is not None:
        shutil.rmtree(target, ignore_errors=True)
        raise ProgramError(
            f"the requirements in {file} cannot be installed",
            detail=trouble[-4000:],
            hint=f"this Python has no pip: {python} -m ensurepip installs it"
            if "No module named pip" in trouble
            else "check the names and versions, or give a directory of packages: -pyreq FILE#DIR",
        )


def _key(file: Path, packages: str | None, python: str) -> str:
    digest = hashlib.sha256(read_requirements(file))
    digest.update(python.encode())
    for path in sorted(Path(packages).iterdir()) if packages else ():
        digest.update(f"{path.name}:{path.stat().st_size}".encode())
    return digest.hexdigest()[:32]
