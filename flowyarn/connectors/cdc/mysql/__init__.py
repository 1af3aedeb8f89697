"""Change data capture for MySQL and MariaDB, using table snapshots and the binlog."""
