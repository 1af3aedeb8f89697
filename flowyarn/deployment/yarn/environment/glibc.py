"""Detection of the glibc version that a packed environment requires, and the check on the nodes.

YARN does not report the glibc version of a node, so each container compares the versions in its
shell script, before Python starts.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from msgspec import Struct

from flowyarn.deployment.yarn.environment.elf import glibc_version

_FILES_SHOWN: Final = 5

# A shell script that fails if the node's glibc is too old. It also writes the error to
# `glibc.stderr`, because YARN adds log files with "stderr" in their name to the diagnostics of a
# failed container.
_CHECK: Final = """\
glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null) && glibc=${{glibc#glibc }} &&
if [ "$(printf '%s\\n' {version} "$glibc" | sort -V | head -n 1)" != {version} ]; then
    echo "error: node $NM_HOST has glibc $glibc, but the Python environment needs glibc" {reason} |
        tee "${{LOG_DIRS%%,*}}/glibc.stderr" >&2
    exit 1
fi
"""


class GlibcRequirement(Struct, frozen=True):
    """The minimum glibc version that the shipped binaries require.

    `files` names some of the binaries that need this version, for the error message.
    """

    version: str = ""
    files: tuple[str, ...] = ()

    def shell_check(self) -> str:
        """Return shell commands that fail with an explanation on a node with an older glibc."""
        if not self.version:
            return ""
        reason = (
            f"{self.version} for {', '.join(self.files)}. Submit from a machine with the nodes' "
            "operating system, or see 'Nodes with an older glibc' in the YARN guide."
        )
        return _CHECK.format(version=self.version, reason=shlex.quote(reason))


def glibc_requirement(binaries: Iterable[Path]) -> GlibcRequirement:
    """Return the combined glibc requirement of the binaries."""
    versions = {path: glibc_version(path) for path in binaries}
    highest = max(versions.values(), default=())
    names = list(dict.fromkeys(path.name for path in versions if versions[path] == highest))
    if len(names) > _FILES_SHOWN:
        names[_FILES_SHOWN:] = [f"{len(names) - _FILES_SHOWN} more files"]
    return GlibcRequirement(".".join(map(str, highest)), tuple(names))
