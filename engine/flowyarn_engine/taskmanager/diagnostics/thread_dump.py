"""Thread dumps of this process in the format of Flink's REST API."""

from __future__ import annotations

import sys
import threading
import traceback


def thread_infos() -> list[dict[str, str]]:
    """Return the name and stack of every thread in this process, outermost call first.

    The stack string repeats the thread name, because clients concatenate the strings of all
    threads.
    """
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    infos = []
    for ident, frame in sys._current_frames().items():
        name = names.get(ident, str(ident))
        text = f'"{name}"\n{"".join(traceback.format_stack(frame))}\n'
        infos.append({"threadName": name, "stringifiedThreadInfo": text})
    return infos
