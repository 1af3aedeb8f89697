"""The SQL gateway, which serves SQL sessions to external tools through Flink's REST API.

`sessions` manages the sessions. `operations` runs a statement and buffers its rows until they are
fetched. `values` serializes types and rows in Flink's format. `server` is the entry point of the
process.
"""
