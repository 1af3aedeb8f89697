"""W2 in single-threaded DuckDB, computing only the final result.

Usage: duckdb_peer.py w2 FILE
"""

import sys

import duckdb

path = sys.argv[2]
database = duckdb.connect()
database.execute("SET threads = 1")
if path.endswith(".parquet"):
    readings = f"read_parquet('{path}')"
else:
    columns = "{'id': 'VARCHAR', 'ts': 'BIGINT', 'temp': 'DOUBLE'}"
    readings = f"read_csv('{path}', header = false, columns = {columns}, parallel = false)"
results = database.sql(
    "SELECT id, ts // 10000 AS w, max(temp), avg(temp), count(*) "
    f"FROM {readings} GROUP BY id, w ORDER BY w"
).to_arrow_table()
print(results.num_rows)
