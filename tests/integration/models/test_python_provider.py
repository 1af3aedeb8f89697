"""Queries with models of the `python` provider."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import example_models
import pytest
from deadline import DEADLINE_S
from example_models import model_ddl, numbers_ddl, rows, session

from flowyarn.errors import JobFailedError

pytestmark = pytest.mark.integration

PREDICT = "ML_PREDICT(TABLE t, MODEL m, DESCRIPTOR(n))"
X = 'np.array(inputs["x"])'
PAIR = "a BIGINT, b BIGINT"


def predictions(outputs: str, formula: str, **options: Any) -> list[tuple[Any, ...]]:
    t_env = session(numbers_ddl(3), model_ddl("x BIGINT", outputs, formula=formula, **options))
    return [row[3:] for row in rows(t_env, f"SELECT * FROM {PREDICT}")]


@pytest.mark.extended(except_for=["y BIGINT-inputs-*-pandas"])
@pytest.mark.parametrize("batch_format", ["pandas", "arrow"])
@pytest.mark.parametrize(
    ("outputs", "formula", "last"),
    [
        ("y BIGINT", "inputs", (2,)),
        ("y DOUBLE", f"{X}[:, None] / 4", (0.5,)),
        ("y ARRAY<FLOAT>", f"{X}[:, None] / 4", ([0.5],)),
        (PAIR, f"np.outer({X}, [1, 10])", (2, 20)),
        (PAIR, f"dict(b={X}, c={X}, a=-{X})", (-2, 2)),
        (PAIR, f"[dict(b=None, a=2**53 + 1 if x == 2 else None) for x in {X}]", (2**53 + 1, None)),
        ("a STRING, b ARRAY<INT>", f"dict(c=[None] * len(inputs), d={X}[:, None])", (None, [2])),
    ],
)
def test_result_forms_become_output_columns(
    outputs: str, formula: str, last: tuple[Any, ...], batch_format: str
) -> None:
    assert predictions(outputs, formula, batch_format=batch_format)[2:] == [last]


@pytest.mark.extended(except_for=["y BIGINT-[1] * 7-pandas"])
@pytest.mark.parametrize("batch_format", ["pandas", "arrow"])
@pytest.mark.parametrize(
    ("outputs", "formula"),
    [
        ("y BIGINT", "[1] * 7"),
        ("y BIGINT", '["a"] * len(inputs)'),
        ("y BIGINT", "None"),
        (PAIR, "inputs"),
        (PAIR, X),
        (PAIR, "dict(a=1, b=2)"),
        (PAIR, f"dict(b={X}, c={X})"),
        (PAIR, f'dict(a={X}, b=["a"] * len(inputs))'),
    ],
)
def test_invalid_result_names_the_model(outputs: str, formula: str, batch_format: str) -> None:
    with pytest.raises(JobFailedError, match="model `m`"):
        predictions(outputs, formula, batch_format=batch_format)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("target", "message"),
    [
        ("absent.Model", "model `m`: cannot import the module 'absent'.*-pyfs"),
        ("example_models.rows", "model `m`: .* is not a class with a predict method"),
        ("example_models.Formula", r'example_models.py", line \d+, in predict.*ZeroDivisionError'),
    ],
)
def test_failing_class_is_explained(target: str, message: str) -> None:
    with pytest.raises(JobFailedError, match=f"(?s){message}"):
        predictions("y INT", "1 / 0", **{"class": target})


@pytest.mark.extended(except_for=["streaming"])
@pytest.mark.parametrize("mode", ["streaming", "batch"])
def test_windows_use_predictions_that_are_computed_once(mode: str, tmp_path: Path) -> None:
    log = tmp_path / "log"
    t_env = session(
        f"SET 'execution.runtime-mode' = '{mode}'",
        numbers_ddl(600),
        model_ddl("x BIGINT", PAIR, formula="None", log=log, batch_size=7),
        f"CREATE VIEW v AS SELECT * FROM {PREDICT} WHERE a <= b",
        "DESCRIBE v",
        f"ALTER MODEL m SET ('formula' = 'np.outer({X}, [1, 2])')",
    )
    windows = "TUMBLE(TABLE v, DESCRIPTOR(ts), INTERVAL '1' MINUTE)"
    query = f"SELECT MIN(a), MAX(b), COUNT(*) FROM {windows} GROUP BY window_start, window_end"
    assert sorted(rows(t_env, query)) == [(n, 2 * (n + 59), 60) for n in range(0, 600, 60)]
    first, *sizes, last = log.read_text().split()
    assert (first, last) == ("open", "close")
    assert sum(map(int, sizes)) == 600 and 1 < max(map(int, sizes)) <= 7


@pytest.mark.slow
def test_batch_query_joins_predictions_for_nested_aggregates() -> None:
    t_env = session(
        "SET 'execution.runtime-mode' = 'batch'",
        numbers_ddl(4),
        model_ddl("x ROW<a BIGINT>", "y BIGINT", formula='[x["a"] - 1 for x in inputs["x"]]'),
    )
    predict = "ML_PREDICT((SELECT ROW(MAX(n)) AS r FROM t), MODEL m, DESCRIPTOR(r))"
    assert rows(t_env, f"SELECT s FROM t JOIN {predict} p ON t.n = p.y") == [("2",)]


@pytest.mark.extended
def test_arrow_format_works_without_pandas(tmp_path: Path) -> None:
    (tmp_path / "pandas.py").write_text("raise ModuleNotFoundError('pandas')")
    ddl = model_ddl("x BIGINT", "y BIGINT", formula="inputs", batch_format="arrow")
    program = (
        f"import sys; sys.path.append({str(Path(example_models.__file__).parent)!r})\n"
        "from example_models import *\n"
        f"assert rows(session(numbers_ddl(2), {ddl!r}), 'SELECT y FROM {PREDICT}') == [(0,), (1,)]"
    )
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, timeout=DEADLINE_S, check=True)
