"""The environment variables that keep a container's virtual memory small.

YARN limits the address space of a container's processes. With their defaults, the JVM, allocators
and thread pools reserve gigabytes that they never use, more on a node with many cores. A variable
that the user sets with `containerized.*.env.*` always takes precedence.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import Final

from flowyarn.system.c_locale import c_locale_variables

#: Options for mostly idle JVMs: less compilation, and class data sharing.
LIGHTWEIGHT_JAVA_OPTIONS: Final = "-XX:TieredStopAtLevel=1 -XX:-UsePerfData -Xshare:auto"
SERIAL_GC: Final = "-XX:+UseSerialGC"
#: By default, the JVM reserves 1 GiB for classes and up to 240 MiB for compiled code, and sizes its
#: thread pools by the number of cores. Java 8 before update 191 lacks `ActiveProcessorCount`.
_SMALL_JVM: Final = (
    "-XX:+IgnoreUnrecognizedVMOptions -XX:CompressedClassSpaceSize=48m "
    "-XX:ReservedCodeCacheSize=32m -XX:ActiveProcessorCount=2"
)
#: SIGTERM must end skein's JVM without its shutdown hook, which would end the whole application
#: instead of only the attempt.
_NO_SIGNAL_HANDLERS: Final = "-Xrs"
#: The template of skein's web UI accesses java.util.
_OPENS: Final = "--add-opens=java.base/java.util=ALL-UNNAMED"
_ARENAS: Final = "MALLOC_ARENA_MAX"


def python_variables(user: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of a container's Python processes, including the `user` variables."""
    return {
        # glibc reserves 64 MiB per arena, and creates up to eight arenas per core.
        _ARENAS: "1",
        # Arrow's allocator reserves 1 GiB at a time.
        "MIMALLOC_ARENA_RESERVE": "32MiB",
        # NumPy's OpenBLAS reserves 40 MiB per thread. It prefers this variable to OpenMP's.
        "OPENBLAS_NUM_THREADS": user.get("OMP_NUM_THREADS", "1"),
        # The clients of HDFS, Delta Lake and Iceberg start one thread per core.
        "TOKIO_WORKER_THREADS": "2",
        **c_locale_variables(user),
        **user,
    }


def master_variables(user: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which YARN starts skein's JVM, including the `user` variables."""
    return python_variables(user) | {
        name: f"{prefix}{user.get(name, '')}{suffix}"
        for name, (prefix, suffix) in _jvm_additions(user).items()
    }


def script_start(user: Mapping[str, str], *, is_master: bool) -> str:
    """Return the shell commands that correct the variables before a container starts Python."""
    # A NodeManager appends to MALLOC_ARENA_MAX (`yarn.nodemanager.admin-env`). The result is a
    # value such as "1:1", which recent versions of glibc ignore.
    lines = [f"export {_ARENAS}={shlex.quote(python_variables(user)[_ARENAS])}"]
    # A JVM that user code starts needs its signal handlers and its default sizes. The user's value
    # is cut out of the variable, because the NodeManager has expanded references such as $PWD.
    for name, (prefix, suffix) in _jvm_additions(user).items() if is_master else ():
        if name in user:
            lines.append(f"{name}=${{{name}#{shlex.quote(prefix)}}}")
            lines.append(f"{name}=${{{name}%{shlex.quote(suffix)}}}")
        else:
            lines.append(f"unset {name}")
    return "".join(f"{line}\n" for line in lines)


def _jvm_additions(user: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return the text that only skein's JVM gets before and after the user's value, by variable."""
    options = f"{user.get('JAVA_TOOL_OPTIONS', '')} {user.get('JDK_JAVA_OPTIONS', '')}"
    # The JVM does not start with two garbage collectors.
    collector = "" if re.search(r"-XX:\+Use\w+GC\b", options) else SERIAL_GC
    arenas = f"glibc.malloc.arena_max={python_variables(user)[_ARENAS]}"
    return {
        # Java 8 reads only this variable. Later options override earlier ones.
        "JAVA_TOOL_OPTIONS": (
            f"{_SMALL_JVM} {LIGHTWEIGHT_JAVA_OPTIONS} {collector} ",
            f" {_NO_SIGNAL_HANDLERS}",
        ),
        "JDK_JAVA_OPTIONS": ("", f" {_OPENS}" if user.get("JDK_JAVA_OPTIONS") else _OPENS),
        # A NodeManager corrupts MALLOC_ARENA_MAX (see `script_start`), so set the tunable too.
        "GLIBC_TUNABLES": (f"{arenas}:" if user.get("GLIBC_TUNABLES") else arenas, ""),
    }
