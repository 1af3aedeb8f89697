"""Model statements and the binding of ML_PREDICT, none of which load a model."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from example_models import model_ddl, numbers_ddl, rows, session
from openai_server import KEY
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

from flowyarn.errors import SqlError
from flowyarn.table import ModelDescriptor, Schema
from flowyarn.table.translation.meanings import Meanings
from flowyarn.tools.sql.terminal.completion import SqlCompleter
from flowyarn.tools.sql.terminal.editor import _StatementHistory

PYTHON = model_ddl("x DOUBLE", "y DOUBLE", **{"class": "absent.Model"})
CHAT = model_ddl(
    "x STRING",
    "y STRING",
    provider="openai",
    endpoint="http://example.com/v1/chat/completions",
    api_key=KEY,
    model="small",
    max_tokens=5,
)


def test_models_are_listed_renamed_and_dropped_per_database() -> None:
    t_env = session(PYTHON, "CREATE DATABASE d", PYTHON.replace("MODEL m", "TEMPORARY MODEL d.a"))
    t_env.execute_sql(PYTHON.replace("MODEL", "MODEL IF NOT EXISTS"))
    t_env.execute_sql("ALTER MODEL d.a RENAME TO b")
    t_env.execute_sql("ALTER MODEL IF EXISTS d.a RENAME TO c")
    assert rows(t_env, "SHOW MODELS") == [("m",)]
    assert rows(t_env, "SHOW MODELS IN d") == [("b",)]
    assert rows(t_env, "SHOW MODELS NOT LIKE 'm%'") == rows(t_env, "SHOW TABLES") == []
    with pytest.raises(SqlError, match="already exists"):
        t_env.execute_sql(PYTHON)
    with pytest.raises(SqlError, match="not empty"):
        t_env.execute_sql("DROP DATABASE d")
    for statement in ("DROP DATABASE d CASCADE", "CREATE DATABASE d", "DROP MODEL m"):
        t_env.execute_sql(statement)
    assert rows(t_env, "SHOW MODELS FROM d") == rows(t_env, "SHOW MODELS") == []


def test_show_create_model_reproduces_the_altered_model() -> None:
    t_env = session(
        model_ddl("x INT NOT NULL COMMENT 'it''s'", "y ARRAY<FLOAT>", old=1),
        "ALTER MODEL m SET ('tokenizer' = 'bert')",
        "ALTER MODEL m RESET ('old')",
    )
    with pytest.raises(SqlError, match="'class' is missing"):
        t_env.execute_sql("ALTER MODEL m RESET ('class')")
    [(ddl,)] = rows(t_env, "SHOW CREATE MODEL m")
    assert "'tokenizer' = 'bert'" in ddl and "'old'" not in ddl
    assert rows(session(ddl), "DESCRIBE MODEL m") == [
        ("x", "INT", False, True, "it's"),
        ("y", "ARRAY<FLOAT>", True, False, None),
    ]
    fields = session(PYTHON).execute_sql("DESC MODEL EXTENDED m").fields
    assert [field.name for field in fields] == ["name", "type", "null", "is input"]


def test_model_remains_an_identifier() -> None:
    t_env = session(PYTHON.replace(" m ", " model "), "CREATE VIEW model (model) AS VALUES (1)")
    assert rows(t_env, "DESCRIBE model")[0][0] == "model"
    query = "SELECT IF(model IS NULL, model, model.model), IF(model IN (1), 2, 3) FROM model model"
    assert rows(t_env, query) == [(1, 2)]
    t_env.sql_query("SELECT * FROM ML_PREDICT(TABLE model, MODEL model, DESCRIPTOR(model)) model")


@pytest.mark.parametrize(
    "source",
    [
        "ml_predict(TABLE t, MODEL default_database.m, descriptor(n), MAP['async', 'false'])",
        "TABLE(ML_PREDICT(ARGS => DESCRIPTOR(n), MODEL => MODEL `m`, INPUT => TABLE t)) AS p",
        "ML_PREDICT((SELECT * FROM t), MODEL m, DESCRIPTOR(n))",
    ],
)
def test_ml_predict_appends_unique_columns_and_preserves_event_time(source: str) -> None:
    t_env = session(model_ddl("x DOUBLE", "n INT, n0 INT"), numbers_ddl(1))
    schema = t_env.sql_query(f"SELECT * FROM {source}").get_resolved_schema()
    assert schema.get_column_names() == ["n", "s", "ts", "n0", "n00"]
    assert "*ROWTIME*" in str(schema)


@pytest.mark.parametrize(
    ("ddl", "message"),
    [
        ("CREATE MODEL m WITH ('provider' = 'python')", "INPUT must consist of"),
        (PYTHON.replace("y DOUBLE", "y AS 1"), "OUTPUT must consist of"),
        (PYTHON.replace("y DOUBLE", "y INT, y INT"), "duplicate OUTPUT column 'y'"),
        (PYTHON.replace("python", "triton"), "unknown provider 'triton'"),
        (PYTHON.replace("absent", "__main__"), "other than the main program"),
        (model_ddl("x INT", "y INT", batch_size=0), "batch-size must be an integer of at least 1"),
        (model_ddl("x INT", "y INT", batchSize=1), "write 'batch-size'"),
        (CHAT.replace("/chat/completions", ""), "invalid endpoint"),
        (CHAT.replace("max-tokens", "dimension"), "chat/completions has no option 'dimension'"),
        (CHAT.replace("max-tokens", "max-context-size"), "shorten or filter"),
        (CHAT.replace("y STRING", "y INT"), "OUTPUT (name STRING)"),
        (CHAT.replace(KEY, f"{KEY}\n"), "api-key contains whitespace"),
        (CHAT.replace(KEY, "******"), "'api-key' is masked"),
    ],
)
def test_create_model_rejects_an_invalid_definition(ddl: str, message: str) -> None:
    with pytest.raises(SqlError, match=f"(?s)^model `m`: .*{re.escape(message)}"):
        session(ddl)


@pytest.mark.parametrize(
    ("ddl", "arguments", "message"),
    [
        (PYTHON, "TABLE t, m, DESCRIPTOR(n)", "requires a MODEL"),
        (PYTHON, "TABLE t, MODEL m", "requires a DESCRIPTOR"),
        (PYTHON, "TABLE t, MODEL m, INPUT => TABLE t", "at most one argument"),
        (PYTHON, "TABLE t, MODEL z, DESCRIPTOR(n)", "model 'z' does not exist"),
        (PYTHON, "TABLE t, MODEL m, DESCRIPTOR(n, n)", "but DESCRIPTOR has 2"),
        (PYTHON, "TABLE t, MODEL m, DESCRIPTOR(ts)", "model `m` expects `x` DOUBLE"),
        (PYTHON, "(SELECT SUM(n) n FROM t), MODEL m, DESCRIPTOR(n)", "insert-only"),
        (PYTHON, "TABLE t, MODEL m, DESCRIPTOR(n), MAP['timeout', '1 s']", "not support 'timeout'"),
        (CHAT, "TABLE t, MODEL m, DESCRIPTOR(s), MAP['async', 'false']", "not support 'async'"),
        (CHAT, "TABLE t, MODEL m, DESCRIPTOR(s), MAP['timeout', 1]", "string literals"),
        (CHAT, "TABLE t, MODEL m, DESCRIPTOR(s), MAP['timout', '1']", "no option 'timout'"),
    ],
)
def test_ml_predict_points_to_an_invalid_argument(ddl: str, arguments: str, message: str) -> None:
    with pytest.raises(SqlError, match=f"{message}.*line 1, column"):
        session(ddl, numbers_ddl(1)).sql_query(f"SELECT * FROM ML_PREDICT({arguments})")


def test_explain_does_not_import_the_model_of_a_constant_query() -> None:
    query = "SELECT * FROM ML_PREDICT((SELECT 1 AS n), MODEL m, DESCRIPTOR(n))"
    assert "ML_PREDICT[m]" in str(rows(session(PYTHON), f"EXPLAIN JSON_EXECUTION_PLAN {query}"))


def test_state_identity_depends_on_the_full_name_of_the_model() -> None:
    names = ("m", "M", "d.m")
    models = [PYTHON.replace("MODEL m", f"MODEL {name}") for name in names]
    t_env = session("CREATE DATABASE d", numbers_ddl(1), *models)
    numbers = t_env.from_path("t")

    def identity(name: str) -> str:
        call = f"ML_PREDICT(TABLE default_database.t, MODEL {name}, DESCRIPTOR(n))"
        predictions = [
            t_env.sql_query(f"SELECT * FROM {call}"),
            t_env.from_model(name).predict(numbers, ["n"]),
        ]
        [digest] = {Meanings("UTC").of(table.distinct()._relation).rows for table in predictions}
        return digest

    digests = list(map(identity, names))
    assert len(set(digests)) == len(names)
    t_env.execute_sql("USE d")
    assert [identity("default_database.m"), identity("m")] == digests[::2]


def test_statements_do_not_show_the_key() -> None:
    t_env = session(CHAT, numbers_ddl(1))
    query = "SELECT * FROM ML_PREDICT(TABLE t, MODEL m, DESCRIPTOR(s))"
    assert KEY not in str(rows(t_env, f"EXPLAIN JSON_EXECUTION_PLAN {query}"))
    [(ddl,)] = rows(t_env, "SHOW CREATE MODEL m")
    assert "'api-key' = '******'" in ddl and "'max-tokens' = '5'" in ddl


@pytest.mark.parametrize(
    "option",
    [
        "'api-key' = 'KEY' 'a'",
        "'api-key' =\n 'KEY',",
        "'api-key' 'KEY'",
        "'api-key', 'KEY'",
        "'api-key': 'KEY'",
        "'api-key' = KEY",
        "'api-key' = 'KEY",
        "'api-key = 'KEY'",
        "api-key = 'KEY'",
        '"api-key" = "KEY"',
        "'hub.token' = 'it''s KEY'",
    ],
)
def test_error_does_not_quote_the_key(option: str) -> None:
    with pytest.raises(SqlError, match=r"\*{6}") as raised:
        session(f"ALTER MODEL m SET ({option.replace('KEY', 'abcdef')})")
    assert "abc" not in str(raised.value)


def test_shell_masks_the_key_in_its_history_file(tmp_path: Path) -> None:
    history = _StatementHistory(tmp_path / "history")
    history.append_string(f"{CHAT};")
    assert CHAT.replace(KEY, "*" * len(KEY)) in (tmp_path / "history").read_text()


def test_shell_completes_model_names() -> None:
    completer = SqlCompleter(session(PYTHON)._catalogs)
    completions = completer.get_completions(Document("DROP MODEL "), CompleteEvent())
    assert [completion.text for completion in completions] == ["m"]


def test_table_api_manages_and_applies_models() -> None:
    t_env, schema = session(numbers_ddl(1)), Schema.new_builder().column("x", "BIGINT").build()
    builder = ModelDescriptor.for_provider("python").input_schema(schema).output_schema(schema)
    descriptor = builder.option("class", "absent.Model").option("api-key", KEY).build()
    assert KEY not in repr(descriptor)
    t_env.create_temporary_model("m", descriptor)
    t_env.create_model("m", descriptor, ignore_if_exists=True)
    assert t_env.list_models() == t_env.list_temporary_models() == ["m"]
    for model in (t_env.from_model("m"), t_env.from_model(descriptor)):
        table = model.predict(t_env.from_path("t"), ["n"], {"async": False})
        assert table.get_resolved_schema().get_column_names() == ["n", "s", "ts", "x"]
        assert model.get_resolved_input_schema() == model.get_resolved_output_schema()
    assert (t_env.drop_temporary_model("m"), t_env.drop_model("m")) == (True, False)
    with pytest.raises(SqlError, match="does not exist"):
        t_env.drop_model("m", ignore_if_not_exists=False)
