"""Nexmark queries on a bounded stream, compared with DuckDB.

Three queries are omitted: Flink has no q6, q12 uses processing time, and q13 joins a side input
that is specific to the benchmark.
"""

from __future__ import annotations

import datetime
import random
from collections import Counter
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from flowyarn.common.types import RowKind
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment
from flowyarn.table.udf import udf

pytestmark = pytest.mark.slow

BIDS, AUCTIONS, PEOPLE = 3000, 120, 60
START = datetime.datetime(2026, 1, 1, 5)

PERSON = "id BIGINT, name STRING, city STRING, state STRING"
AUCTION = (
    "id BIGINT, itemName STRING, initialBid BIGINT, expires TIMESTAMP(3), seller BIGINT, "
    "category BIGINT"
)
BID = "auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, extra STRING"
TABLES = {"person": PERSON, "auction": AUCTION, "bid": BID}

DAY = "DATE_FORMAT(dateTime, 'yyyy-MM-dd')"
RANKS = """COUNT(*) AS total, COUNT(*) FILTER (WHERE price < 10000) AS rank1,
    COUNT(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS rank2,
    COUNT(*) FILTER (WHERE price >= 1000000) AS rank3"""
BIDDERS = """COUNT(DISTINCT bidder) AS bidders,
    COUNT(DISTINCT bidder) FILTER (WHERE price < 10000) AS bidders1,
    COUNT(DISTINCT auction) AS auctions,
    COUNT(DISTINCT auction) FILTER (WHERE price >= 1000000) AS auctions3"""
HOP = """SELECT auction, COUNT(*) AS num, window_start AS starttime, window_end AS endtime
    FROM TABLE(HOP(TABLE bid, DESCRIPTOR(dateTime), INTERVAL '2' SECOND, INTERVAL '10' SECOND))
    GROUP BY auction, window_start, window_end"""
WON = "A.id = B.auction AND B.dateTime BETWEEN A.dateTime AND A.expires"
CHANNEL_ID = "REGEXP_EXTRACT(url, '(&|^)channel_id=([^&]*)', 2)"


def tumbling(table: str, keys: str) -> str:
    """Return a subquery for the distinct keys in each 10-second tumbling window."""
    return f"""(SELECT {keys}, window_start AS starttime, window_end AS endtime
        FROM TABLE(TUMBLE(TABLE {table}, DESCRIPTOR(dateTime), INTERVAL '10' SECOND))
        GROUP BY {keys}, window_start, window_end)"""


QUERIES = {
    "q0": "SELECT auction, bidder, price, dateTime, extra FROM bid",
    "q1": "SELECT auction, bidder, 0.908 * price AS price, dateTime, extra FROM bid",
    "q2": "SELECT auction, price FROM bid WHERE MOD(auction, 7) = 0",
    "q3": """SELECT P.name, P.city, P.state, A.id FROM auction AS A
        INNER JOIN person AS P ON A.seller = P.id
        WHERE A.category = 10 AND (P.state = 'OR' OR P.state = 'ID' OR P.state = 'CA')""",
    "q4": f"""SELECT Q.category, AVG(Q.final) FROM
        (SELECT MAX(B.price) AS final, A.category FROM auction A, bid B WHERE {WON}
         GROUP BY A.id, A.category) Q GROUP BY Q.category""",
    "q5": f"""SELECT AuctionBids.auction, AuctionBids.num, AuctionBids.starttime
        FROM ({HOP}) AS AuctionBids JOIN
        (SELECT MAX(CountBids.num) AS maxn, CountBids.starttime, CountBids.endtime
         FROM ({HOP}) AS CountBids GROUP BY CountBids.starttime, CountBids.endtime) AS MaxBids
        ON AuctionBids.starttime = MaxBids.starttime AND AuctionBids.endtime = MaxBids.endtime
        AND AuctionBids.num >= MaxBids.maxn""",
    "q7": """SELECT B.auction, B.price, B.bidder, B.dateTime, B.extra FROM bid B JOIN
        (SELECT MAX(price) AS maxprice, window_end AS ended
         FROM TABLE(TUMBLE(TABLE bid, DESCRIPTOR(dateTime), INTERVAL '10' SECOND))
         GROUP BY window_start, window_end) B1 ON B.price = B1.maxprice
        WHERE B.dateTime BETWEEN B1.ended - INTERVAL '10' SECOND AND B1.ended""",
    "q8": f"""SELECT P.id, P.name, P.starttime FROM {tumbling("person", "id, name")} P
        JOIN {tumbling("auction", "seller")} A
        ON P.id = A.seller AND P.starttime = A.starttime AND P.endtime = A.endtime""",
    "q9": f"""SELECT id, itemName, auction, bidder, price, won FROM
        (SELECT A.*, B.auction, B.bidder, B.price, B.dateTime AS won,
            ROW_NUMBER() OVER (PARTITION BY A.id ORDER BY B.price DESC, B.dateTime ASC) AS place
         FROM auction A, bid B WHERE {WON}) WHERE place <= 1""",
    "q10": f"SELECT auction, price, {DAY}, DATE_FORMAT(dateTime, 'HH:mm') FROM bid",
    "q11": """SELECT bidder, COUNT(*) AS bids, SESSION_START(dateTime, INTERVAL '10' SECOND),
        SESSION_END(dateTime, INTERVAL '10' SECOND) FROM bid
        GROUP BY bidder, SESSION(dateTime, INTERVAL '10' SECOND)""",
    "q14": """SELECT auction, bidder, 0.908 * price AS price,
        CASE WHEN HOUR(dateTime) >= 8 AND HOUR(dateTime) <= 18 THEN 'dayTime'
             WHEN HOUR(dateTime) <= 6 OR HOUR(dateTime) >= 20 THEN 'nightTime'
             ELSE 'otherTime' END AS bidTimeType, dateTime, count_char(extra, 'c') AS c_counts
        FROM bid WHERE 0.908 * price > 10000 AND 0.908 * price < 50000000""",
    "q15": f"SELECT {DAY} AS `day`, {RANKS}, {BIDDERS} FROM bid GROUP BY {DAY}",
    "q16": f"""SELECT channel, {DAY} AS `day`, MAX(DATE_FORMAT(dateTime, 'HH:mm')) AS `minute`,
        {RANKS}, {BIDDERS} FROM bid GROUP BY channel, {DAY}""",
    "q17": f"""SELECT auction, {DAY} AS `day`, {RANKS}, MIN(price) AS min_price,
        MAX(price) AS max_price, AVG(price) AS avg_price, SUM(price) AS sum_price
        FROM bid GROUP BY auction, {DAY}""",
    "q18": """SELECT auction, bidder, price, channel, url, dateTime, extra FROM
        (SELECT *, ROW_NUMBER() OVER (PARTITION BY bidder, auction ORDER BY dateTime DESC) AS place
         FROM bid) WHERE place <= 1""",
    "q19": """SELECT auction, price, bidder, place FROM
        (SELECT *, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS place
         FROM bid) WHERE place <= 10""",
    "q20": """SELECT auction, bidder, price, B.dateTime, itemName, A.dateTime, expires, seller
        FROM bid AS B INNER JOIN auction AS A ON B.auction = A.id WHERE A.category = 10""",
    "q21": f"""SELECT auction, bidder, price, channel, CASE WHEN LOWER(channel) = 'apple' THEN '0'
        WHEN LOWER(channel) = 'google' THEN '1' WHEN LOWER(channel) = 'facebook' THEN '2'
        WHEN LOWER(channel) = 'baidu' THEN '3' ELSE {CHANNEL_ID} END AS channel_id FROM bid
        WHERE {CHANNEL_ID} IS NOT NULL
        OR LOWER(channel) IN ('apple', 'google', 'facebook', 'baidu')""",
    "q22": """SELECT auction, SPLIT_INDEX(url, '/', 3) AS dir1, SPLIT_INDEX(url, '/', 4) AS dir2,
        SPLIT_INDEX(url, '/', 5) AS dir3 FROM bid""",
}

DUCK_HOP = """SELECT auction, COUNT(*) AS num, starttime FROM
    (SELECT auction, time_bucket(INTERVAL 2 SECOND, dateTime) - k * INTERVAL 2 SECOND AS starttime
     FROM bid, range(5) AS steps(k)) GROUP BY auction, starttime"""
DUCK_WINDOW = "time_bucket(INTERVAL 10 SECOND, dateTime)"
#: Queries that need different SQL in DuckDB.
DUCK = {
    "q5": f"""WITH counts AS ({DUCK_HOP}) SELECT auction, num, starttime FROM counts
        WHERE num = (SELECT MAX(num) FROM counts AS o WHERE o.starttime = counts.starttime)""",
    "q7": f"""SELECT B.auction, B.price, B.bidder, B.dateTime, B.extra FROM bid B JOIN
        (SELECT MAX(price) AS maxprice, {DUCK_WINDOW} + INTERVAL 10 SECOND AS ended FROM bid
         GROUP BY ended) B1 ON B.price = B1.maxprice
        WHERE B.dateTime BETWEEN B1.ended - INTERVAL 10 SECOND AND B1.ended""",
    "q8": f"""SELECT DISTINCT P.id, P.name, P.w FROM (SELECT *, {DUCK_WINDOW} AS w FROM person) P
        JOIN (SELECT *, {DUCK_WINDOW} AS w FROM auction) A ON P.id = A.seller AND P.w = A.w""",
    "q11": """SELECT bidder, COUNT(*), MIN(dateTime), MAX(dateTime) + INTERVAL 10 SECOND FROM
        (SELECT *, SUM(begins) OVER (PARTITION BY bidder ORDER BY dateTime) AS number FROM
         (SELECT *, CAST(COALESCE(dateTime - LAG(dateTime) OVER
            (PARTITION BY bidder ORDER BY dateTime) > INTERVAL 10 SECOND, TRUE) AS INT) AS begins
          FROM bid)) GROUP BY bidder, number""",
}


def rows(rng: random.Random) -> dict[str, pa.Table]:
    """Generate people, auctions and bids with unique timestamps per table and random prices."""

    def times(count: int) -> list[datetime.datetime]:
        chosen = sorted(rng.sample(range(300_000), count))
        return [START + datetime.timedelta(milliseconds=one) for one in chosen]

    person = {
        "id": list(range(PEOPLE)),
        "name": [f"name {rng.randrange(30)}" for _ in range(PEOPLE)],
        "city": [rng.choice(["Boise", "Bend", "Kent"]) for _ in range(PEOPLE)],
        "state": [rng.choice(["OR", "ID", "CA", "WA"]) for _ in range(PEOPLE)],
        "dateTime": times(PEOPLE),
    }
    begin = times(AUCTIONS)
    auction = {
        "id": list(range(AUCTIONS)),
        "itemName": [f"item {number}" for number in range(AUCTIONS)],
        "initialBid": [rng.randrange(1000) for _ in range(AUCTIONS)],
        "expires": [one + datetime.timedelta(seconds=rng.randrange(5, 120)) for one in begin],
        "seller": [rng.randrange(PEOPLE) for _ in range(AUCTIONS)],
        "category": [rng.randrange(8, 13) for _ in range(AUCTIONS)],
        "dateTime": begin,
    }
    channels = ["apple", "Google", "baidu", "channel-7", "channel-8"]
    bid = {
        "auction": [rng.randrange(AUCTIONS) for _ in range(BIDS)],
        "bidder": [rng.randrange(PEOPLE) for _ in range(BIDS)],
        "price": [round(10 ** rng.uniform(2, 7)) * 10_000 + n for n in range(BIDS)],
        "channel": [rng.choice(channels) for _ in range(BIDS)],
        "url": [
            f"https://www.nexmark.com/{rng.randrange(9)}/item.htm"
            + rng.choice(["", f"?query=1&channel_id={rng.randrange(100)}"])
            for _ in range(BIDS)
        ],
        "extra": ["".join(rng.choices("abc", k=8)) for _ in range(BIDS)],
        "dateTime": times(BIDS),
    }
    bid["price"] = [one // 10_000 if n % 3 else one for n, one in enumerate(bid["price"])]
    made = {"person": person, "auction": auction, "bid": bid}
    return {name: pa.table(columns) for name, columns in made.items()}


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    made = tmp_path_factory.mktemp("nexmark")
    for name, table in rows(random.Random(5)).items():
        pq.write_table(table, made / f"{name}.parquet")
    return made


@pytest.fixture(scope="module")
def database(directory: Path) -> duckdb.DuckDBPyConnection:
    made = duckdb.connect()
    for name in TABLES:
        made.execute(f"CREATE VIEW {name} AS SELECT * FROM '{directory}/{name}.parquet'")
    made.execute(
        "CREATE MACRO DATE_FORMAT(t, f) AS CASE WHEN f = 'HH:mm' "
        "THEN strftime(t, '%H:%M') ELSE strftime(t, '%Y-%m-%d') END"
    )
    made.execute("CREATE MACRO SPLIT_INDEX(t, s, n) AS string_split(t, s)[n + 1]")
    made.execute("CREATE MACRO count_char(t, c) AS len(t) - len(replace(t, c, ''))")
    return made


@pytest.fixture(scope="module", params=["streaming", "batch"])
def tables(directory: Path, request: pytest.FixtureRequest) -> TableEnvironment:
    settings = EnvironmentSettings.in_streaming_mode()
    if request.param == "batch":
        settings = EnvironmentSettings.in_batch_mode()
    made = TableEnvironment.create(settings)
    made.create_temporary_function(
        "count_char", udf(lambda text, one: text.count(one), result_type=DataTypes.INT())
    )
    for name, columns in TABLES.items():
        made.execute_sql(
            f"CREATE TABLE {name} ({columns}, dateTime TIMESTAMP(3), WATERMARK FOR dateTime AS "
            f"dateTime) WITH ('connector' = 'filesystem', 'format' = 'parquet', "
            f"'path' = '{directory}/{name}.parquet')"
        )
    return made


def plain(value: Any) -> Any:
    """Normalize a value for comparison: numbers become floats, and empty strings become None."""
    if isinstance(value, str) or value is None:
        return value or None
    return value if isinstance(value, datetime.date) else float(value)


@pytest.mark.parametrize("name", QUERIES)
def test_query_results_match_duckdb(
    name: str, tables: TableEnvironment, database: duckdb.DuckDBPyConnection
) -> None:
    found: Counter[tuple[Any, ...]] = Counter()
    with tables.execute_sql(QUERIES[name]).collect() as changes:
        for row in changes:
            added = row.get_row_kind() in (RowKind.INSERT, RowKind.UPDATE_AFTER)
            found[tuple(map(plain, row))] += 1 if added else -1
    query = DUCK.get(name) or QUERIES[name].replace("`", '"')
    query = query.replace(CHANNEL_ID, f"NULLIF({CHANNEL_ID}, '')")
    expected = Counter(tuple(map(plain, row)) for row in database.execute(query).fetchall())
    assert expected
    if name == "q4" or name == "q17":  # AVG of integers is an integer in Flink
        found, expected = _rounded(found), _rounded(expected)
    assert +found == expected


def _rounded(counted: Counter[tuple[Any, ...]]) -> Counter[tuple[Any, ...]]:
    made: Counter[tuple[Any, ...]] = Counter()
    for row, count in counted.items():
        made[tuple(int(one) if isinstance(one, float) else one for one in row)] += count
    return made
