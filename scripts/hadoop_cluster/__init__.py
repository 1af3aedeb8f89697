"""A Hadoop cluster on loopback addresses: NameNode, DataNode, ResourceManager, NodeManagers.

`__main__` parses the command line, `cluster` starts and stops the cluster, and `configuration`
writes Hadoop's configuration files. `distribution` locates Java and the jars and writes the command
scripts. `daemon` manages the processes, and `isolation` makes each NodeManager look like a separate
machine.

The package uses only the standard library because it runs before flowyarn is installed.
"""
