"""Hadoop without a JVM: HDFS, Kerberos, delegation tokens, an application's directory."""
