"""Messages on standard error, and replacements for closed standard streams."""

from __future__ import annotations

import contextlib
import os
import sys

from flowyarn.system.text import printable


def print_to_stderr(text: str) -> None:
    """Print a message of one or more lines to standard error.

    Control characters are escaped, because the message may quote untrusted input such as a
    cluster's response or a job name.
    """
    # Flush stdout first to keep the output in order, because stdout and stderr may be the same
    # terminal.
    if sys.stdout is not None:
        with contextlib.suppress(OSError):  # a closed standard output is reported elsewhere
            sys.stdout.flush()
    print(printable(text, lines=True), file=sys.stderr, flush=True)


def open_missing_streams() -> None:
    """Open /dev/null for standard streams that were closed at startup (`flow run job.py >&-`).

    Python sets such streams to None and leaves their file descriptors free. Without this function,
    the next file to be opened would reuse the descriptor. That file would then receive the output
    that other processes write to the stream.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            stream = open(os.devnull, mode)  # noqa: SIM115 - as long as the process
            os.set_inheritable(stream.fileno(), True)
            setattr(sys, name, stream)
            setattr(sys, f"__{name}__", stream)
