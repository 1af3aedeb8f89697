"""What the threads of this process are at, in the words that Flink's REST uses."""

from __future__ import annotations

import sys
import threading
import traceback


def thread_infos() -> list[dict[str, str]]:
    """Every thread of this process with its stack, the outermost call first.

    The name stands in the text too: clients join the texts of all threads.
    """
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    infos = []
    for ident, frame in sys._current_frames().items():
        name = names.get(ident, str(ident))
        text = f'"{name}"\n{"".join(traceback.format_stack(frame))}\n'
        infos.append({"threadName": name, "stringifiedThreadInfo": text})
    return infos
