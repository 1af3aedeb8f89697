"""Command-line options for YARN, shared by `yarn-session` and `flow`.

`flow` commands accept them with a `y` prefix, such as `-yqu` for `-qu`.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import click

from flowyarn.cli.options import parse_properties
from flowyarn.errors import UsageError
from flowyarn.tools.options import DETACHED, YarnOptions

F = TypeVar("F", bound=Callable[..., Any])

#: The options that configure a new YARN cluster. Each tuple contains the short name (without the
#: `y` prefix of `flow run`), the long name, keyword arguments for `click.option` and the help text.
_NEW_CLUSTER: tuple[tuple[str, str, dict[str, Any], str], ...] = (
    ("n", "container", {"metavar": "N"}, "Minimum number of TaskManagers to keep running."),
    (
        "s",
        "slots",
        {"metavar": "N"},
        "Number of slots per TaskManager. Unless you set the TaskManager memory, it grows with the "
        "number of slots.",
    ),
    (
        "jm",
        "jobManagerMemory",
        {"metavar": "SIZE"},
        "Memory of the JobManager's container, such as 2g. The default unit is MiB.",
    ),
    (
        "tm",
        "taskManagerMemory",
        {"metavar": "SIZE"},
        "Memory of each TaskManager's container, such as 4g. The default unit is MiB.",
    ),
    ("nm", "name", {"metavar": "NAME"}, "The name of the YARN application."),
    ("qu", "queue", {"metavar": "QUEUE"}, "The YARN queue to submit to."),
    ("nl", "nodeLabel", {"metavar": "LABEL"}, "The YARN node label for the containers."),
    (
        "t",
        "ship",
        {"metavar": "PATH", "multiple": True},
        "Files or directories to ship to every container.",
    ),
    ("at", "applicationType", {"metavar": "TYPE"}, "The application type shown in YARN."),
    ("z", "zookeeperNamespace", {"metavar": "NAME", "hidden": True}, "Refused."),
)
_ANY = (
    ("id", "applicationId", {"metavar": "ID"}, "The ID of a running YARN application."),
    ("q", "query", {"is_flag": True}, "Show YARN's nodes, memory, cores and queues."),
)
_OLD = (
    ("d", "detached", {"is_flag": True}, "Legacy alias of -d."),
    ("D", "property", {"metavar": "KEY=VALUE", "multiple": True}, "Legacy alias of -D."),
)
#: Maps an option's lowercase long name to the configuration key that it sets.
_KEYS = {
    "name": "yarn.application.name",
    "queue": "yarn.application.queue",
    "nodelabel": "yarn.application.node-label",
    "applicationtype": "yarn.application.type",
}


def session_options(function: F) -> F:
    """Add the YARN options of `yarn-session`, passed to the command as `yarn`."""
    return _add(function, "", (*_NEW_CLUSTER, *_ANY))


def run_options(function: F) -> F:
    """Add the YARN options of `flow run`, passed to the command as `yarn`."""
    return _add(function, "y", (*_NEW_CLUSTER, *_ANY, *_OLD))


def application_options(function: F) -> F:
    """Add only the `-yid` option, for commands that address a running application."""
    return _add(function, "y", _ANY[:1])


def _add(function: F, prefix: str, entries: tuple[tuple[str, str, dict[str, Any], str], ...]) -> F:
    @functools.wraps(function)
    def call(**options: Any) -> Any:
        yarn_values = {
            name.removeprefix("yarn_"): options.pop(name)
            for name in list(options)
            if name.startswith("yarn_")
        }
        return function(**options, yarn=_build_yarn_options(yarn_values, prefix))

    decorated: Any = call
    for short, long, settings, text in reversed(entries):
        decorated = click.option(
            f"-{prefix}{short}",
            f"--yarn{long}" if prefix else f"--{long}",
            f"yarn_{long.lower()}",
            help=text,
            **settings,
        )(decorated)
    result: F = decorated
    return result


def _build_yarn_options(values: dict[str, Any], prefix: str) -> YarnOptions:
    from flowyarn.deployment.yarn.cluster_specification import (
        JOB_MANAGER_MIB_MIN,
        TASK_MANAGER_MIB_MIN,
        memory_option,
    )

    shorts = {long.lower(): f"-{prefix}{short}" for short, long, _, _ in _NEW_CLUSTER}
    new_cluster_flags = tuple(short for name, short in shorts.items() if values.get(name))
    _reject_unsupported(values, shorts)
    properties = parse_properties(values.get("property") or (), "-yD")
    properties |= {key: values[name] for name, key in _KEYS.items() if values.get(name)}
    if values.get("detached"):
        properties |= DETACHED
    if values.get("slots"):
        count = _count(values["slots"], shorts["slots"], 1)
        properties["taskmanager.numberOfTaskSlots"] = str(count)
    for process, min_mib in (
        ("jobmanager", JOB_MANAGER_MIB_MIN),
        ("taskmanager", TASK_MANAGER_MIB_MIN),
    ):
        name = f"{process}memory"
        if values.get(name):
            size = memory_option(values[name], shorts[name], min_mib)
            properties[f"{process}.memory.process.size"] = size
    if values.get("ship"):
        properties["yarn.ship-files"] = ";".join(values["ship"])
    # An empty application ID usually comes from an unset shell variable ("$ID"). Reject it, because
    # treating it as absent would start a new cluster.
    if values.get("applicationid") == "":
        raise UsageError(f"-{prefix}id requires an application ID, got an empty string")
    containers = values.get("container")
    return YarnOptions(
        properties=properties,
        containers=_count(containers, shorts["container"], 0) if containers else None,
        application_id=values.get("applicationid"),
        query=bool(values.get("query")),
        new_cluster_flags=new_cluster_flags,
    )


def _reject_unsupported(values: Mapping[str, Any], shorts: Mapping[str, str]) -> None:
    if values.get("zookeepernamespace"):
        raise UsageError(
            f"{shorts['zookeepernamespace']}: clusters on YARN do not use ZooKeeper",
            detail="a new application attempt recovers from HDFS, using the application ID",
            hint="set the number of attempts with yarn.application-attempts",
        )


def _count(text: str, option: str, minimum: int) -> int:
    if not text.isdigit() or int(text) < minimum:
        raise UsageError(f"{option} {text}: expected an integer of at least {minimum}")
    return int(text)
