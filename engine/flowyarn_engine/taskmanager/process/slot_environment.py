"""The Python environment of a job, entered by a process of it: `sys.path`, archives, files.

What the processes of a job share (packages, unpacked archives) is there already, made by
`job_environments`. What travelled as blobs lies in the blob directory, named by sha256; here it
gets its names back, below the process's own work directory.
"""

from __future__ import annotations

import contextlib
import importlib
import io
import os
import site
import sys
import time
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path

from flowyarn.errors import InputError
from flowyarn.hadoop.application_directory import SHIPPED_VARIABLE
from flowyarn.pyflink_names import stand_in_for_pyflink
from flowyarn.system.cloudpickle_io import loads
from flowyarn.system.process_settings import LoggerSettings, ProcessSettings
from flowyarn.system.protected_libraries import load_own_libraries
from flowyarn_engine.graph.job_graph_pb2 import CachedFile, Environment
from flowyarn_engine.state.pickling import program_classes


def prepare(
    environment: Environment, load_blob: Callable[[str], bytes], work_dir: Path
) -> Mapping[str, LoggerSettings]:
    """Change this process so that it can import what the job ships, and has the program's settings.

    Args:
        environment: of the job.
        load_blob: gives a blob by its digest.
        work_dir: exists, and belongs to this process.

    Returns:
        How the program's loggers are set.
    """
    if environment.variables:
        _set_variables(environment.variables)
    load_own_libraries()
    stand_in_for_pyflink()  # user functions may import pyflink when they are called, not before
    if environment.local_paths:
        known = set(environment.local_paths)
        sys.path[:] = [
            *environment.local_paths,
            *(directory for directory in sys.path if directory not in known),
        ]
    if environment.packages_directory:
        _add_packages(environment.packages_directory)
    if environment.python_executable:
        # Functions written for PyFlink look for the interpreter in this variable.
        os.environ["python"] = environment.python_executable  # noqa: SIM112
    python_files = [
        _place(described, index, load_blob, work_dir)
        for index, described in enumerate(environment.python_files)
    ]
    sys.path[:0] = python_files
    if environment.archives_directory:
        for path in Path(environment.archives_directory).iterdir():
            (work_dir / path.name).symlink_to(path)
    for name in filter(None, os.environ.get(SHIPPED_VARIABLE, "").split("/")):
        # A file of the job's own has precedence over one shipped with the cluster.
        with contextlib.suppress(FileExistsError):
            (work_dir / name).symlink_to(Path(os.environ["PWD"], name))
    os.chdir(work_dir)
    if environment.working_directory and not environment.archives:
        # Relative paths mean the same as in the program if its working directory exists on this
        # machine.
        with contextlib.suppress(OSError):
            os.chdir(environment.working_directory)
    program_classes(environment.classes, lambda digest: loads(load_blob(digest)))
    if not environment.settings:
        return {}
    settings: ProcessSettings = loads(load_blob(environment.settings))
    settings.apply()
    return settings.loggers


def needs_own_process(environment: Environment) -> bool:
    """Whether `prepare` would change more than a program's own process should be changed."""
    return bool(
        environment.python_files
        or environment.archives
        or environment.requirements
        or environment.python_executable
    )


def cached_files(
    files: list[CachedFile], load_blob: Callable[[str], bytes], work_dir: Path
) -> dict[str, str]:
    """Name -> local path of every file registered with `env.register_cached_file`."""
    paths = {}
    for file in files:
        if file.path and "://" not in file.path:
            paths[file.name] = file.path
            continue
        local = work_dir / "cached-files" / file.name
        local.parent.mkdir(parents=True, exist_ok=True)
        local.write_bytes(load_blob(file.blob) if file.blob else _read_url(file.path))
        if file.executable:
            local.chmod(0o755)
        paths[file.name] = str(local)
    return paths


def encoded(variables: Mapping[str, str]) -> bytes:
    """Environment variables as `Environment.variables`."""
    return b"".join(os.fsencode(f"{name}={value}\0") for name, value in variables.items())


def _set_variables(variables: bytes) -> None:
    os.environ.clear()
    for part in variables.split(b"\0")[:-1]:
        name, _, value = part.partition(b"=")
        os.environb[name] = value
    time.tzset()
    # Python has cached the content of directories since the zygote started.
    importlib.invalidate_caches()


def _add_packages(directory: str) -> None:
    """Put installed packages before the cluster's, as if they had been installed for good."""
    before = list(sys.path)
    site.addsitedir(directory)  # adds the directories that .pth files name, too
    sys.path[:] = [*(one for one in sys.path if one not in before), *before]
    os.environ["PATH"] = f"{directory}/bin{os.pathsep}{os.environ.get('PATH', os.defpath)}"


def _place(described: str, index: int, load_blob: Callable[[str], bytes], work_dir: Path) -> str:
    """Write a Python file under its own name, or unpack one; the directory that `sys.path` needs.

    Packages may open files beside their modules, and load libraries: neither works within a zip.
    """
    digest, name = described.split(":", 1)
    directory = work_dir / "python-files" / str(index)
    directory.mkdir(parents=True, exist_ok=True)
    data = load_blob(digest)
    if name.endswith(".py"):
        (directory / Path(name).name).write_bytes(data)
        return str(directory)
    try:
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            archive.extractall(directory)
    except zipfile.BadZipFile as error:
        raise InputError(
            f"the Python file {name} cannot be unpacked",
            detail=str(error),
            hint="it was named with -pyfs or add_python_file; zip, whl and egg files are zips",
        ) from error
    return str(directory)


def _read_url(url: str) -> bytes:
    import fsspec

    with fsspec.open(url, "rb") as file:
        data: bytes = file.read()
    return data
