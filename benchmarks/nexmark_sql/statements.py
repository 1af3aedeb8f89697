"""The Flink SQL statements of a query, which are the same for both engines."""

from __future__ import annotations

import re
from pathlib import Path
from string import Template

from .events import TABLES, Events

_DIRECTORY = Path(__file__).parent / "queries"
QUERIES = sorted((path.stem for path in _DIRECTORY.glob("*.sql")), key=lambda name: int(name[1:]))
#: The query that writes files. All others insert into a `blackhole` table.
FILE_QUERY = "q10"
PROCESSING_TIME_QUERY = "q12"

_TIME = "TIMESTAMP(3)"
_COLUMNS = {
    "person": (
        "id BIGINT, name VARCHAR, emailAddress VARCHAR, creditCard VARCHAR, city VARCHAR, "
        f"state VARCHAR, `dateTime` {_TIME}, extra VARCHAR"
    ),
    "auction": (
        "id BIGINT, itemName VARCHAR, description VARCHAR, initialBid BIGINT, reserve BIGINT, "
        f"`dateTime` {_TIME}, expires {_TIME}, seller BIGINT, category BIGINT, extra VARCHAR"
    ),
    "bid": (
        "auction BIGINT, bidder BIGINT, price BIGINT, channel VARCHAR, url VARCHAR, "
        f"`dateTime` {_TIME}, extra VARCHAR"
    ),
}
_WATERMARK = "WATERMARK FOR `dateTime` AS `dateTime` - INTERVAL '4' SECOND"
_NESTED_COLUMNS = f"""
    event_type INT,
    {", ".join(f"{name} ROW<{_COLUMNS[name]}>" for name in TABLES)},
    `dateTime` AS CASE
        WHEN event_type = 0 THEN person.`dateTime`
        WHEN event_type = 1 THEN auction.`dateTime`
        ELSE bid.`dateTime`
    END"""


def source_statements(
    events: Events, broker: str | None = None, is_unbounded: bool = False
) -> list[str]:
    """Return the statements that create `person`, `auction` and `bid`.

    Args:
        broker: The address of a Kafka broker that has nested events in the topic `events.name`, or
            None to read the Parquet files.
        is_unbounded: Whether the sources wait for more input after the last event.
    """

    def table(name: str, columns: str) -> str:
        options = f"'connector' = 'filesystem', 'path' = 'file://{events.directory / name}'"
        options += ", 'format' = 'parquet'"
        if is_unbounded:
            options += ", 'source.monitor-interval' = '1 h'"
        if broker:
            options = f"""
                'connector' = 'kafka', 'topic' = '{events.name}', 'format' = 'json',
                'properties.bootstrap.servers' = '{broker}', 'properties.group.id' = 'nexmark',
                'scan.startup.mode' = 'earliest-offset',
                'scan.bounded.mode' = '{"unbounded" if is_unbounded else "latest-offset"}'"""
        return f"CREATE TABLE {name} ({columns}, {_WATERMARK}) WITH ({options})"

    def view(name: str) -> str:
        fields = [f"{name}.{column.split()[0]}" for column in _COLUMNS[name].split(", ")]
        # The view has the time attribute of the table in place of the nested field.
        items = ", ".join(fields).replace(f"{name}.`dateTime`", "`dateTime`")
        condition = f"event_type = {TABLES.index(name)}"
        return f"CREATE VIEW {name} AS SELECT {items} FROM events WHERE {condition}"

    if events.is_nested:
        return [table("events", _NESTED_COLUMNS), *map(view, TABLES)]
    return [table(name, _COLUMNS[name]) for name in TABLES]


def query_statements(query: str, events: Events, output: Path) -> list[str]:
    """Return the statements of a query. The last is an INSERT, which may write below `output`."""
    text = Template(_text(query)).safe_substitute(
        FLINK_HOME=events.directory, NEXMARK_DIR=output, SUBMIT_TIME="run"
    )
    statements = filter(None, map(str.strip, text.split(";")))
    return [statement for statement in statements if not statement.startswith("CREATE FUNCTION")]


def select(query: str) -> str:
    """Return the SELECT of a query's INSERT statement."""
    return re.split(r"INSERT INTO \w+", _text(query))[1].strip().removesuffix(";")


def _text(query: str) -> str:
    return re.sub(r"--.*", "", (_DIRECTORY / f"{query}.sql").read_text())
