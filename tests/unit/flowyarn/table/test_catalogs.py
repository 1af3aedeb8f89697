"""Tests for catalog persistence, option validation and views."""

from __future__ import annotations

import errno
from functools import partial
from pathlib import Path

import pytest
from races import all_at_once

from flowyarn.common import Configuration
from flowyarn.errors import FlowyarnError
from flowyarn.io import filesystems as fs
from flowyarn.table import DataTypes, EnvironmentSettings, Schema, TableDescriptor, TableEnvironment


def session(directory: Path) -> TableEnvironment:
    configuration = Configuration()
    configuration.set_string("table.catalog-store.kind", "file")
    configuration.set_string("table.catalog-store.file.path", str(directory))
    builder = EnvironmentSettings.new_instance().with_configuration(configuration)
    return TableEnvironment.create(builder.build())


def test_file_catalog_store_persists_catalog_definitions(tmp_path: Path) -> None:
    tables = session(tmp_path)
    tables.execute_sql(
        "CREATE CATALOG mine WITH ('type' = 'generic_in_memory', 'default-database' = 'day: 1')"
    )
    tables.execute_sql("CREATE TABLE mine.`day: 1`.t (a INT) WITH ('connector' = 'print')")
    (tmp_path / "flinks.yaml").write_text('type: "generic_in_memory"\ndefault-database: "1"\n')

    next_session = session(tmp_path)
    assert next_session.list_catalogs() == ["default_catalog", "flinks", "mine"]
    next_session.use_catalog("flinks")
    assert next_session.get_current_database() == "1"
    next_session.use_catalog("mine")
    assert (next_session.list_databases(), next_session.list_tables()) == (["day: 1"], [])
    with pytest.raises(FlowyarnError, match="catalog 'flinks' already exists"):
        next_session.execute_sql("CREATE CATALOG flinks WITH ('type' = 'generic_in_memory')")
    with pytest.raises(FlowyarnError, match="the catalog 'mine' is in use"):
        next_session.execute_sql("DROP CATALOG mine")
    next_session.execute_sql("DROP CATALOG flinks")
    assert session(tmp_path).list_catalogs() == ["default_catalog", "mine"]


def test_concurrent_sessions_use_the_catalog_that_was_stored_first(tmp_path: Path) -> None:
    def create(name: str, client: int) -> str | None:
        tables = session(tmp_path)
        options = f"'type' = 'generic_in_memory', 'default-database' = 'd{client}'"
        tables.execute_sql(f"CREATE CATALOG IF NOT EXISTS {name} WITH ({options})")
        tables.use_catalog(name)
        return tables.get_current_database()

    names = [f"c{number:02}" for number in range(30)]
    for name in names:
        assert len(set(all_at_once(partial(create, name), range(4)))) == 1
    assert sorted([file.stem for file in tmp_path.iterdir()]) == names


def test_catalog_does_not_exist_if_it_cannot_be_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_to_full_disk(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    tables = session(tmp_path)
    monkeypatch.setattr(fs, "write_all", write_to_full_disk)
    with pytest.raises(FlowyarnError, match="writing"):
        tables.execute_sql("CREATE CATALOG IF NOT EXISTS c WITH ('type' = 'generic_in_memory')")
    assert (tables.list_catalogs(), list(tmp_path.iterdir())) == (["default_catalog"], [])


def test_catalog_store_requires_existing_directory(tmp_path: Path) -> None:
    with pytest.raises(FlowyarnError, match="directory .* does not exist"):
        session(tmp_path / "none").list_catalogs()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("'type' = 'glue'", "a catalog of type 'glue' is not supported"),
        ("'type' = 'hive'", "the Hive Metastore address is not configured"),
        ("'type' = 'hive', 'warehouse' = '/'", "catalog of type hive has no option 'warehouse'"),
        ("'type' = 'jdbc'", "needs the option 'base-url'"),
        (
            "'type' = 'jdbc', 'base-url' = 'jdbc:postgresql://host/db', "
            "'default-database' = 'db', 'username' = 'a', 'password' = 'b'",
            "without a database",
        ),
    ],
)
def test_invalid_catalog_options_are_rejected(options: str, message: str) -> None:
    with pytest.raises(FlowyarnError) as caught:
        TableEnvironment.create().execute_sql(f"CREATE CATALOG c WITH ({options})")
    assert message in f"{caught.value}"


@pytest.fixture
def visits() -> TableEnvironment:
    tables = TableEnvironment.create()
    tables.execute_sql("CREATE TABLE visits (`day` STRING, n INT) WITH ('connector' = 'datagen')")
    return tables


def test_view_resolves_against_current_table_definitions(visits: TableEnvironment) -> None:
    visits.execute_sql("CREATE VIEW days (d) AS SELECT `day` FROM visits")
    visits.execute_sql("CREATE VIEW later AS SELECT * FROM days")
    visits.execute_sql("ALTER TABLE visits MODIFY `day` INT")
    visits.execute_sql("CREATE DATABASE other")
    visits.execute_sql("USE other")
    schema = visits.from_path("default_database.later").get_schema()
    assert [str(data_type) for data_type in schema.get_field_data_types()] == ["INT"]
    visits.execute_sql("USE default_database")
    visits.execute_sql("DROP TABLE visits")
    with pytest.raises(FlowyarnError, match="table 'visits' does not exist"):
        visits.from_path("later")
    visits.execute_sql("CREATE VIEW ones AS SELECT 1 AS n")
    visits.execute_sql("ALTER VIEW ones AS SELECT n + 1 AS n FROM ones")
    with pytest.raises(FlowyarnError, match="view 'ones' references itself"):
        visits.from_path("ones")


def test_drop_view_drops_permanent_and_temporary_views_but_no_table(
    visits: TableEnvironment,
) -> None:
    visits.execute_sql("CREATE VIEW permanent_view AS SELECT * FROM visits")
    visits.create_temporary_view("temporary_view", visits.from_path("visits"))
    assert visits.drop_view("default_database.permanent_view")
    assert visits.drop_view("temporary_view")
    assert not visits.drop_view("visits")
    assert visits.list_tables() == ["visits"]
    with pytest.raises(FlowyarnError, match="'permanent_view' does not exist"):
        visits.drop_view("permanent_view", ignore_if_not_exists=False)


def test_resolved_schema_distinguishes_physical_computed_and_metadata_columns() -> None:
    schema = Schema.new_builder().column("id", "INT").column_by_expression("twice", "id * 2")
    schema.column_by_metadata("offset", "BIGINT", is_virtual=True)
    schema.column_by_metadata("timestamp", "TIMESTAMP_LTZ(3)")
    kafka = TableDescriptor.for_connector("kafka").schema(schema.build()).format("json")
    descriptor = kafka.option("topic", "a").option("properties.bootstrap.servers", "b:1")
    descriptor.option("scan.startup.mode", "earliest-offset")
    tables = TableEnvironment.create()
    tables.create_table("events", descriptor.build())

    resolved = tables.from_path("events").get_resolved_schema()
    columns = resolved.get_columns()
    assert resolved.get_column_count() == 4
    assert [column.is_physical() for column in columns] == [True, False, False, False]
    assert columns[2].get_data_type() == DataTypes.BIGINT()
    assert resolved.get_column(1) == resolved.get_column("twice") == columns[1]
    assert [resolved.get_column(key) for key in (-1, 4, "ID")] == [None, None, None]
    assert list(resolved.to_physical_row_data_type().names) == ["id"]
    assert list(resolved.to_sink_row_data_type().names) == ["id", "timestamp"]
    assert tables.from_descriptor(descriptor.build()).get_resolved_schema() == resolved
    selected = tables.sql_query("SELECT * FROM events").get_resolved_schema()
    assert selected.to_physical_row_data_type() == resolved.to_source_row_data_type()


def test_quoted_names_may_contain_dots_and_backticks(visits: TableEnvironment) -> None:
    visits.create_temporary_view("`example.View`", visits.from_path("visits"))
    visits.create_temporary_view("default_database.`a``b`", visits.from_path("`example.View`"))
    assert visits.list_views() == ["a`b", "example.View"]
    assert visits.drop_temporary_view("`example.View`")
