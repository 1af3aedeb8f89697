"""The SQL gateway: sessions of SQL for others' tools, by Flink's REST API.

`sessions` holds them, `operations` runs a statement and keeps its rows until they are fetched,
`values` writes types and rows as Flink does, and `server` is the process.
"""
