"""YARN container logs, read from the NodeManagers at run time and from HDFS afterward."""
