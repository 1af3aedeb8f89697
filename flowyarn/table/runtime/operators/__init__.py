"""Query operators that process one row at a time, mostly as keyed DataStream functions.

Records are tuples. In an updating stream, the last field is the numeric `RowKind` value for
`INSERT`, `UPDATE_BEFORE`, `UPDATE_AFTER` or `DELETE`. BATCH mode has no changelog, so a function
whose result would be updating emits it after the last record of a key.
"""
