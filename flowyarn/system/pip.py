"""Installation of a job's requirements with pip, on the client and on cluster nodes."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Final
from urllib.parse import unquote_to_bytes

from flowyarn.system.shipped_glibc import on_same_glibc

_SOURCES: Final = (".tar.gz", ".tgz", ".zip")
#: The data URL prefix (RFC 2397) for pip constraints that are embedded in a requirements file, as
#: `--constraint data:,...`. pip does not support such URLs, so `pip_install` writes the constraints
#: to files first.
CONSTRAINTS_URL: Final = "data:,"


def pip_install(python: str, requirements: Path, packages: Path | None, target: Path) -> str | None:
    """Install the packages of a requirements file into a directory.

    Args:
        python: The interpreter that will import the packages.
        requirements: The requirements file. It may contain inline constraints (see
            `CONSTRAINTS_URL`).
        packages: A directory to use as the only package source, or None to use pip's index.
        target: The installation directory, which is created if necessary.

    Returns:
        The output of pip if it failed, or None on success.
    """
    target.mkdir(parents=True, exist_ok=True)
    command = [*_pip(python), "install", "--quiet", "--no-input", "--target", str(target)]
    if packages is not None:
        command += ["--no-index", "--find-links", str(packages)]
        command += [
            "--find-links",
            str(_build_wheels(python, packages, target.with_name("wheels"))),
        ]
    done = subprocess.run(
        [*command, *_requirements_options(requirements, target)],
        capture_output=True,
        text=True,
        check=False,
    )
    return (done.stderr or done.stdout).strip() if done.returncode else None


def _pip(python: str) -> list[str]:
    # -P stops Python from running an untrusted pip.py in the working directory.
    return [*on_same_glibc(python), "-P", "-m", "pip"]


def _requirements_options(requirements: Path, target: Path) -> list[str]:
    """Return pip's options for a requirements file, extracting inline constraints.

    The constraints are written to files in the parent directory of `target`.
    """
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


def _build_wheels(python: str, packages: Path, wheels: Path) -> Path:
    """Build wheels from the source distributions and return the wheel directory.

    Build dependencies such as setuptools are rarely in `packages`, so the build may use the index.
    Build failures are ignored, because the installation reports anything that is missing.
    """
    sources = [str(path) for path in packages.iterdir() if path.name.endswith(_SOURCES)]
    wheels.mkdir(parents=True, exist_ok=True)
    if sources:
        command = [*_pip(python), "wheel", "--quiet", "--no-input", "--no-deps"]
        subprocess.run(
            [*command, "--wheel-dir", str(wheels), *sources], capture_output=True, check=False
        )
    return wheels
