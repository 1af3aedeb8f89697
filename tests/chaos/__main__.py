"""Inject faults into running clusters and verify the job output (see scripts/chaos)."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable
from functools import partial

from tests.chaos.database_trial import DatabaseTrial
from tests.chaos.kafka_trial import KafkaTrial
from tests.chaos.lake_trial import LakeTrial
from tests.chaos.masters import MasterTrial
from tests.chaos.reboots import RebootTrial
from tests.chaos.trial import Trial


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/chaos", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1, help="how long (default: 1)")
    parser.add_argument("--faults", type=int, default=0, help="go on until there were so many")
    parser.add_argument("--seed", type=int, default=1, help="of the first trial (default: 1)")
    parser.add_argument("--calm", action="store_true", help="break nothing")
    parser.add_argument("--keep", action="store_true", help="keep logs and output of all trials")
    parser.add_argument(
        "--masters", action="store_true", help="two JobManagers and ZooKeeper, which break, too"
    )
    parser.add_argument(
        "--hadoop",
        metavar="HOME",
        default="",
        help="with --masters, on the HDFS of `scripts/hadoop start --home HOME`: its NameNode, too",
    )
    parser.add_argument(
        "--kafka", action="store_true", help="from Kafka to Kafka, whose three brokers break, too"
    )
    parser.add_argument(
        "--databases",
        action="store_true",
        help="copy and follow a table of PostgreSQL, MariaDB or MySQL while it changes",
    )
    parser.add_argument(
        "--lake",
        action="store_true",
        help="write to an Iceberg and a Delta table, to which another program writes, too",
    )
    parser.add_argument(
        "--reboot",
        action="store_true",
        help="SIGTERM to all processes, and all are started again; or a machine sleeps",
    )
    options = parser.parse_args()
    if options.faults and options.calm:
        parser.error("--calm makes no faults")
    end = time.monotonic() + options.minutes * 60
    kind: Callable[..., Trial | DatabaseTrial] = KafkaTrial if options.kafka else Trial
    if options.lake:
        kind = LakeTrial
    if options.databases:
        kind = DatabaseTrial
    if options.reboot:
        kind = RebootTrial
    if options.masters:
        kind = partial(MasterTrial, hadoop=options.hadoop)
    wrong, faults = [], 0
    seed = options.seed
    while seed == options.seed or time.monotonic() < end or faults < options.faults:
        trial = kind(seed, calm=options.calm, keep=options.keep)
        if trial.run():
            wrong.append(seed)
        faults += trial.faults
        seed += 1
    which = ", ".join(map(str, wrong)) or "none"
    print(f"{seed - options.seed} trials with {faults} faults, wrong: {which}")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
