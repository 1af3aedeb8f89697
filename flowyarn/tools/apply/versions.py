"""What a job is: digests of its program, its options and its environment.

The pickled functions of a job are no measure: they differ from run to run. So what they were made
from is: the files of the program and of its modules, its arguments and options, and what travels
beside it.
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

#: The number of hex digits that tell versions of a job apart.
_DIGITS = 16


class Version(Struct, frozen=True):
    """Digests of the parts of a job."""

    program: str
    options: str
    environment: str

    def changed_since(self, other: Version) -> tuple[str, ...]:
        """The parts that are not what they were."""
        then = asdict(other)
        return tuple(name for name, digest in asdict(self).items() if then[name] != digest)


def version_of(spec: JobSpec, directory: Path, graph: JobGraph) -> Version:
    """The version of a job that was built.

    Args:
        spec: its entry.
        directory: what the entry's paths are relative to.
        graph: what the program has made.
    """
    program = directory / spec.program
    main_file = program.read_bytes() if spec.program and program.is_file() else b""
    environment = graph.environment
    files = [(one.name, one.blob or one.path) for one in graph.cached_files]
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
    """A digest of what may hold a password: the JobManager tells it to whoever may look, and nobody
    should try out passwords on it at the speed of SHA-256."""
    text = json.dumps(value, sort_keys=True)
    digest = hashlib.scrypt(text.encode(), salt=salt.encode(), n=1 << 14, r=8, p=1)
    return digest.hex()[:_DIGITS]


def _digest(value: Any) -> str:
    text = json.dumps(value, sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGITS]
