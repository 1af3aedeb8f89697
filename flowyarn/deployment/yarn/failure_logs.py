"""Retrieval of the last JobManager log lines of a failed application."""

from __future__ import annotations

from urllib.parse import urlsplit

from flowyarn.deployment.yarn.logs.node_manager import NodeManager
from flowyarn.deployment.yarn.resource_manager import ApplicationReport
from flowyarn.errors import ClusterError

#: The logs that may explain a failure, in order of preference. The first non-empty log is shown.
_FILES = ("jobmanager.err", "jobmanager.log", "application.driver.log", "application.master.log")
_BYTES, _LINES = 4096, 12


def failure_log_tail(user: str, report: ApplicationReport) -> str:
    """Return the tail of the most relevant log, or "" if no log can be read.

    The logs are read from the NodeManager, which serves a container's logs until they are
    aggregated.

    Args:
        user: The user on whose behalf the logs are requested.
        report: The report of the failed application.
    """
    page = urlsplit(report.logs)
    container = next((part for part in reversed(page.path.split("/")) if "container_" in part), "")
    if not container:
        return ""
    node = NodeManager(f"{page.scheme}://{page.netloc}", user)
    try:
        sizes = {file.name: file.size for file in node.files(container)}
        for name in _FILES:
            size = sizes.get(name, 0)
            data = (
                b"".join(node.read(container, name, max(0, size - _BYTES), size)) if size else b""
            )
            lines = [line for line in data.decode(errors="replace").splitlines() if line.strip()]
            if lines:
                return f"last lines of {name}:\n" + "\n".join(lines[-_LINES:])
    except ClusterError:
        pass  # the log only adds detail to the application's error message
    return ""
