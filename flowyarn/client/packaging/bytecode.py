"""Precompilation of the bytecode that is shipped with a Python environment.

The directories that YARN localizes on the nodes are read-only, so Python cannot cache bytecode
there.
"""

from __future__ import annotations

import importlib.util
import marshal
import os
import sys
from pathlib import Path
from types import CodeType
from typing import Final

#: The flags of a .pyc file with an unchecked hash: Python uses it without comparing it to the
#: source.
_FLAGS: Final = (0b01).to_bytes(4, "little")
_HEADER_BYTES: Final = 16


def cache_name(module: str) -> str:
    """Return the bytecode path of a module: `a/__pycache__/b.cpython-311.pyc` for `a/b.py`."""
    directory, _, name = module.rpartition("/")
    stem = name.removesuffix(".py")
    return (
        f"{directory}{'/' * bool(directory)}__pycache__/{stem}.{sys.implementation.cache_tag}.pyc"
    )


def compiled(source: Path, data: bytes, cache: Path) -> bytes | None:
    """Return the contents of a .pyc file that Python loads without checking the source.

    Args:
        source: The module's path. Its existing bytecode is reused if it is up to date.
        data: The source code.
        cache: The directory in which newly compiled bytecode is cached.

    Returns:
        The bytecode, or None if the source does not compile, for example because it is a template
        or targets another Python version.
    """
    digest = importlib.util.source_hash(data)
    header = importlib.util.MAGIC_NUMBER + _FLAGS + digest
    body = _existing_bytecode(source, digest)
    if body is not None:
        return header + body
    cache_file = cache / f"{sys.implementation.cache_tag}-{digest.hex()}"
    try:
        return header + cache_file.read_bytes()
    except FileNotFoundError:
        pass
    try:
        code: CodeType = compile(data, source.name, "exec", dont_inherit=True)
    except (SyntaxError, ValueError):
        return None
    # The code object needs no full source path, because the interpreter sets the path when it loads
    # the .pyc file.
    body = marshal.dumps(code)
    partial = cache_file.with_name(f"{cache_file.name}.{os.getpid()}")
    partial.write_bytes(body)
    partial.rename(cache_file)
    return header + body


def _existing_bytecode(source: Path, digest: bytes) -> bytes | None:
    """Return the bytecode that Python has cached for a source file, if it is up to date."""
    try:
        path = importlib.util.cache_from_source(str(source), optimization="")
        with open(path, "rb") as file:
            data = file.read()
        status = os.stat(source)
    except (OSError, NotImplementedError):
        return None
    if data[:4] != importlib.util.MAGIC_NUMBER:
        return None
    if int.from_bytes(data[4:8], "little"):
        fresh = data[8:_HEADER_BYTES] == digest
    else:
        times = [int(status.st_mtime) & 0xFFFFFFFF, status.st_size & 0xFFFFFFFF]
        fresh = data[8:_HEADER_BYTES] == b"".join(time.to_bytes(4, "little") for time in times)
    return data[_HEADER_BYTES:] if fresh else None
