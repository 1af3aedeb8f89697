"""The libraries that stay flowyarn's own, whatever a job brings along."""

from __future__ import annotations

import importlib
from typing import Final

#: Libraries that processes use to talk to each other or to hash keys. All processes need the same
#: version, so a job's own packages never replace them. All other packages of a job (numpy, pyarrow,
#: fsspec ...) come before those that flowyarn was installed with.
_NAMES: Final = ("google.protobuf.message", "cloudpickle", "mmh3", "msgspec")


def load_own_libraries() -> None:
    """Import them, before anything of a job's is on `sys.path`."""
    for name in _NAMES:
        importlib.import_module(name)
