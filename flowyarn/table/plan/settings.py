"""The configuration that affects planning."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Settings:
    """What the session says of its jobs.

    Attributes:
        zone: the name of its time zone.
        batch: final results only.
        ttl_ms: how long state is kept that nobody uses; 0: for ever.
        combines: GROUP BY may tell the changes of a batch together.
        drops_nulls: rows without a value that a table needs are not written; else the job fails.
        idle_timeout_ms: for how long a source waits for records before it counts as idle; 0: never.
    """

    zone: str = "UTC"
    batch: bool = False
    ttl_ms: int = 0
    idle_timeout_ms: int = 0
    combines: bool = False
    drops_nulls: bool = False
