"""Change data capture for PostgreSQL, using psycopg and libpq's replication protocol."""
