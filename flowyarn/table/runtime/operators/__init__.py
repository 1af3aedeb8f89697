"""Stateful query operators, written as keyed stream functions on the public DataStream API.

Records are tuples. In an updating stream, the last field is the numeric `RowKind` value for
`INSERT`, `UPDATE_BEFORE`, `UPDATE_AFTER` or `DELETE`. BATCH mode has no changelog, and each
function emits its result after the last record of a key.
"""
