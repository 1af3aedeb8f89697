"""Builds of extensions with sanitizers, and the processes that run cases on them."""

from __future__ import annotations

import importlib
import itertools
import os
import random
import subprocess
import sys
import sysconfig
import time
from pathlib import Path
from typing import Final

from tests.fuzz.targets import TARGETS

ROOT: Final = Path(__file__).parents[2]
SOURCES: Final = ROOT / "flowyarn" / "native"

# Without optimization, the build is several times as fast, and no access is optimized away.
_FLAGS: Final = (
    *("-shared", "-fPIC", "-O0", "-g1"),
    *("-fsanitize=address,undefined,float-cast-overflow", "-fno-sanitize-recover=all"),
)
_SEED_FILE: Final = "seed"


def build(source: Path, directory: Path, *flags: str) -> None:
    """Compile a Cython module of `flowyarn.native` into `directory`, with further flags for gcc."""
    translated = directory / f"{source.stem}.c"
    module = f"flowyarn.native.{source.stem}"
    cython = [sys.executable, "-m", "cython", "--module-name", module, "-I", str(SOURCES)]
    subprocess.run([*cython, "-o", translated, source], check=True)
    includes = [f"-I{sysconfig.get_path('include')}", f"-I{SOURCES}"]
    library = directory / f"{source.stem}{sysconfig.get_config_var('EXT_SUFFIX')}"
    subprocess.run(["gcc", *_FLAGS, *flags, *includes, translated, "-o", library], check=True)


def run(name: str, directory: Path, seed: int, cases: int | None, seconds: float) -> int | None:
    """Run the cases of a target from `seed` on, and return the seed of a case that fails."""
    (directory / _SEED_FILE).write_text(str(seed))
    if run_module(__name__, name, directory, seed, cases or 0, seconds):
        return None
    return int((directory / _SEED_FILE).read_text())


def run_module(module: str, *arguments: object) -> bool:
    """Run a Python module with the sanitizers' runtime, and return whether it succeeded."""
    # Python itself has no sanitizer, so the runtime must be loaded first. The runtime intercepts
    # the C++ exceptions of Arrow, for which it needs the C++ library at startup.
    libraries = [
        subprocess.check_output(["gcc", f"-print-file-name={library}"], text=True).strip()
        for library in ("libasan.so", "libstdc++.so.6")
    ]
    environment = {
        **os.environ,
        "LD_PRELOAD": " ".join(libraries),
        "ASAN_OPTIONS": "detect_leaks=0:allocator_may_return_null=1:malloc_context_size=2"
        ":quarantine_size_mb=16",
        "UBSAN_OPTIONS": "print_stacktrace=1",
        # The sanitizer knows only the bounds of blocks that come from malloc.
        "PYTHONMALLOC": "malloc",
        "ARROW_DEFAULT_MEMORY_POOL": "system",
        "PYTHONHASHSEED": "0",
    }
    command = [sys.executable, "-m", module, *map(str, arguments)]
    return subprocess.run(command, env=environment, cwd=ROOT, check=False).returncode == 0


def load(extension: str, directory: Path) -> None:
    """Replace an extension with its build in `directory`, in a process of `run_module`."""
    from flowyarn import native

    native.__path__.insert(0, str(directory))
    from flowyarn.native import compiled  # imports `kernel`, so the path must be set first

    module = compiled.extension(extension)
    assert module is not None, f"cannot load {extension}"
    library = Path(str(module.__file__))
    assert library.parent == directory, f"{library} is not the build in {directory}"
    for symbol in (b"__asan_report_", b"__ubsan_handle_"):
        assert symbol in library.read_bytes(), f"{library} was built without a sanitizer"
    # Programs that this process starts, such as Kafka's JVM, must run without the sanitizers.
    del os.environ["LD_PRELOAD"]


def _run_cases(name: str, directory: Path, first_seed: int, cases: int, seconds: float) -> None:
    target = TARGETS[name]
    load(target.extension, directory)
    module_name, function_name = target.check.split(":")
    check = getattr(importlib.import_module(module_name), function_name)
    deadline = time.monotonic() + seconds
    with (directory / _SEED_FILE).open("wb", buffering=0) as seed_file:
        for count in itertools.count(1):
            seed = first_seed + count - 1
            os.pwrite(seed_file.fileno(), b"%20d" % seed, 0)  # a sanitizer ends the process at once
            check(random.Random(seed))
            if count == cases or (not cases and time.monotonic() > deadline):
                print(f"{name}: {count} cases passed, from seed {first_seed}")
                return


if __name__ == "__main__":
    _run_cases(
        sys.argv[1], Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]), float(sys.argv[5])
    )
