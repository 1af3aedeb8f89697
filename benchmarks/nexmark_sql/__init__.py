"""The Nexmark benchmark in SQL. Run it with `scripts/bench nexmark-sql`."""
