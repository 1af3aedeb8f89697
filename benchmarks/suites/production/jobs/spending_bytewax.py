"""The job of spending.py in Bytewax, with one process per unit of parallelism and with recovery.

Bytewax's timers use processing time, and the end of the input fires those that remain.
Usage: spending_bytewax.py REQUEST ADDRESS...
"""

import json
import multiprocessing
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

from bytewax import operators
from bytewax.connectors.kafka import KafkaSink, KafkaSinkMessage, KafkaSource
from bytewax.dataflow import Dataflow
from bytewax.recovery import RecoveryConfig, init_db_dir
from bytewax.testing import cluster_main

REPORT_DELAY = timedelta(seconds=30)


class TrackSpending(operators.StatefulLogic):
    """Counts a user's events and sums their amounts until a timer reports and resets both."""

    def __init__(self, snapshot):
        empty = {"user": None, "count": 0, "total": 0.0}
        self.basket, self.due = snapshot or (empty, datetime.now(UTC) + REPORT_DELAY)

    def on_item(self, event):
        user, item, basket = event["user"], event["item"], self.basket
        basket["user"] = user["id"]
        basket["total"] += item["quantity"] * item["price"]
        basket["count"] += 1
        row = {"event_id": event["event_id"], "sku": item["sku"], "country": user["country"]}
        return [row | basket], self.RETAIN

    def notify_at(self):
        return self.due

    def on_notify(self):
        return [self.basket], self.DISCARD

    on_eof = on_notify

    def snapshot(self):
        return dict(self.basket), self.due


def run_process(request, addresses, index):
    """Run one process of the cluster."""
    flow, servers = Dataflow("spending"), [request["servers"]]
    source = KafkaSource(servers, [request["input"]], tail=not request["is_bounded"])
    messages = operators.input("read", flow, source)
    events = operators.map("decode", messages, lambda message: json.loads(message.value))
    activity = operators.filter("activity", events, lambda event: event["type"] != "heartbeat")
    by_user = operators.key_on("by_user", activity, lambda event: str(event["user"]["id"]))
    totals = operators.stateful("track", by_user, TrackSpending)
    lines = operators.map(
        "encode", totals, lambda pair: KafkaSinkMessage(None, json.dumps(pair[1]))
    )
    sink = KafkaSink(servers, request["output"], add_config=request["producer"])
    operators.output("write", lines, sink)
    cluster_main(
        flow,
        addresses,
        index,
        epoch_interval=timedelta(seconds=request["checkpoint_interval_s"]),
        recovery_config=RecoveryConfig(Path(request["checkpoints"]), backup_interval=timedelta(0)),
    )


def main():
    """Start the processes, and wait for them."""
    request, addresses = json.loads(sys.argv[1]), sys.argv[2:]
    init_db_dir(Path(request["checkpoints"]), len(addresses))
    processes = [
        multiprocessing.Process(target=run_process, args=(request, addresses, index))
        for index in range(len(addresses))
    ]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    sys.exit(any(process.exitcode for process in processes))


if __name__ == "__main__":
    main()
