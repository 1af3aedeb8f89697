"""Client-side installation of a job's Python requirements.

Both the program's `main()` and the tasks import the required packages. If the cluster has a
`FileStore` (storage that all nodes can read), the tasks receive an archive of the client's
installation. On other clusters, each machine installs the requirements itself. Each set of
requirements is installed once, into a directory named after a hash of the requirements.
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
from flowyarn.system.standard_streams import print_to_stderr

if TYPE_CHECKING:
    from flowyarn.client.packaging.file_store import FileStore

PACKED_SUFFIX: Final = ".tar.gz"
#: Matches a line that includes another requirements file or a constraints file.
_INCLUDES: Final = re.compile(
    rb"\s*(?:-r|--requirement|(-c|--constraint))[\s=]*(.+?)\s*(?:\s#.*)?$"
)


def install_requirements(
    file: str, packages: str | None, *, interpreter: str | None = None
) -> Path:
    """Install requirements unless they are cached, and return the directory to import from.

    Args:
        file: The path of a requirements.txt file.
        packages: A directory of downloaded packages to use as the only source, or None to use pip's
            index.
        interpreter: The Python interpreter that will import the packages, or None for the current
            interpreter.

    Raises:
        ProgramError: If `file` or `packages` does not exist, or if pip fails.
    """
    for path in (file, packages):
        if path is not None and not Path(path).exists():
            raise ProgramError(
                f"-pyreq: {path} does not exist", hint=f"paths are relative to {Path.cwd()}"
            )
    python = interpreter or sys.executable
    directory = cache_directory("requirements") / _key(Path(file), packages, python)
    # Name the directory "site-packages", so that its modules count as installed packages and are
    # not shipped as the program's own modules.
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
    """Read a requirements file and inline the files that it includes (`-r base.txt`).

    The result can be shipped as a single file. Constraints (`-c versions.txt`) cannot be mixed with
    requirements, so they are encoded in a data URL that `pip_install` decodes. Includes that cannot
    be resolved here are left for pip to report.

    Args:
        file: An existing requirements file.
        within: The chain of files that include `file`, used to detect cycles.
        constrains: Whether `file` contains constraints. If so, the files that it includes are also
            treated as constraints.
    """
    within = (*within, file.resolve())
    lines = []
    for line in file.read_bytes().splitlines():
        included = _INCLUDES.match(line)
        included_file = file.parent / os.fsdecode(included[2]) if included else file
        if included and included_file.is_file() and included_file.resolve() not in within:
            starts_constraints = not constrains and included[1] is not None
            line = read_requirements(
                included_file, within, constrains=constrains or starts_constraints
            ).rstrip()
            if starts_constraints:
                line = f"--constraint {CONSTRAINTS_URL}{quote(line)}".encode()
        lines.append(line)
    return b"\n".join(lines) + b"\n"


def upload_requirements(directory: Path, store: FileStore) -> str:
    """Archive installed requirements in a file store and return the archive's SHA-256.

    `directory` is a result of `install_requirements`. An archive that is already in the store is
    reused.

    Raises:
        ClusterError: If the archive cannot be written to the store.
    """
    digest_file = directory.with_name(f"{directory.name}.sha256")
    sha256 = digest_file.read_text() if digest_file.exists() else ""
    if sha256 and store.has(sha256, PACKED_SUFFIX):
        return sha256
    byte_code = directory.parent / "byte-code"
    byte_code.mkdir(exist_ok=True)
    members = list(_members(directory, byte_code))
    with tempfile.NamedTemporaryFile(dir=directory.parent, prefix="packing-") as packed:
        written = write_archive(members, Path(packed.name))
        store.keep(written.sha256, PACKED_SUFFIX, Path(packed.name), "the job's requirements")
    partial = digest_file.with_name(f"{digest_file.name}.{os.getpid()}")
    partial.write_text(written.sha256)
    partial.rename(digest_file)
    return written.sha256


def _members(directory: Path, byte_code: Path) -> Iterator[Member]:
    for root, directories, files in os.walk(directory):
        directories[:] = [
            subdirectory for subdirectory in directories if subdirectory != "__pycache__"
        ]
        for file in files:
            path = Path(root, file)
            name = path.relative_to(directory).as_posix()
            yield Member(name, path.read_bytes, os.access(path, os.X_OK))
            if file.endswith(".py"):
                code = compiled(path, path.read_bytes(), byte_code)
                if code is not None:
                    yield Member(cache_name(name), functools.partial(bytes, code))


def _pip(python: str, file: str, packages: str | None, target: Path) -> None:
    print_to_stderr(f"installing the requirements in {file} (first use only) ...")
    directory = Path(packages) if packages is not None else None
    error_output = pip_install(python, Path(file), directory, target / "site")
    if error_output is not None:
        shutil.rmtree(target, ignore_errors=True)
        raise ProgramError(
            f"the requirements in {file} cannot be installed",
            detail=error_output[-4000:],
            hint=f"pip is not available; install it with {python} -m ensurepip"
            if "No module named pip" in error_output
            else "check the names and versions, or specify a package directory with -pyreq "
            "FILE#DIR",
        )


def _key(file: Path, packages: str | None, python: str) -> str:
    digest = hashlib.sha256(read_requirements(file))
    digest.update(python.encode())
    for path in sorted(Path(packages).iterdir()) if packages else ():
        digest.update(f"{path.name}:{path.stat().st_size}".encode())
    return digest.hexdigest()[:32]
