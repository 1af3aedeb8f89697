"""The parts of the full test run.

Each part except `extended-large-state` must take less than an hour on two cores.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePath
from typing import Literal


@dataclass(frozen=True)
class Part:
    """A command that runs in a fresh clone, on the oldest or the newest supported Python."""

    command: Sequence[str]
    python: Literal["oldest", "newest"] = "oldest"


#: The paths of each part of the `extended` suite. A test belongs to the longest path that contains
#: it, so a new file always has a part.
EXTENDED_PATHS = {
    "extended-unit": ["tests/unit", "tests/sim", "tests/parity"],
    "extended-runtime": ["tests/integration"],
    # A single test of this file can take more than two hours.
    "extended-large-state": ["tests/integration/recovery/test_bounded_memory.py"],
    "extended-sql": [
        "tests/integration/conformance",
        "tests/integration/models",
        "tests/integration/sql",
        "tests/integration/type_matrix",
    ],
    "extended-connectors": ["tests/integration/connectors", "tests/integration/lake"],
    "extended-yarn": ["tests/e2e"],
    # One worker runs all tests of the shared cluster, so together they could take an hour.
    "extended-yarn-faults": [
        "tests/e2e/test_apply_on_yarn.py",
        "tests/e2e/test_failed_starts.py",
        "tests/e2e/test_failures_on_yarn.py",
        "tests/e2e/test_high_availability.py",
        "tests/e2e/test_kafka_on_yarn.py",
        "tests/e2e/test_lake_cleanup_on_hdfs.py",
        "tests/e2e/test_upgrade.py",
    ],
    "extended-yarn-long": ["tests/e2e/test_batch_stages.py", "tests/e2e/test_pipeline_on_yarn.py"],
    # These files start Hadoop clusters of their own.
    "extended-hadoop": [
        "tests/e2e/test_company_hadoop.py",
        "tests/e2e/test_company_lake.py",
        "tests/e2e/test_expired_tokens.py",
        "tests/e2e/test_hadoop_tool.py",
        "tests/e2e/test_hadoop_versions.py",
        "tests/e2e/test_hbase_on_yarn.py",
        "tests/e2e/test_kerberos.py",
        "tests/e2e/test_old_glibc.py",
    ],
    "extended-hadoop-users": [
        "tests/e2e/test_encryption_zones.py",
        "tests/e2e/test_proxy_users.py",
        "tests/e2e/test_queues_on_demand.py",
    ],
    "extended-network": ["tests/network"],
}


def _extended_part(paths: Sequence[str]) -> Part:
    ignored = [
        f"--ignore={other}"
        for others in EXTENDED_PATHS.values()
        for other in others
        if any(PurePath(path) in PurePath(other).parents for path in paths)
    ]
    return Part(["scripts/test", "--suite", "extended", *paths, *ignored])


PARTS = {
    "ci": Part([".ci/run"], "newest"),
    **{name: _extended_part(paths) for name, paths in EXTENDED_PATHS.items()},
    "sanitizers": Part(["scripts/test", "--suite", "sanitizers"]),
    "oldest-python": Part(["scripts/test", "--all"]),
    # CI expects this restore to fail on the newest Python, but the defect must block a release.
    "newest-python": Part(
        ["scripts/test", "--runxfail", "tests/integration/recovery/test_old_pruned_calls.py"],
        "newest",
    ),
}

#: The skips that no installation can avoid. Any other skip makes its part incomplete.
EXPECTED_SKIPS = {
    "needs atomic renames, which object stores lack",
    "needs a Metastore with Kerberos",  # the same test also runs with one
    # test_real_models.py repeats these tests in environments that have the package:
    "needs the package polars",
    "needs the package torch",
    # On the newest Python:
    "needs Python 3.11 in .venv",
    "needs a system Python of the version in .venv",
    "needs a wheel of numpy 1.26.4",
}
