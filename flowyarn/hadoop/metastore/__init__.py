"""A Hive Metastore client."""
