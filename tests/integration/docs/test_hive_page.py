"""Runs the examples of the Hive connector page against a real Hive Metastore."""

from __future__ import annotations

import uuid
from pathlib import Path

import pytest
from doc_pages import DOCS, run_page
from hive import MetastoreServer

pytestmark = [pytest.mark.integration, pytest.mark.extended]


def test_hive_examples_print_their_documented_output(
    metastore: MetastoreServer, tmp_path: Path
) -> None:
    replacements = {"sales": f"sales_{uuid.uuid4().hex}", "/etc/hive/conf": metastore.conf_dir}
    run_page(
        DOCS / "connectors/hive.md", tmp_path, replacements=replacements, available=["metastore"]
    )
