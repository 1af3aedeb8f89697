"""The parsed command-line options that select a cluster and a program."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    pass


#: The configuration equivalent of the `-d` (detached) command-line option.
DETACHED: Final = {"execution.attached": "false"}


@dataclass(frozen=True, kw_only=True)
class ClusterOptions:
    """The command-line options that select and configure the cluster.

    Attributes:
        jobmanager: The value of -m.
        target: The value of -t.
        executor: The value of -e, the old name of -t.
        properties: The values of -D.
        config_dir: The value of --configDir.
        verbose: Whether -v was passed.
    """

    jobmanager: str | None = None
    target: str | None = None
    executor: str | None = None
    properties: Mapping[str, str] = field(default_factory=dict)
    config_dir: str | None = None
    verbose: bool = False


@dataclass(frozen=True, kw_only=True)
class ProgramOptions:
    """The command-line options that describe the program.

    Attributes:
        program: The PROGRAM argument.
        arguments: The arguments after PROGRAM.
        first_arguments: The values of -a.
        entry: The value of -c.
        python: The program file from -py.
        module: The program module from -pym.
        python_files: The values of -pyfs, each a comma-separated list.
        archives: The values of -pyarch, each a comma-separated list.
        requirements: The value of -pyreq.
        executable: The value of -pyexec.
        client_executable: The value of -pyclientexec.
        python_path: The value of -pypath.
        parallelism: The value of -p.
    """

    program: str | None
    arguments: tuple[str, ...]
    first_arguments: tuple[str, ...]
    entry: str | None
    python: str | None
    module: str | None
    python_files: tuple[str, ...]
    archives: tuple[str, ...]
    requirements: str | None
    executable: str | None
    client_executable: str | None
    python_path: str | None
    parallelism: int | None


@dataclass(frozen=True, kw_only=True)
class YarnOptions:
    """The command-line options for YARN.

    Attributes:
        properties: The configuration derived from the options.
        containers: The value of -n.
        application_id: The value of -id or -yid.
        query: Whether -q or -yq was passed.
        new_cluster_flags: The names of the passed options that describe a new cluster, for error
            messages.
    """

    properties: Mapping[str, str] = field(default_factory=dict)
    containers: int | None = None
    application_id: str | None = None
    query: bool = False
    new_cluster_flags: tuple[str, ...] = ()

    def minimum_slots(self, configuration: Mapping[str, str]) -> dict[str, str]:
        """Return the option that sets the cluster's minimum number of slots.

        The minimum is the container count from -n times the slots per TaskManager. Without -n, the
        result is empty.
        """
        if self.containers is None:
            return {}
        from flowyarn.common.configuration import Configuration
        from flowyarn.config import options

        slots = Configuration(configuration).get(options.TASK_SLOTS)
        return {options.SLOTS_MIN.key: str(self.containers * slots)}
