"""A TaskManager in a pod: `python -m flowyarn_engine.entrypoint.kubernetes.task_manager`."""

from __future__ import annotations

import asyncio
import sys

from flowyarn.common.configuration import Configuration
from flowyarn_engine.entrypoint import task_manager
from flowyarn_engine.entrypoint.kubernetes.pod import KubernetesPod
from flowyarn_engine.entrypoint.process import run_process


async def serve(configuration: Configuration, stop: asyncio.Event) -> None:
    """Run a TaskManager until `stop` is set or the JobManager shuts it down.

    If the connection to the JobManager is lost, the TaskManager tries to reconnect. It stops if it
    cannot reconnect within the registration timeout.
    """
    pod = KubernetesPod.current()
    pod_configuration = task_manager.requested_by_job_manager(
        configuration, host=pod.ip, directory=pod.directory, secret=pod.copy_secret()
    )
    await task_manager.serve(pod_configuration, stop, near=False, is_alone=True, host_name=pod.node)


def main() -> int:
    """Run the TaskManager process and return its exit code."""
    return run_process("taskmanager", serve)


if __name__ == "__main__":
    sys.exit(main())
