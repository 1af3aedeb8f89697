"""Readers for YARN container logs.

Logs are read from the NodeManagers while the application runs, and from HDFS after it ends.
"""
