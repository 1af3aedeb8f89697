"""Hadoop configuration for high availability, with two of each master on separate addresses.

The ResourceManagers elect a leader through ZooKeeper. The NameNodes share an edit log directory,
and `hdfs haadmin -transitionToActive nn1` selects the active NameNode.
"""

from __future__ import annotations

from hadoop_cluster.home import Home, Settings, node_host
from hadoop_cluster.masters import NAME_NODES, RESOURCE_MANAGERS

_NAMESERVICE = "flow"  # must match Settings.default_fs
_STORE = "org.apache.hadoop.yarn.server.resourcemanager.recovery.ZKRMStateStore"
_RESOURCE_MANAGER_PORTS = {
    "address": "resourcemanager",
    "scheduler.address": "scheduler",
    "resource-tracker.address": "tracker",
    "admin.address": "admin",
    "webapp.address": "resourcemanager-web",
}


def hdfs(home: Home, settings: Settings) -> dict[str, object]:
    """Return the high-availability overrides for hdfs-site.xml."""
    proxy = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider"
    properties: dict[str, object] = {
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
        suffix = f"{_NAMESERVICE}.{member}"
        properties |= {
            f"dfs.namenode.rpc-address.{suffix}": (
                f"{node_host(index)}:{settings.ports['namenode']}"
            ),
            f"dfs.namenode.http-address.{suffix}": settings.address("namenode-web", index),
            f"dfs.namenode.name.dir.{suffix}": f"file://{home.data}/ha/{name}",
        }
    return properties


def yarn(settings: Settings) -> dict[str, object]:
    """Return the high-availability overrides for yarn-site.xml."""
    manager = "yarn.resourcemanager"
    servers = f"{node_host(0)}:{settings.ports['zookeeper']}"
    properties: dict[str, object] = {
        f"{manager}.ha.enabled": "true",
        f"{manager}.ha.rm-ids": ",".join(RESOURCE_MANAGERS.values()),
        f"{manager}.cluster-id": _NAMESERVICE,
        f"{manager}.recovery.enabled": "true",
        f"{manager}.store.class": _STORE,
        "hadoop.zk.address": servers,
        # The maximum that ZooKeeper allows with our tickTime. A busy machine can stall for seconds.
        f"{manager}.zk-timeout-ms": 10_000,
        f"{manager}.work-preserving-recovery.scheduling-wait-ms": 1000,
        "yarn.client.failover-sleep-base-ms": 200,
        "yarn.client.failover-sleep-max-ms": 1000,
    }
    for index, member in enumerate(RESOURCE_MANAGERS.values()):
        properties[f"{manager}.hostname.{member}"] = node_host(index)
        for key, port in _RESOURCE_MANAGER_PORTS.items():
            properties[f"{manager}.{key}.{member}"] = settings.address(port, index)
    return properties


def zookeeper(home: Home, settings: Settings) -> str:
    """Return the contents of zoo.cfg."""
    return (
        f"dataDir={home.data}/ha/zookeeper\n"
        f"clientPort={settings.ports['zookeeper']}\n"
        f"clientPortAddress={node_host(0)}\n"
        "tickTime=500\n"
        "admin.enableServer=false\n"
    )
