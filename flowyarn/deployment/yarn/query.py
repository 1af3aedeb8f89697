"""The report of YARN's available resources that `yarn-session -q` prints."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import Node, Queue, ResourceManager


def describe_resources(configuration: Mapping[str, str]) -> str:
    """Query YARN and return a report of its nodes and queues.

    Args:
        configuration: The flowyarn configuration.

    Raises:
        ConfigurationError: If this machine has no Hadoop configuration.
        ClusterUnreachableError: If no ResourceManager responds.
    """
    manager = ResourceManager(HadoopConfiguration.load(configuration=configuration))
    return resources_text(manager.nodes(), manager.queues())


def resources_text(nodes: Sequence[Node], queues: Sequence[Queue]) -> str:
    """Format the nodes and queues as tables, followed by the cluster totals."""
    running = [node for node in nodes if node.state == "RUNNING"]
    rows = [["node", "state", "memory MiB", "free MiB", "vcores", "free", "containers"]]
    for node in sorted(nodes, key=lambda node: (node.state != "RUNNING", node.host)):
        rows.append(
            [
                node.host,
                node.state,
                str(node.used_mib + node.free_mib),
                str(node.free_mib),
                str(node.used_vcores + node.free_vcores),
                str(node.free_vcores),
                str(node.containers),
            ]
        )
    shares = [["queue", "state", "used MiB", "free MiB", "vcores used", "share", "applications"]]
    for queue in queues:
        shares.append(
            [
                queue.name,
                queue.state,
                str(queue.used_mib),
                str(queue.free_mib),
                str(queue.used_vcores),
                f"{queue.capacity:g} % (at most {queue.max_capacity:g} %)",
                str(queue.applications),
            ]
        )
    total = sum(node.used_mib + node.free_mib for node in running)
    free = sum(node.free_mib for node in running)
    vcores = sum(node.used_vcores + node.free_vcores for node in running)
    largest = max((node.free_mib for node in running), default=0)
    return (
        f"NodeManagers in the cluster: {len(running)}\n{_table(rows)}\n\n"
        f"{_table(shares)}\n\n"
        f"total memory {total} MiB, free {free} MiB, vcores {vcores}; "
        f"the largest container that fits now has {largest} MiB"
    )


def _table(rows: Sequence[Sequence[str]]) -> str:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        cells = [
            cell.ljust(width) if index < 2 else cell.rjust(width)
            for index, (cell, width) in enumerate(zip(row, widths, strict=True))
        ]
        lines.append("  ".join(cells).rstrip())
    return "\n".join(lines)
