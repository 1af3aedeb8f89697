"""The Java daemons of a cluster other than NodeManagers, and their launch settings."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from hadoop_cluster.home import Settings

# Map the daemon names of each high-availability pair to their IDs in the Hadoop configuration.
NAME_NODES = {"namenode": "nn1", "namenode2": "nn2"}
RESOURCE_MANAGERS = {"resourcemanager": "rm1", "resourcemanager2": "rm2"}
_HADOOP = "org.apache.hadoop"


@dataclass(frozen=True)
class Master:
    """The launch settings of a Java daemon.

    Attributes:
        arguments: The command-line arguments that follow the main class.
    """

    class_name: str
    heap_mib: int
    arguments: tuple[str, ...] = ()


def masters(settings: Settings, directory: Path) -> dict[str, Master]:
    """Return the daemons by name. `directory` is their configuration directory."""
    name_node = f"{_HADOOP}.hdfs.server.namenode.NameNode"
    data_node = Master(f"{_HADOOP}.hdfs.server.datanode.DataNode", 256)
    resource_manager = f"{_HADOOP}.yarn.server.resourcemanager.ResourceManager"
    if not settings.ha:
        return {
            "namenode": Master(name_node, 256),
            "datanode": data_node,
            "resourcemanager": Master(resource_manager, 384),
        }
    zookeeper = "org.apache.zookeeper.server.ZooKeeperServerMain"
    return {
        "zookeeper": Master(zookeeper, 64, (str(directory / "zoo.cfg"),)),
        **{
            name: Master(name_node, 256, (f"-Ddfs.ha.namenode.id={member}",))
            for name, member in NAME_NODES.items()
        },
        "datanode": data_node,
        **{
            name: Master(resource_manager, 384, (f"-Dyarn.resourcemanager.ha.id={member}",))
            for name, member in RESOURCE_MANAGERS.items()
        },
    }
