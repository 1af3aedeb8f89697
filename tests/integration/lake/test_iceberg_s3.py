"""Iceberg catalogs with their own S3 options, on moto."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest
from moto.server import ThreadedMotoServer
from ports import free_port

from flowyarn.errors import FlowyarnError
from flowyarn.table import EnvironmentSettings, TableEnvironment

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
    pytest.mark.slow,
]


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A client of an S3 server that cannot be reached with the settings of the environment."""
    server = ThreadedMotoServer("127.0.0.1", port=0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{free_port()}")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name, raising=False)
    keys = {"aws_access_key_id": "flow", "aws_secret_access_key": "secret"}
    client = boto3.client("s3", "us-east-1", endpoint_url=f"http://{host}:{port}", **keys)
    client.create_bucket(Bucket="lake")
    yield client
    server.stop()


def test_catalog_accesses_all_files_with_its_s3_options(s3: Any, tmp_path: Path) -> None:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    tables.get_config().set("parallelism.default", "1")
    options = f"""'type' = 'iceberg', 'warehouse' = 's3://lake/warehouse',
        'io-impl' = 'org.apache.iceberg.aws.s3.S3FileIO', 's3.endpoint' = '{s3.meta.endpoint_url}',
        's3.access-key-id' = 'flow', 's3.secret-access-key' = 'secret',
        's3.path-style-access' = 'true', 'client.region' = 'us-east-1'"""

    def rows(statement: str) -> list[tuple[Any, ...]]:
        return sorted(map(tuple, tables.execute_sql(statement).collect()))

    database = f"'catalog-type' = 'jdbc', 'uri' = 'jdbc:sqlite:{tmp_path}/catalog.db'"
    tables.execute_sql(f"CREATE CATALOG lake WITH ({options}, {database})")
    tables.execute_sql("CREATE DATABASE lake.sales")
    tables.execute_sql(
        """CREATE TABLE lake.sales.t (id INT PRIMARY KEY NOT ENFORCED, name STRING) WITH (
        'write.upsert.enabled' = 'true', 'write.metadata.previous-versions-max' = '1')"""
    )
    tables.execute_sql("INSERT INTO lake.sales.t VALUES (1, 'old'), (2, 'b')").wait()
    tables.execute_sql("INSERT INTO lake.sales.t VALUES (1, 'a')").wait()
    assert rows("SELECT * FROM lake.sales.t") == [(1, "a"), (2, "b")]
    tables.execute_sql("CALL lake.system.rewrite_data_files('sales.t')")
    assert rows("SELECT content, record_count FROM lake.sales.t$files") == [(0, 2)]

    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket="lake")["Contents"]]
    metadata_files = sorted([key for key in keys if key.endswith(".metadata.json")])
    assert len(metadata_files) == 2, "the older metadata files were not deleted"
    directory, _, name = metadata_files[-1].rpartition("/")
    s3.put_object(Bucket="lake", Key=f"{directory}/version-hint.text", Body=name.encode())
    tables.execute_sql(f"CREATE CATALOG tree WITH ({options}, 'catalog-type' = 'hadoop')")
    assert rows("SELECT * FROM tree.sales.t") == [(1, "a"), (2, "b")]
    for statement in ("INSERT INTO tree.sales.t VALUES (3, 'c')", "DROP TABLE tree.sales.t"):
        with pytest.raises(FlowyarnError, match="read-only, because .*an object store"):
            tables.execute_sql(statement)
