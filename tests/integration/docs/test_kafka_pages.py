"""Runs the Kafka and format pages of the documentation against a real broker."""

from __future__ import annotations

from pathlib import Path
from uuid import uuid4

import pytest
from doc_pages import DOCS, run_page
from kafka_server import KafkaServer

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


@pytest.mark.parametrize("name", ["kafka", "upsert-kafka"])
def test_connector_examples_print_their_documented_output(
    name: str, replacements: dict[str, str], tmp_path: Path
) -> None:
    page = DOCS / "connectors" / f"{name}.md"
    run_page(page, tmp_path, replacements=replacements, available=["kafka"])


def test_format_examples_print_their_documented_output(
    replacements: dict[str, str], registry: str, tmp_path: Path
) -> None:
    run_page(
        DOCS / "connectors" / "formats.md",
        tmp_path,
        replacements={**replacements, "http://localhost:8085": registry},
        available=["kafka", "registry"],
    )


def test_exactly_once_tutorial_commits_each_window_once_and_cleans_up(
    replacements: dict[str, str], environ: dict[str, str], tmp_path: Path
) -> None:
    page = DOCS / "tutorials" / "kafka-exactly-once.md"
    run_page(page, tmp_path, replacements=replacements, environ=environ)
    assert list(tmp_path.iterdir()) == []
