"""Smaller stacks for the threads of native libraries, where address space is limited.

Each thread reserves `ulimit -s` (usually 8 MiB) of address space, which YARN counts as virtual
memory. gRPC starts threads by the number of cores, and librdkafka by the number of brokers.
"""

from __future__ import annotations

import ctypes
import os
import threading
from functools import cache
from typing import Final

NATIVE_STACK_BYTES: Final = 1 << 20
#: More than the size of `pthread_attr_t` on any architecture.
_ATTRIBUTE_WORDS: Final = 16


@cache
def shrink_native_stacks() -> None:
    """Lower the default stack size of new native threads if this process runs in a YARN container.

    The main thread, Python's threads and programs that this process starts keep their stack size.
    """
    libc = ctypes.CDLL(None)
    if "CONTAINER_ID" not in os.environ or not hasattr(libc, "pthread_setattr_default_np"):
        return
    attributes, size = (ctypes.c_long * _ATTRIBUTE_WORDS)(), ctypes.c_size_t()
    if libc.pthread_getattr_default_np(attributes):
        return
    libc.pthread_attr_getstacksize(attributes, ctypes.byref(size))
    if size.value > NATIVE_STACK_BYTES:
        # Python has no function that only reads its setting.
        if configured_bytes := threading.stack_size(size.value):
            threading.stack_size(configured_bytes)
        libc.pthread_attr_setstacksize(attributes, ctypes.c_size_t(NATIVE_STACK_BYTES))
        libc.pthread_setattr_default_np(attributes)
    libc.pthread_attr_destroy(attributes)
