"""Change data capture (CDC): sources that snapshot tables and then read the database log."""
