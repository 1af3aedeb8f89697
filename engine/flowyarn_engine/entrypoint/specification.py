"""What the client has said about the application: application.json beside the JobManager."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import APPLICATION_FILE


@dataclass(frozen=True, kw_only=True)
class Specification:
    """The application as its client wants it.

    Attributes:
        mode: "session", "per-job" or "application".
        base_url: of `.flowyarn/` of the user; see application_directory.py.
        staging_url: The parent of the directory with the application's uploaded files.
        archives: The URLs of the shared archives that the application's containers need.
        name: of the application.
        attached: the client waits for the job's end, and fetches its results.
        minimum_task_managers: how many TaskManagers there are at least (`-n`).
        worker_memory_mib: of a TaskManager's container.
        program: what runs in application mode: FLOWYARN_PROGRAM and FLOWYARN_CONTEXT, as objects.
    """

    mode: str
    base_url: str = ""
    staging_url: str = ""
    archives: tuple[str, ...] = ()
    name: str = ""
    attached: bool = False
    minimum_task_managers: int = 0
    worker_memory_mib: int = 0
    program: Mapping[str, Any] = field(default_factory=dict)

    @staticmethod
    def read(directory: Path) -> Specification:
        """The specification in a container's directory.

        Raises:
            ClusterError: there is none, or it is none.
        """
        path = directory / APPLICATION_FILE
        try:
            said = json.loads(path.read_text())
            return Specification(
                mode=str(said["mode"]),
                base_url=str(said["base-url"]),
                staging_url=str(said.get("staging-url") or ""),
                archives=tuple(said.get("archives") or ()),
                name=str(said.get("name") or ""),
                attached=bool(said.get("attached")),
                minimum_task_managers=int(said.get("minimum-task-managers") or 0),
                worker_memory_mib=int(said.get("task-manager", {}).get("memory-mib") or 0),
                program=said.get("program") or {},
            )
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise ClusterError(f"{path} cannot be understood", detail=repr(error)) from error

    def minimum_workers(self, configuration: Configuration) -> int:
        """How many TaskManagers are kept: `-n`, or what slotmanager.number-of-slots.min demands."""
        slots = configuration.get(options.TASK_SLOTS)
        by_slots = -(-configuration.get(options.SLOTS_MIN) // slots)
        return max(self.minimum_task_managers, by_slots)
