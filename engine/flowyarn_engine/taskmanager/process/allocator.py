"""How the C library keeps memory in processes that run tasks.

Blocks and frames of some MiB come and go all the time. By default the library maps and unmaps each
of them and the kernel clears its pages anew: a sixth of a million faults for 10 million records.
With these settings it keeps up to some 32 MiB of free heap instead.
"""

from __future__ import annotations

from typing import Final

#: Parameters of `mallopt` (malloc.h): environment variable, number of the parameter, value in
#: bytes.
_SETTINGS: Final = (
    ("MALLOC_MMAP_THRESHOLD_", -3, 8 << 20),
    ("MALLOC_TRIM_THRESHOLD_", -1, 32 << 20),
    ("MALLOC_TOP_PAD_", -2, 4 << 20),
)


def variables() -> dict[str, str]:
    """The settings as environment variables, for processes that are started."""
    return {name: str(value) for name, _, value in _SETTINGS}


def tune() -> None:
    """Apply the settings to this process, where the C library is glibc."""
    import ctypes

    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        for _, parameter, value in _SETTINGS:
            mallopt(parameter, value)
