"""The parsed command-line options that select a cluster and a program."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    pass


#: The configuration that `-d` stands for.
DETACHED: Final = {"execution.attached": "false"}


@dataclass(frozen=True, kw_only=True)
class ClusterOptions:
    """What a command line says about the cluster, and sets for it.

    Attributes:
        jobmanager: of -m.
        target: of -t.
        executor: of -e, the old name of -t.
        properties: of -D.
        config_dir: of --configDir.
        verbose: -v was given.
    """

    jobmanager: str | None = None
    target: str | None = None
    executor: str | None = None
    properties: Mapping[str, str] = field(default_factory=dict)
    config_dir: str | None = None
    verbose: bool = False


@dataclass(frozen=True, kw_only=True)
class ProgramOptions:
    """What a command line says about the program.

    Attributes:
        program: what PROGRAM names.
        arguments: what follows it.
        first_arguments: of -a.
        entry: of -c.
        python: of -py, a program.
        module: of -pym, a program.
        python_files, archives: of -pyfs and -pyarch, each with commas in it.
        requirements: of -pyreq.
        executable: of -pyexec.
        client_executable: of -pyclientexec.
        python_path: of -pypath.
        parallelism: of -p.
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
    """What a command line says about YARN.

    Attributes:
        properties: configuration keys that its options stand for.
        containers: of -n.
        application_id: of -id or -yid.
        query: of -q or -yq.
        given: the options about a new cluster that were given, for messages.
    """

    properties: Mapping[str, str] = field(default_factory=dict)
    containers: int | None = None
    application_id: str | None = None
    query: bool = False
    given: tuple[str, ...] = ()

    def minimum_slots(self, configuration: Mapping[str, str]) -> dict[str, str]:
        """What -n stands for, once it is known how many slots a TaskManager has."""
        if self.containers is None:
            return {}
        from flowyarn.common.configuration import Configuration
        from flowyarn.config import options

        slots = Configuration(configuration).get(options.TASK_SLOTS)
        return {options.SLOTS_MIN.key: str(self.containers * slots)}
