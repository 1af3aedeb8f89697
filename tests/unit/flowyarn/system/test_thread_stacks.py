import subprocess
import sys

import pytest

#: Prints the stack sizes of a Python thread and a native thread, in MiB.
PROGRAM = """
import ctypes, sys, threading
from flowyarn.system.thread_stacks import shrink_native_stacks

libc = ctypes.CDLL(None)
libc.pthread_self.restype = ctypes.c_void_p

def report(_=None):
    attributes, size = (ctypes.c_long * 16)(), ctypes.c_size_t()
    libc.pthread_getattr_np(ctypes.c_void_p(libc.pthread_self()), attributes)
    libc.pthread_attr_getstacksize(attributes, ctypes.byref(size))
    print(size.value >> 20)

threading.stack_size(int(sys.argv[1]) << 20)
shrink_native_stacks()
thread = threading.Thread(target=report)
thread.start()
thread.join()
native, start = ctypes.c_void_p(), ctypes.CFUNCTYPE(None, ctypes.c_void_p)(report)
libc.pthread_create(ctypes.byref(native), None, start, None)
libc.pthread_join(native, None)
"""


@pytest.mark.parametrize(
    ("environ", "configured_mib", "expected_mib"),
    [({}, 0, [8, 8]), ({"CONTAINER_ID": "c"}, 0, [8, 1]), ({"CONTAINER_ID": "c"}, 64, [64, 1])],
)
def test_only_native_threads_in_containers_get_smaller_stacks(
    environ: dict[str, str], configured_mib: int, expected_mib: list[int]
) -> None:
    command = ["/bin/sh", "-c", 'ulimit -s 8192; exec "$@"', "sh", sys.executable, "-c", PROGRAM]
    output = subprocess.check_output([*command, str(configured_mib)], env=environ)
    assert list(map(int, output.split())) == expected_mib
