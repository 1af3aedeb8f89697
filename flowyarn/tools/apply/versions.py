"""Job versions, which `flow apply` compares to detect that a job has changed.

A version consists of digests of the job's program, options and environment. Pickled functions
differ from run to run, so they are not hashed. The digests instead cover the files of the program
and its modules, the arguments and options, and the files shipped with the job.
"""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import asdict

from flowyarn.tools.apply.manifest import JobSpec

if TYPE_CHECKING:
    from flowyarn_engine.graph.job_graph_pb2 import JobGraph

#: The length of a digest, in hex digits.
_DIGITS = 16


class Version(Struct, frozen=True):
    """Digests of a job's program, options and environment, used to detect a changed job."""

    program: str
    options: str
    environment: str

    def changed_since(self, other: Version) -> tuple[str, ...]:
        """Return the names of the digests, such as "program", that differ from those in `other`."""
        previous = asdict(other)
        return tuple(name for name, digest in asdict(self).items() if previous[name] != digest)


def version_of(spec: JobSpec, directory: Path, graph: JobGraph) -> Version:
    """Compute the digests that `flow apply` compares to detect that a job has changed.

    Args:
        spec: The job's declaration in the `jobs.yaml` manifest.
        directory: The base directory for the relative paths in `spec`.
        graph: The job graph that the program built.
    """
    program = directory / spec.program
    main_file = program.read_bytes() if spec.program and program.is_file() else b""
    environment = graph.environment
    files = [(file.name, file.blob or file.path) for file in graph.cached_files]
    return Version(
        program=_digest([hashlib.sha256(main_file).hexdigest(), *environment.python_files]),
        options=_slow_digest(
            [
                *(spec.args, spec.entry_class, spec.py_module, spec.parallelism),
                dict(spec.configuration),
            ],
            salt=spec.name,
        ),
        environment=_digest(
            [
                *(sorted(environment.archives), sorted(files)),
                *(environment.requirements, environment.digest, environment.python_executable),
            ]
        ),
    )


def _slow_digest(value: Any, salt: str) -> str:
    """Return an scrypt digest of a value that may contain a password.

    The JobManager exposes the digest to any client with read access, so it must resist brute-force
    attacks better than SHA-256 does.
    """
    text = json.dumps(value, sort_keys=True)
    digest = hashlib.scrypt(text.encode(), salt=salt.encode(), n=1 << 14, r=8, p=1)
    return digest.hex()[:_DIGITS]


def _digest(value: Any) -> str:
    text = json.dumps(value, sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGITS]
