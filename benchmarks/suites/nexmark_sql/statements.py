"""The Flink SQL statements of a query, which are the same for both engines."""

from __future__ import annotations

import re
from pathlib import Path
from string import Template

from .events import TABLES, Events

_INSERT = re.compile(r"(?i)^INSERT\s+INTO\s+\S+\s+")


def _split(script: str) -> list[str]:
    """Return the statements of a script without comments. Literals must not contain `;` or `--`."""
    return list(filter(None, map(str.strip, re.sub(r"--.*", "", script).split(";"))))


_SCRIPT = Path(__file__).with_name("queries.sql").read_text()
QUERIES: list[str] = re.findall(r"(?m)^-- (q\d+):", _SCRIPT)
_SELECTS = dict(zip(QUERIES, _split(_SCRIPT), strict=True))
#: The query that writes files. All others insert into a `blackhole` table.
FILE_QUERY = "q10"
PROCESSING_TIME_QUERY = "q12"
_LOOKUP_QUERY = "q13"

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
    `dateTime` AS CASE event_type
        WHEN 0 THEN person.`dateTime` WHEN 1 THEN auction.`dateTime` ELSE bid.`dateTime` END"""

_LONG, _STRING, _EUROS = "BIGINT", "STRING", "DECIMAL(23, 3)"
_AUCTION = [_LONG, _STRING, _STRING, _LONG, _LONG, _TIME, _TIME, _LONG, _LONG, _STRING]
_BID = [_LONG, _LONG, _LONG, _STRING, _STRING, _TIME, _STRING]
#: A bid without its channel and URL.
_SHORT_BID = [_LONG, _LONG, _LONG, _TIME, _STRING]
#: The column types of each sink, without the partition columns.
_SINK_TYPES = {
    "q0": _SHORT_BID,
    "q1": [_LONG, _LONG, _EUROS, _TIME, _STRING],
    "q2": [_LONG, _LONG],
    "q3": [_STRING, _STRING, _STRING, _LONG],
    "q4": [_LONG, _LONG],
    "q5": [_LONG, _LONG],
    "q7": _SHORT_BID,
    "q8": [_LONG, _STRING, _TIME],
    "q9": _AUCTION + _SHORT_BID,
    "q10": _SHORT_BID,
    "q11": [_LONG, _LONG, _TIME, _TIME],
    "q12": [_LONG, _LONG, _TIME, _TIME],
    "q13": _SHORT_BID,
    "q14": [_LONG, _LONG, _EUROS, _STRING, _TIME, _STRING, _LONG],
    "q15": [_STRING] + [_LONG] * 12,
    "q16": [_STRING] * 3 + [_LONG] * 12,
    "q17": [_LONG, _STRING] + [_LONG] * 8,
    "q18": _BID,
    "q19": [*_BID, _LONG],
    "q20": _BID + _AUCTION[1:],
    "q21": [_LONG] * 3 + [_STRING] * 2,
    "q22": [_LONG] * 3 + [_STRING] * 4,
}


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


def query_statements(
    query: str, events: Events, output: Path, directory: Path | None = None
) -> list[str]:
    """Return the statements of a query. The last is an INSERT, which may write below `output`.

    Args:
        directory: A directory with the Nexmark project's files (`q0.sql` and so on), or None for
            the queries in `queries.sql`.

    Raises:
        FileNotFoundError: If `directory` or the file of the query does not exist.
        ValueError: If the file does not end with an INSERT statement.
    """
    if directory is None:
        tables = [_side_input(events)] if query == _LOOKUP_QUERY else []
        return [*tables, _sink(query, output), f"INSERT INTO sink {_SELECTS[query]}"]
    variables = {"FLINK_HOME": events.directory, "NEXMARK_DIR": output, "SUBMIT_TIME": "run"}
    return [Template(text).safe_substitute(variables) for text in read_file(query, directory)]


def select(query: str, directory: Path | None = None) -> str:
    """Return the SELECT of a query's INSERT statement."""
    if directory is None:
        return _SELECTS[query]
    return _INSERT.sub("", read_file(query, directory)[-1])


def read_file(query: str, directory: Path) -> list[str]:
    """Return the statements in a user's query file, with their variables unresolved."""
    if not directory.is_dir():
        raise FileNotFoundError(f"query directory {directory} does not exist")
    path = directory / f"{query}.sql"
    if not path.is_file():
        raise FileNotFoundError(f"query file {path} does not exist")
    statements = _split(path.read_text())
    if not statements or not _INSERT.match(statements[-1]):
        raise ValueError(f"query file {path} must end with an INSERT INTO statement")
    # Each engine registers its own `count_char`.
    return [text for text in statements if not re.match(r"(?i)CREATE\s+FUNCTION", text)]


def _sink(query: str, output: Path) -> str:
    columns = ", ".join(f"c{index} {name}" for index, name in enumerate(_SINK_TYPES[query]))
    if _SINK_TYPES[query] == _BID:
        # Other names would add a projection to the plan.
        columns = _COLUMNS["bid"]
    if query != FILE_QUERY:
        return f"CREATE TABLE sink ({columns}) WITH ('connector' = 'blackhole')"
    return f"""CREATE TABLE sink ({columns}, dt STRING, hm STRING) PARTITIONED BY (dt, hm) WITH (
        'connector' = 'filesystem', 'format' = 'csv', 'path' = 'file://{output / "bids"}',
        'partition.time-extractor.timestamp-pattern' = '$dt $hm:00',
        'sink.partition-commit.delay' = '1 min',
        'sink.partition-commit.policy.kind' = 'success-file',
        'sink.partition-commit.trigger' = 'partition-time',
        'sink.rolling-policy.check-interval' = '1 min',
        'sink.rolling-policy.rollover-interval' = '1 min')"""


def _side_input(events: Events) -> str:
    # In Flink 1.20, only the legacy CSV connector supports lookups in a file.
    return f"""CREATE TABLE side_input (key BIGINT, `value` STRING) WITH (
        'connector.type' = 'filesystem', 'format.type' = 'csv',
        'connector.path' = 'file://{events.directory / "data" / "side_input.txt"}')"""
