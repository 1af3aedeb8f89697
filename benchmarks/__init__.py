"""flowyarn's benchmarks. README.md describes the suites and the command line."""

import sys
from pathlib import Path

ROOT = Path(__file__).parents[1]

# The suites start servers and clusters with the modules that the tests use.
sys.path.append(str(ROOT / "tests" / "support"))
