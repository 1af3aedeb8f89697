"""What Hadoop reads where there are two of each master, on an address of its own each.

ResourceManagers elect by ZooKeeper. NameNodes share their edits in a directory, and
`hdfs haadmin -transitionToActive nn1` says which of them serves.
"""

from __future__ import annotations

from hadoop_cluster.home import Home, Settings, node_host
from hadoop_cluster.masters import NAME_NODES, RESOURCE_MANAGERS

_NAMESERVICE = "flow"  # as Settings.default_fs says
_STORE = "org.apache.hadoop.yarn.server.resourcemanager.recovery.ZKRMStateStore"
_RESOURCE_MANAGER_PORTS = {
    "address": "resourcemanager",
    "scheduler.address": "scheduler",
    "resource-tracker.address": "tracker",
    "admin.address": "admin",
    "webapp.address": "resourcemanager-web",
}


def hdfs(home: Home, settings: Settings) -> dict[str, object]:
    """Over hdfs-site.xml."""
    proxy = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider"
    found: dict[str, object] = {
        "dfs.nameservices": _NAMESERVICE,
        f"dfs.ha.namenodes.{_NAMESERVICE}": ",".join(NAME_NODES.values()),
        f"dfs.client.failover.proxy.provider.{_NAMESERVICE}": proxy,
        "dfs.namenode.shared.edits.dir": f"file://{home.data}/ha/edits",
        "dfs.datanode.data.dir": f"file://{home.data}/ha/datanode",
        "dfs.ha.fencing.methods": "shell(/bin/true)",
        "dfs.ha.tail-edits.period": "1s",
        "dfs.ha.log-roll.period": "5s",
    }
    for index, (name, member) in enumerate(NAME_NODES.items()):
        mark = f"{_NAMESERVICE}.{member}"
        found |= {
            f"dfs.namenode.rpc-address.{mark}": f"{node_host(index)}:{settings.ports['namenode']}",
            f"dfs.namenode.http-address.{mark}": settings.address("namenode-web", index),
            f"dfs.namenode.name.dir.{mark}": f"file://{home.data}/ha/{name}",
        }
    return found


def yarn(settings: Settings) -> dict[str, object]:
    """Over yarn-site.xml."""
    manager = "yarn.resourcemanager"
    servers = f"{node_host(0)}:{settings.ports['zookeeper']}"
    found: dict[str, object] = {
        f"{manager}.ha.enabled": "true",
        f"{manager}.ha.rm-ids": ",".join(RESOURCE_MANAGERS.values()),
        f"{manager}.cluster-id": _NAMESERVICE,
        f"{manager}.recovery.enabled": "true",
        f"{manager}.store.class": _STORE,
        "hadoop.zk.address": servers,
        # As long as ZooKeeper allows with that tickTime; a busy machine is silent for seconds.
        f"{manager}.zk-timeout-ms": 10_000,
        f"{manager}.work-preserving-recovery.scheduling-wait-ms": 1000,
        "yarn.client.failover-sleep-base-ms": 200,
        "yarn.client.failover-sleep-max-ms": 1000,
    }
    for index, member in enumerate(RESOURCE_MANAGERS.values()):
        found[f"{manager}.hostname.{member}"] = node_host(index)
        for key, port in _RESOURCE_MANAGER_PORTS.items():
            found[f"{manager}.{key}.{member}"] = settings.address(port, index)
    return found


def zookeeper(home: Home, settings: Settings) -> str:
    """zoo.cfg."""
    return (
        f"dataDir={home.data}/ha/zookeeper\n"
        f"clientPort={settings.ports['zookeeper']}\n"
        f"clientPortAddress={node_host(0)}\n"
        "tickTime=500\n"
        "admin.enableServer=false\n"
    )
