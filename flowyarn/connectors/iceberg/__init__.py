"""The Apache Iceberg connector, built on pyiceberg."""
