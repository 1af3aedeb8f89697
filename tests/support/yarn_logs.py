"""The lines of an application's logs, as `flow logs` and Hadoop's `yarn logs` print them."""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Any

from hadoop import User

Lines = dict[tuple[str, str], list[str]]


def by_file(lines: list[dict[str, Any]]) -> Lines:
    files: Lines = defaultdict(list)
    for line in lines:
        files[line["container"], line["file"]].append(line["line"])
    return files


def yarn_logs(user: User, application_id: str) -> Lines:
    """Return the output of `yarn logs`, grouped by container and file."""
    done = user.run("yarn", "logs", "-applicationId", application_id)
    assert done.returncode == 0, done.stderr
    files: Lines = {}
    pattern = r"Container: (\S+) on .*?\nLogType:(\S+)\n.*?LogContents:\n(.*?)\nEnd of LogType:"
    for container, name, text in re.findall(pattern, done.stdout, re.DOTALL):
        if lines := text.removesuffix("\n").split("\n") if text else []:
            files[container, name] = lines
    return files


OF_YARN = ("launch_container.sh", "directory.info", "prelaunch.out", "prelaunch.err")


def of_flow(lines: Lines) -> Lines:
    return {key: texts for key, texts in lines.items() if key[1] not in OF_YARN}
