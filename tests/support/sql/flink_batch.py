"""The dimension of Flink: a random batch query must return the rows that Flink 1.20 returns.

This dimension needs Java. A query that Flink rejects or cannot run is reported as `no answer`.
"""

from __future__ import annotations

import re
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, redirect_stdout
from dataclasses import replace
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from .queries import KINDS
from .results import Content, Outcome, plain
from .trials import Trial, Wanted

#: Flink cannot call the tests' Python functions.
_KINDS: Final = [kind for kind in KINDS if kind not in ("table functions", "table api")]
BUGS: Final[dict[str, Any]] = {}


def differences(seed: int, queries: int) -> Iterator[tuple[str, str]]:
    """Yield the kind of each random query and its difference, which is empty if it is right."""
    from tests.flink.engines import ERROR, Flink, Flowyarn

    options = Wanted(_KINDS, sources=["file"], streaming=False, rows=25, queries=queries)
    trial = Trial(seed, options)
    views = {name: view.sql for name, view in trial.views.items()}
    settings = {"parallelism.default": str(trial.setting.parallelism)}
    with tempfile.TemporaryDirectory(prefix="fy-sql-") as directory, closing(Flink()) as flink:
        statements: list[str] = []
        recorder: Any = SimpleNamespace(execute_sql=statements.append)
        for table in trial.tables:
            replace(table, file_format="json").declare(recorder, recorder, Path(directory))
        for case in trial.asked():
            sql = _without_user_functions(case.query.sql.with_views(views).sql())
            with redirect_stdout(StringIO()):
                expected = flink.rows(*statements, f"SELECT * FROM {sql}", batch=True)
            if expected == ERROR:
                yield "no answer", ""
                continue
            rows = Flowyarn().rows(
                *statements, f"SELECT * FROM {sql}", batch=True, settings=settings
            )
            outcome = Outcome(failed=ERROR) if rows == ERROR else Outcome(_content(rows))
            text = outcome.difference(_content(expected))
            yield case.kind, text and f"{text}\n  {sql}"


def _without_user_functions(sql: str) -> str:
    return re.sub(r"\bsame_(int|text)\(", "(", sql).replace("total(", "SUM(")


def _content(rows: list[list[Any]]) -> Content:
    return Counter(map(plain, rows))
