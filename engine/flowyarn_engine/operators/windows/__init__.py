"""Windows on keyed streams, and window joins."""
