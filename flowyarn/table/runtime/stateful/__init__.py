"""Vectorized stateful operators of streaming queries.

Each operator converts a batch to Arrow columns, accesses the state once per distinct key, and
stores rows and accumulators as packed `bytes`. See `docs/internals/streaming-sql.md`.
"""
