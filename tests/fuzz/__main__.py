"""The command line of `scripts/fuzz`."""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
from pathlib import Path

from tests.fuzz import sanitized
from tests.fuzz.targets import TARGETS


def main() -> int:
    """Fuzz the selected targets, and return the exit status."""
    parser = argparse.ArgumentParser("scripts/fuzz", description="Fuzz the compiled parsers.")
    parser.add_argument("target", nargs="?", choices=list(TARGETS), help="Default: all targets.")
    parser.add_argument("--minutes", type=float, default=1, help="Total duration. Default: 1.")
    parser.add_argument("--cases", type=int, help="Number of cases per target, instead of a time.")
    parser.add_argument("--seed", type=int, help="Seed of the first case. Default: random.")
    arguments = parser.parse_args()
    names = [arguments.target] if arguments.target else list(TARGETS)
    seed = random.randrange(10**12) if arguments.seed is None else arguments.seed
    seconds = arguments.minutes * 60 / len(names)
    status = 0
    with tempfile.TemporaryDirectory(prefix="flowyarn-fuzz-") as directory:
        for extension in sorted({TARGETS[name].extension for name in names}):
            sanitized.build(sanitized.SOURCES / f"{extension}.pyx", Path(directory))
        for name in names:
            failed_seed = sanitized.run(name, Path(directory), seed, arguments.cases, seconds)
            if failed_seed is not None:
                print(f"{name} failed; to reproduce it, run:", flush=True)
                print(f"    scripts/fuzz {name} --seed {failed_seed} --cases 1", flush=True)
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
