"""Libraries that a job's own packages cannot override."""

from __future__ import annotations

import importlib
from typing import Final

#: Libraries used for inter-process communication and key hashing. All processes need the same
#: version, so a job's packages never replace them. For all other libraries (such as numpy, pyarrow
#: and fsspec), the job's version takes precedence over the version installed with flowyarn.
_NAMES: Final = ("google.protobuf.message", "cloudpickle", "mmh3", "msgspec")


def load_protected_libraries() -> None:
    """Import the protected libraries. Call this before adding job paths to `sys.path`."""
    for name in _NAMES:
        importlib.import_module(name)
