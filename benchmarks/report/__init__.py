"""The benchmark page, and the conditions that are recorded for it."""
