"""Iceberg's `hadoop` catalog on HDFS, shared with Iceberg's Java library."""

from __future__ import annotations

import json
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from hadoop import Hadoop, wait_until
from iceberg import commit_at_once, ids, new_table

from flowyarn.connectors.iceberg.catalog import CatalogLoader
from flowyarn.io import filesystems as fs
from tests.chaos.lake_readers import iceberg_command

pytestmark = [
    pytest.mark.extended,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]


@pytest.mark.parametrize("codec", ["none", "gzip"])
def test_commits_concurrent_with_a_java_writer_lose_no_rows(
    hadoop: Hadoop, monkeypatch: pytest.MonkeyPatch, codec: str
) -> None:
    monkeypatch.setenv("HADOOP_CONF_DIR", str(hadoop.conf_dir))
    warehouse = f"{hadoop.default_fs}/tmp/{uuid.uuid4().hex}"
    catalog = CatalogLoader.hadoop("lake", None, {"warehouse": warehouse})
    properties = {"write.metadata.compression-codec": codec, "commit.retry.num-retries": "50"}
    loader, java_ids = new_table(catalog, **properties), range(100, 125)
    command = [*iceberg_command(Path(__file__).with_name("IcebergAppends.java")), warehouse]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as java:
        assert java.stdin and java.stdout
        try:
            print(*java_ids[:-5], sep="\n", file=java.stdin, flush=True)
            assert java.stdout.readline() == "100\n"
            with ThreadPoolExecutor(1) as thread:
                ours = thread.submit(commit_at_once, loader, ["a1-0f", "b2-0f"], 5)
                # Java can win every conflict, so its last commits wait for one of ours.
                wait_until(lambda: ours.done() or 1 in ids(loader), "our first commit")
                print(*java_ids[-5:], sep="\n", file=java.stdin, flush=True)
                ours.result()
            java_answer = java.communicate()[0].splitlines()[-1]
        finally:
            java.kill()
    expected, table = sorted([*range(1, 6), *range(1, 6), *java_ids]), loader.load()
    assert sorted(json.loads(java_answer)) == expected
    assert sorted(table.scan().to_arrow()["id"].to_pylist()) == expected
    is_java = [
        "iceberg-version" in s.summary.additional_properties for s in table.snapshots() if s.summary
    ]
    assert is_java != sorted(is_java, reverse=True), "the writers did not overlap"
    catalog.load().drop_table("sales.orders")
    assert fs.names(f"{warehouse}/sales") == []
    fs.remove_tree(warehouse)
