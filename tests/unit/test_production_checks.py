"""The production benchmark rejects wrong output, and measures latency from the right record."""

from __future__ import annotations

import json
from collections import defaultdict
from decimal import Decimal
from typing import Any

import pytest

from benchmarks.suites.production import inputs
from benchmarks.suites.production.inputs import Input, MissingResultError, Result, WrongResultError

Rows = list[dict[str, Any]]


def _documents(source: Input) -> Rows:
    return [json.loads(message.value, parse_float=Decimal) for message in source.messages]


def _spending(source: Input) -> Rows:
    rows, baskets = [], {}
    for event in _documents(source):
        if event["type"] != "heartbeat":
            user, item = event["user"], event["item"]
            basket = baskets.setdefault(user["id"], {"user": user["id"], "count": 0, "total": 0})
            basket["count"] += 1
            basket["total"] += item["price"] * item["quantity"]
            details = {"event_id": event["event_id"], "sku": item["sku"]}
            rows.append({**details, "country": user["country"], **basket})
    return rows + list(baskets.values())


def _revenue(source: Input) -> Rows:
    groups = defaultdict(list)
    for event in _documents(source):
        if event["type"] != "heartbeat":
            segment = event["user"]["country"], event["item"]["category"], event["device"]["os"]
            groups[event["ts"][:18] + "0", *segment].append(event)
    return [
        dict(zip(("window_start", "country", "category", "os"), key, strict=True))
        | {
            "events": len(events),
            "revenue": sum(event["item"]["price"] * event["item"]["quantity"] for event in events),
            "highest_user": max(event["user"]["id"] for event in events),
        }
        for key, events in groups.items()
    ]


def _order_totals(source: Input) -> Rows:
    customers = [json.loads(message.value)["after"] for message in inputs.customer_snapshot()]
    rows, totals = [], {}
    for change in _documents(source):
        for order, sign in ((change["before"], -1), (change["after"], 1)):
            if order:
                key = customers[order["customer_id"]]["country"], order["status"]
                count, amount = totals.get(key, (0, 0))
                count, amount = totals[key] = count + sign, amount + sign * order["amount"]
                rows.append(
                    {"country": key[0], "status": key[1], "orders": count, "amount": amount}
                )
    return rows


def _results(rows: Rows) -> list[Result]:
    """Use each row's position as its append time, and a tombstone for an empty group."""
    results = []
    for position, row in enumerate(rows):
        document = json.dumps(row, default=float).encode()
        results.append(Result(document, None if row.get("orders") == 0 else document, position))
    return results


@pytest.mark.parametrize(
    ("create_input", "compute", "column"),
    [
        (inputs.SpendingInput, _spending, "total"),
        (inputs.RevenueInput, _revenue, "revenue"),
        (inputs.OrdersInput, _order_totals, "amount"),
    ],
)
def test_check_rejects_a_wrong_or_missing_result(
    create_input: Any, compute: Any, column: str
) -> None:
    source = create_input(1500, 100)
    *rows, last = compute(source)
    source.verify(_results([*rows, last]), is_bounded=True)
    with pytest.raises(WrongResultError) as error:
        source.verify(_results([*rows, last | {column: last[column] + 1}]), is_bounded=True)
    assert not isinstance(error.value, MissingResultError)
    with pytest.raises(WrongResultError):
        source.verify(_results(rows), is_bounded=True)
    with pytest.raises(MissingResultError):
        source.verify(_results(rows[: len(rows) // 3]), is_bounded=False)


def test_check_rejects_a_job_that_keeps_no_state() -> None:
    source, rows = inputs.SpendingInput(1500, 100), []
    for event in _documents(source):
        if event["type"] != "heartbeat":
            user, item = event["user"], event["item"]
            basket = {"user": user["id"], "count": 1, "total": item["price"] * item["quantity"]}
            details = {"event_id": event["event_id"], "sku": item["sku"]}
            rows += [{**details, "country": user["country"], **basket}, basket]
    with pytest.raises(WrongResultError, match="before its timer"):
        source.verify(_results(rows), is_bounded=True)


def test_window_latency_counts_from_the_record_that_closes_the_window() -> None:
    source = inputs.RevenueInput(1500, 100)
    closed = [row for row in _revenue(source) if row["window_start"].endswith(":00")]
    causes = source.verify(_results(closed), is_bounded=False)
    # Record 1200 is the first at 12 s. The other three partitions follow.
    assert {index for index, _ in causes} == {1203}


def test_payment_latency_ends_at_the_first_total_that_includes_it() -> None:
    source = inputs.OrdersInput(6, 100)
    causes = source.verify(_results(_order_totals(source)), is_bounded=False)
    assert causes == [(2, 3), (5, 7)]
