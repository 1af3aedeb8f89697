"""Hadoop support without a JVM: HDFS, Kerberos, delegation tokens and application directories."""
