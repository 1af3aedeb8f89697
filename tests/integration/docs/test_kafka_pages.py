"""Runs the Kafka and format pages of the documentation against a real broker."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from doc_pages import DOCS, file_of, run_page
from kafka_server import KafkaServer
from processes import await_condition

pytestmark = pytest.mark.integration


@pytest.fixture
def replacements(kafka: KafkaServer) -> dict[str, str]:
    """The broker's address, and unique prefixes for topics, groups and transactional IDs."""
    unique = uuid4().hex[:12]
    return {
        "localhost:9092": kafka.address,
        "127.0.0.1:19092": kafka.address,
        "shop-": f"shop-{unique}-",
        "tutorial-": f"tutorial-{unique}-",
    }


@pytest.mark.extended
@pytest.mark.parametrize("name", ["kafka", "upsert-kafka"])
def test_connector_examples_print_their_documented_output(
    name: str, replacements: dict[str, str], tmp_path: Path
) -> None:
    page = DOCS / "connectors" / f"{name}.md"
    run_page(page, tmp_path, replacements=replacements, available=["kafka"])


@pytest.mark.extended
def test_format_examples_print_their_documented_output(
    replacements: dict[str, str], registry: str, tmp_path: Path
) -> None:
    run_page(
        DOCS / "connectors" / "formats.md",
        tmp_path,
        replacements={**replacements, "http://localhost:8085": registry},
        available=["kafka", "registry"],
    )


@pytest.mark.extended
def test_exactly_once_tutorial_commits_each_window_once_and_cleans_up(
    replacements: dict[str, str], environ: dict[str, str], tmp_path: Path
) -> None:
    page = DOCS / "tutorials" / "kafka-exactly-once.md"
    run_page(page, tmp_path, replacements=replacements, environ=environ)
    assert list(tmp_path.iterdir()) == []


def test_readme_job_writes_its_documented_message(
    kafka: KafkaServer, replacements: dict[str, str], tmp_path: Path
) -> None:
    script = file_of("../README.md", "clicks.sql")
    for old, new in replacements.items():
        script = script.replace(old, new)
    (tmp_path / "clicks.sql").write_text(script)
    clicks = kafka.new_topic(name=replacements["shop-"] + "clicks")
    page_views = kafka.new_topic(name=replacements["shop-"] + "page-views")
    times = ["2026-01-01 12:00:10", "2026-01-01 12:00:50", "2026-01-01 12:01:10"]
    kafka.write(clicks, [json.dumps({"page": "/home", "ts": ts}) for ts in times])

    command = [Path(sys.executable).with_name("flow"), "sql", "-f", "clicks.sql"]
    with subprocess.Popen(command, cwd=tmp_path) as job:
        try:
            await_condition(lambda: job.poll() is not None or kafka.read(page_views))
        finally:
            job.send_signal(signal.SIGINT)

    messages = [message.value().decode() for message in kafka.read(page_views)]
    assert messages == file_of("../README.md", "Topic shop-page-views").splitlines()
