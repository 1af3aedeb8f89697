"""What queries need state for: functions of keyed streams, by the public API of streams alone.

Records are tuples. In a stream whose rows may change, the last field says what a record does:
`INSERT`, `UPDATE_BEFORE`, `UPDATE_AFTER` or `DELETE`, with the numbers of `RowKind`. In BATCH mode
there are no changes: each function gives its result when a key's records are through.
"""
