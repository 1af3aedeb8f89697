"""Tests for parsing jobs.yaml and reporting its errors."""

from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.errors import ConfigurationError
from flowyarn.tools.apply.manifest import JobSpec, read_manifest


def test_jobs_yaml_is_parsed_into_job_specifications(tmp_path: Path) -> None:
    (tmp_path / "jobs.yaml").write_text(
        "target: yarn-session\n"
        "configuration: {execution.checkpointing.interval: 10s, state: {backend.type: rocksdb}}\n"
        "jobs:\n"
        "  totals: totals.sql\n"
        "  visits:\n"
        "    program: visits.py\n"
        "    args: [--page, /, 7]\n"
        "    parallelism: 4\n"
        "    upgradeMode: stateless\n"
        "    allowNonRestoredState: true\n"
        "    configuration: {execution.checkpointing.interval: 1s}\n"
    )
    manifest = read_manifest(tmp_path)
    common = {"execution.checkpointing.interval": "10s", "state.backend.type": "rocksdb"}
    assert (manifest.name, manifest.target) == (tmp_path.name, "yarn-session")
    assert manifest.jobs == (
        JobSpec(name="totals", program="totals.sql", configuration=common),
        JobSpec(
            name="visits",
            program="visits.py",
            args=("--page", "/", "7"),
            parallelism=4,
            upgrade_mode="stateless",
            allow_non_restored_state=True,
            configuration={**common, "execution.checkpointing.interval": "1s"},
        ),
    )


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("", "expected `key: value`"),
        ("name: shop", "line 1: `jobs` is missing"),
        ("jobs:\n  a: a.py\n  a: b.py", "line 3: duplicate key 'a'"),
        ("jobs:\n  a:\n    program: a.py\n    paralelism: 3", "line 4: unknown key 'paralelism'"),
        (
            "jobs:\n  a:\n    program: a.py\n    parallelism: 0",
            "line 4: expected a positive integer, got '0'",
        ),
        ("jobs:\n  a:\n    program: a.py\n    state: paused", "line 4: 'paused' is not one of"),
        ("jobs:\n  a:\n    args: [1]", "line 2: a: exactly one of `program` and `pyModule`"),
        ("jobs: [a.py]", "line 1: expected `key: value`"),
        ("jobs: {a: [", "line 1: invalid YAML"),
        ("configuration: {execution.checkpointing.intervall: 1s}\njobs: {a: a.py}", "intervall"),
    ],
)
def test_error_for_an_invalid_jobs_yaml_includes_the_file_and_line(
    tmp_path: Path, text: str, error: str
) -> None:
    (tmp_path / "jobs.yaml").write_text(text)
    with pytest.raises(ConfigurationError) as raised:
        read_manifest(tmp_path)
    assert error in raised.value.message
    assert "jobs.yaml" in raised.value.message


def test_missing_jobs_yaml_raises_an_error_with_a_hint(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match=r"cannot read .*jobs.yaml") as raised:
        read_manifest(tmp_path)
    assert raised.value.hint is not None
