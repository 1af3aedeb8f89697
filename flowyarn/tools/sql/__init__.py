"""The SQL shell, the SQL gateway, and the statements that manage jobs."""
