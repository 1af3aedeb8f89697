"""Access to tables in a Hive Metastore, including tables created by other engines."""
