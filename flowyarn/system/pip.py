"""Installing a job's requirements with pip, on the client and on the nodes."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Final
from urllib.parse import unquote_to_bytes

_SOURCES: Final = (".tar.gz", ".tgz", ".zip")
#: The prefix of constraints that are passed as text, not as a file (RFC 2397); pip itself does not
#: support such URLs.
CONSTRAINTS_URL: Final = "data:,"


def pip_install(python: str, requirements: Path, packages: Path | None, target: Path) -> str | None:
    """Install what a requirements.txt names into a directory.

    Args:
        python: the interpreter that will import it.
        requirements: the file; its constraints may stand in it (CONSTRAINTS_URL).
        packages: a directory of packages, the only ones taken; None for pip's index.
        target: made, or added to.

    Returns:
        What pip said where it failed; None where it did not.
    """
    target.mkdir(parents=True, exist_ok=True)
    command = [*_pip(python), "install", "--quiet", "--no-input", "--target", str(target)]
    if packages is not None:
        command += ["--no-index", "--find-links", str(packages)]
        command += ["--find-links", str(_built(python, packages, target.with_name("wheels")))]
    done = subprocess.run(
        [*command, *_named(requirements, target)], capture_output=True, text=True, check=False
    )
    return (done.stderr or done.stdout).strip() if done.returncode else None


def _pip(python: str) -> list[str]:
    # With -P Python does not run a pip.py in the working directory, where anybody may have put one.
    return [python, "-P", "-m", "pip"]


def _named(requirements: Path, target: Path) -> list[str]:
    """pip's options for a requirements.txt, whose constraints get files beside `target`."""
    line = re.compile(rb"^--constraint " + CONSTRAINTS_URL.encode() + rb"(.*)$", re.MULTILINE)
    text = requirements.read_bytes()
    options = []
    for number, constraints in enumerate(line.findall(text)):
        file = target.with_name(f"constraints-{number}.txt")
        file.write_bytes(unquote_to_bytes(constraints))
        options += ["-c", str(file)]
    if options:
        requirements = target.with_name("requirements.txt")
        requirements.write_bytes(line.sub(b"", text))
    return [*options, "-r", str(requirements)]


def _built(python: str, packages: Path, wheels: Path) -> Path:
    """A directory with the wheels of the source packages.

    What building takes (setuptools, say) is seldom in the directory: it may come from the index.
    Where it cannot, installing tells what is missing.
    """
    sources = [str(path) for path in packages.iterdir() if path.name.endswith(_SOURCES)]
    wheels.mkdir(parents=True, exist_ok=True)
    if sources:
        command = [*_pip(python), "wheel", "--quiet", "--no-input", "--no-deps"]
        subprocess.run(
            [*command, "--wheel-dir", str(wheels), *sources], capture_output=True, check=False
        )
    return wheels
