"""The parts of jobs' environments that processes share: unpacked once, removed when unused.

A job may bring packages (packed by the client, or requirements to be installed here) and archives,
one of which may hold the interpreter. A child process makes each part, see `environment_builder`.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError, InputError
from flowyarn_engine.graph.job_graph_pb2 import Environment
from flowyarn_engine.rpc.versions import PYTHON_VERSION
from flowyarn_engine.taskmanager.process.environment_builder import BuildRequest, Source
from flowyarn_engine.taskmanager.process.zygote_client import child_environment

_BUILDER: Final = "flowyarn_engine.taskmanager.process.environment_builder"


class JobEnvironments:
    """Makes the parts for the first that needs them, and removes them after the last.

    Args:
        tmp_dir: where directories go; None: the system's temporary directory.
        remove_at_end: is told of the directory that has to go when this process is gone.
    """

    def __init__(self, tmp_dir: str | None, remove_at_end: Callable[[Path], None]) -> None:
        self._tmp_dir = tmp_dir
        self._remove_at_end = remove_at_end
        self._root: Path | None = None
        self._making: dict[str, asyncio.Future[Path]] = {}
        self._users: dict[str, int] = {}

    async def acquire(self, environment: Environment, blob_dir: Path) -> Environment:
        """An environment with directories and interpreter of this machine, for one more process.

        Args:
            environment: of the job.
            blob_dir: has its blobs.

        Raises:
            InputError: an archive cannot be unpacked.
            ClusterError: a part cannot be fetched or installed, or the job is of another Python;
                nothing was acquired.
        """
        submitted = environment.python_version
        if submitted and submitted != PYTHON_VERSION:
            raise ClusterError(
                f"the job was submitted from Python {submitted}, "
                f"the cluster runs Python {PYTHON_VERSION}",
                hint="what one minor version of Python pickled, another may not read: "
                "submit with the cluster's",
            )
        local = Environment()
        local.CopyFrom(environment)
        if environment.archives:
            sources = [_source(archive, environment, blob_dir) for archive in environment.archives]
            local.archives_directory = str(await self._acquire(archives=sources))
        try:
            local.python_executable = _interpreter(local)
            if environment.digest:
                packed = _source(f"{environment.digest}:packages.tar.gz:.", environment, blob_dir)
                local.packages_directory = str(await self._acquire(archives=[packed]))
            elif environment.requirements:
                local.packages_directory = str(await self._install(local, blob_dir))
        except BaseException:
            self.release(local)
            raise
        return local

    def release(self, local: Environment) -> None:
        """A process that had `acquire`'s result has ended."""
        for directory in (local.archives_directory, local.packages_directory):
            key = Path(directory).name
            if key not in self._users:
                # only directories that were fetched for jobs are counted: requirements stay on this
                # machine
                continue
            self._users[key] -= 1
            if self._users[key] == 0:
                del self._users[key]
                del self._making[key]
                shutil.rmtree(directory, ignore_errors=True)

    def close(self) -> None:
        """Remove everything."""
        if self._root is not None:
            shutil.rmtree(self._root, ignore_errors=True)

    async def _acquire(self, archives: list[Source]) -> Path:
        named = [
            f"{archive['sha256']}:{archive['name']}:{archive['target']}" for archive in archives
        ]
        key = hashlib.sha256("\n".join(named).encode()).hexdigest()[:16]
        self._users[key] = self._users.get(key, 0) + 1
        if key not in self._making:
            directory = self._directory() / key
            instructions: BuildRequest = {
                "directory": str(directory),
                "archives": archives,
                "requirements": [],
                "python": "",
            }
            self._making[key] = asyncio.ensure_future(_build(instructions))
        try:
            return await asyncio.shield(self._making[key])
        except BaseException:
            self._users[key] -= 1
            if self._users[key] == 0:
                del self._users[key]
                del self._making[key]
            raise

    async def _install(self, local: Environment, blob_dir: Path) -> Path:
        digest, name, *packages = local.requirements.split(":")
        described = [
            f"{digest}:{name}:",
            *(f"{package}:packages.zip:packages" for package in packages),
        ]
        return await _build(
            {
                "directory": "",
                "archives": [],
                "requirements": [_source(one, local, blob_dir) for one in described],
                "python": local.python_executable or sys.executable,
            }
        )

    def _directory(self) -> Path:
        if self._root is None:
            self._root = Path(tempfile.mkdtemp(prefix="flowyarn-env-", dir=self._tmp_dir))
            self._remove_at_end(self._root)
        return self._root


def _source(described: str, environment: Environment, blob_dir: Path) -> Source:
    sha256, name, target = described.split(":", 2)
    url = environment.stored.get(sha256, "")
    path = "" if url else str(blob_dir / sha256)
    return {"sha256": sha256, "name": name, "path": path, "url": url, "target": target}


def _interpreter(local: Environment) -> str:
    """Where the job's interpreter is: in one of its archives, or on every node."""
    said = local.python_executable
    if not said or not local.archives_directory or Path(said).is_absolute():
        return said
    inside = Path(local.archives_directory, said)
    if inside.exists():
        return str(inside)
    if inside.is_symlink():
        raise ClusterError(
            f"the job's interpreter {said} is a link to what is not on this node",
            detail=f"{said} -> {inside.readlink()}",
            hint="a virtual environment holds no interpreter of its own: pack it with conda-pack, "
            "or leave -pyexec away and let flowyarn ship the client's Python",
        )
    first = Path(said).parts[0]
    targets = {archive.split(":", 2)[2] for archive in local.archives}
    if any(Path(one).parts[:1] == (first,) for one in targets):
        raise ClusterError(
            f"the job's archives have no interpreter {said}",
            detail=f"they are unpacked into: {', '.join(sorted(targets))}",
            hint="-pyarch FILE#DIR -pyexec DIRECTORY/bin/python",
        )
    return said


async def _build(instructions: BuildRequest) -> Path:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", _BUILDER),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        env=child_environment(),
    )
    out, _ = await process.communicate(json.dumps(instructions).encode())
    try:
        said = json.loads(out)
    except ValueError:
        raise ClusterError(
            "a part of the job's environment cannot be made",
            detail=f"the process that makes it ended with {process.returncode}",
            hint="its standard error says more",
        ) from None
    if "directory" in said:
        return Path(said["directory"])
    error_class = InputError if said["error_class"] == "InputError" else ClusterError
    raise error_class(said["message"], detail=said["detail"], hint=said["hint"])
