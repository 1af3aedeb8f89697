"""Tests for `flow apply` on a YARN session: deploy, upgrade, failed upgrade, revert and prune."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
from hadoop import User

EXAMPLE = Path(__file__).parents[2] / "examples" / "jobs"


@pytest.mark.extended
@pytest.mark.timeout(1200)
def test_flow_apply_makes_the_jobs_of_a_session_match_jobs_yaml(user: User) -> None:
    shop = user.work / "shop"
    shutil.copytree(EXAMPLE, shop, ignore=shutil.ignore_patterns("__pycache__"))
    manifest, pages = shop / "jobs.yaml", shop / "pages.py"
    url = user.new_url()
    manifest.write_text(manifest.read_text().replace("file:///tmp/shop", url))
    good = pages.read_text()
    # This is the first test in the directory, so it has to pack the environment.
    started = user.yarn_session("-d", "-jm", 768, "-tm", 1024, "-s", 4, timeout=500)
    assert started.returncode == 0, started.stderr
    match = re.search(r"application_\d+_\d+", started.stdout)
    assert match, started.stdout

    def apply(*options: str, code: int = 0) -> tuple[dict[str, str], str]:
        """Run `flow apply` and return the planned action per job and the full output."""
        ran = user.flow("apply", *options, "shop", timeout=400)
        assert ran.returncode == code, ran.stdout + ran.stderr
        _, _, table = ran.stdout.partition("WHY\n")
        plan = dict(line.split()[:2] for line in table.splitlines()[:3])
        return plan, ran.stdout + ran.stderr

    assert apply()[0] == {"visits": "start", "orders": "start", "revenue": "start"}
    assert apply()[0] == {"visits": "keep", "orders": "keep", "revenue": "keep"}
    pages.write_text(good.replace('"/hats"', '"/socks"'))
    assert apply()[0] == {"visits": "upgrade", "orders": "upgrade", "revenue": "keep"}
    pages.write_text(good.replace("visit * 7", "visit // 0"))
    plan, output = apply(code=1)
    assert plan == {"visits": "upgrade", "orders": "upgrade", "revenue": "keep"}
    assert output.count("ZeroDivisionError") == output.count("the old version is running") == 2
    pages.write_text(good)
    assert apply()[0] == {"visits": "upgrade", "orders": "upgrade", "revenue": "keep"}
    manifest.write_text("name: shop\njobs: {}\n")
    plan, output = apply("--prune")
    assert set(plan.values()) == {"stop"} and output.count("stopped job") == 3
    stopped = user.yarn_session("-id", match[0], stdin="stop\n")
    assert stopped.returncode == 0, stopped.stderr
    assert user.hadoop.wait_for_state(match[0])["finalStatus"] == "SUCCEEDED"
