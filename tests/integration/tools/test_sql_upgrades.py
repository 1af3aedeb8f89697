"""`flow apply` and `flow run -s` list the state of a changed SQL job and guard against its loss."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from flowyarn.cli.main import flow

pytestmark = [pytest.mark.integration, pytest.mark.extended]

TABLES = """
CREATE TABLE orders (customer INT, product INT)
    WITH ('connector' = 'datagen', 'rows-per-second' = '5');
CREATE TABLE customers (k INT, n BIGINT) WITH ('connector' = 'blackhole');
CREATE TABLE products (k INT, n BIGINT) WITH ('connector' = 'blackhole');
"""


def test_changed_filter_is_listed_and_needs_consent_in_flow_apply(
    tmp_path: Path, start_cluster: Callable[..., Any], capfd: pytest.CaptureFixture[str]
) -> None:
    address = f"localhost:{start_cluster(task_managers=1, slots=2).rest_port}"
    program = tmp_path / "count.sql"

    def define(where: int, having: int, options: str = "") -> None:
        program.write_text(
            f"{TABLES} INSERT INTO customers SELECT customer, COUNT(*) FROM orders "
            f"WHERE product > {where} GROUP BY customer HAVING COUNT(*) > {having};"
        )
        (tmp_path / "jobs.yaml").write_text(
            f"configuration:\n  execution.checkpointing.savepoint-dir: {tmp_path}/savepoints\n"
            "  execution.checkpointing.interval: 200 ms\n"
            f"jobs:\n  count: {{program: count.sql{options}}}\n"
        )

    def run(command: str, *arguments: str) -> tuple[int, str]:
        code = flow([command, "-m", address, *arguments])
        output = capfd.readouterr()
        return code, output.out + output.err

    line = "  kept (filter changed)  GroupAggregate(customer) on orders -> customers\n"
    define(1, 1)
    assert run("apply", str(tmp_path))[0] == 0
    define(2, 1, ", allowNonRestoredState: true")
    code, output = run("apply", str(tmp_path))
    assert code == 1 and line in output and "stopped job" not in output, output
    assert "allowChangedFilters: true" in output
    code, output = run("apply", "--allowChangedFilters", str(tmp_path))
    assert code == 0 and line in output, output

    (savepoint,) = map(str, (tmp_path / "savepoints").iterdir())
    code, output = run("run", "-d", "-s", savepoint, str(program))
    assert code == 0 and line in output, output
    define(1, 2, ", allowChangedFilters: true")
    code, output = run("run", "-d", "-n", "-s", savepoint, str(program))
    assert code == 1 and "a filter on updating input has changed" in output, output
    assert run("apply", "--dry-run", str(tmp_path))[0] == 0
    code, output = run("run", "-d", "--allowChangedFilters", "-s", savepoint, str(program))
    assert code == 0 and "kept (filter changed)  Query result -> customers" in output, output


def test_commands_list_state_and_reject_dropping_it(
    tmp_path: Path, start_cluster: Callable[..., Any], capfd: pytest.CaptureFixture[str]
) -> None:
    address = f"localhost:{start_cluster(task_managers=1, slots=2).rest_port}"
    jobs = tmp_path / "jobs"
    jobs.mkdir()

    def define(key: str, options: str = "") -> None:
        insert = f"INSERT INTO {key}s SELECT {key}, COUNT(*) FROM orders GROUP BY {key};"
        (jobs / "count.sql").write_text(TABLES + insert)
        (jobs / "jobs.yaml").write_text(
            f"configuration:\n  execution.checkpointing.savepoint-dir: {tmp_path}/savepoints\n"
            "  execution.checkpointing.interval: 200 ms\n"
            f"jobs:\n  count: {{program: count.sql{options}}}\n"
        )

    def run(command: str, *arguments: str) -> tuple[int, str]:
        code = flow([command, "-m", address, *arguments])
        output = capfd.readouterr()
        return code, output.out + output.err

    listing = (
        "  kept     Source orders -> products\n"
        "  new      GroupAggregate(product) on orders -> products\n"
        "  dropped  GroupAggregate(customer) on orders -> customers\n"
    )
    define("customer")
    assert run("apply", str(jobs))[0] == 0
    define("product")
    for options in (["--dry-run"], []):
        code, output = run("apply", *options, str(jobs))
        assert code == 1 and listing in output, output
        assert "allowNonRestoredState: true" in output and "stopped job" not in output
    define("product", ", allowNonRestoredState: true")
    code, output = run("apply", str(jobs))
    assert code == 0 and listing in output, output

    (savepoint,) = map(str, (tmp_path / "savepoints").iterdir())
    code, output = run("run", "-d", "-s", savepoint, str(jobs / "count.sql"))
    assert code == 1 and listing in output and "submitted" not in output, output
    code, output = run("run", "-d", "-n", "-s", savepoint, str(jobs / "count.sql"))
    assert code == 0 and listing in output, output
