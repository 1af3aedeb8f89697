"""Redis connector, based on redis-py."""
