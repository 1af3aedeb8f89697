"""The benchmark page, its charts and the README's figures follow the saved results."""

from __future__ import annotations

import re
import shutil
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks.report import page
from benchmarks.results import (
    OVERLOADED,
    SECTIONS,
    BenchmarkError,
    Section,
    Series,
    check_publishable,
    failures,
)
from benchmarks.suites import production

_ROOT = Path(__file__).parents[2]
_METRICS = ("cpu", "wall", "time", "p50", "p99", "cores")


def _series(case: str, system: str, *values: float) -> Series:
    return Series(case, system, dict.fromkeys(_METRICS, list(values)), 1000, is_checked=True)


def _section(*series: Series) -> Section:
    setup = {"Machine": "2 cores"}
    return Section(list(series), "a" * 40, False, False, "2030-01-01", 60, setup, 0.1, [1, 2])


def _regression(current: list[float], baseline: list[float]) -> Section:
    pair = _series("job", "flowyarn", *current), _series("job", "baseline", *baseline)
    return replace(_section(*pair), baseline="b" * 40)


def _production(own_cost: float, flink_cost: float) -> Section:
    series = []
    for system, cost in (("flowyarn", own_cost), ("Flink", flink_cost)):
        series.append(Series("join, backlog", system, {"cpu": [cost]}))
        steady = {"cores": [cost / 100], "p99": [3000 / cost], "memory": [cost * 10]}
        series += [Series(f"join, {rate:,} records/s", system, steady) for rate in (1000, 20_000)]
    return _section(*series)


def _models() -> Section:
    """Return results in which flowyarn beats PyFlink with one model, and loses with the other."""
    series = [Series("Forest, 1,000 rows/s", "flowyarn", {"calls per second": [20], "p99": [170]})]
    for model, own_us, peer_us in (("Forest", 12, 20), ("Embedding", 15, 12)):
        series.append(Series(model, "library", {"cpu": [10]}))
        for api, system, us in (
            ("ML_PREDICT", "flowyarn", own_us + 1),
            ("pandas", "flowyarn", own_us),
            ("pandas", "PyFlink", peer_us),
        ):
            series.append(Series(f"{model}, {api}", system, {"cpu": [us], "ratio": [us / 10]}))
    return _section(*series)


@pytest.fixture
def sections() -> dict[str, Section]:
    """Results in which flowyarn needs half as long as Flink, and 1/20 as long as PyFlink."""
    costs = {"flowyarn": 1, "Flink": 2, "PyFlink": 20}
    series = [
        _series(case, system, cost) for case in ("q1", "q2") for system, cost in costs.items()
    ]
    special = {"regression": _regression([1], [1]), "production": _production(60, 10)}
    return {name: _section(*series) for name in SECTIONS} | special | {"models": _models()}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for path in (page.README, page.COMPARISON):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(_ROOT / path, tmp_path / path)
    return tmp_path


def test_results_appear_in_page_chart_and_readme(sections: dict[str, Section], root: Path) -> None:
    sections["sql-kafka"] = _section(
        _series("q1", "flowyarn", 1),
        _series("q1", "Flink", 2),
        _series("q5", "flowyarn", 7, 8, 90),
        _series("q5", "Flink", 1),
    )
    page.render(sections, root)
    text = (root / page.PAGE).read_text()
    summary = (
        "| Nexmark SQL, Kafka | Flink | 2 | **2.0× more** | 2.0× less: q1 | **8.0× more**: q5 |"
    )
    assert summary in text
    assert summary in (root / page.COMPARISON).read_text()
    assert "| Nexmark SQL, Kafka | Flink | CPU time | 1 of 2 | q5 (8.0×) |" in text
    assert "| q5 | 8.00 (7.00–90.0) | 1.00 | **8.00** |" in text
    readme = " ".join((root / page.README).read_text().split())
    assert """8.0 times Flink's CPU time, in the benchmark "Nexmark SQL, Kafka, q5".""" in readme
    overview = ElementTree.parse(root / page.CHARTS / "overview.svg")
    axis = overview.findall("{*}path[@class='mark']")[-1]
    [_, bar] = overview.findall("{*}rect[@class='loss']")
    bar_end = float(bar.attrib["x"]) + float(bar.attrib["width"])
    assert bar_end == pytest.approx(float(axis.attrib["d"][1:].split()[0]))


def test_pages_lead_with_the_production_jobs(sections: dict[str, Section], root: Path) -> None:
    overloaded = sections["production"].find("join, 20,000 records/s", "flowyarn")
    assert overloaded
    overloaded.error = OVERLOADED
    page.render(sections, root)
    for path in (page.COMPARISON, page.PAGE):
        text = " ".join((root / path).read_text().split())
        lead = text.index("flowyarn needs 6.0 times Flink's CPU on a backlog")
        assert lead < min(text.find(word) % len(text) for word in ("times as much CPU", "× less"))
        assert "which Flink sustains: join, 20,000 records/s." in text
        assert "| join | flowyarn | 60.0 | 0.60 | cannot keep up | 50.0 |" in text
        assert "| join | Flink | **10.0** | **0.10** | **0.10** | 300 |" in text
    assert "| Flink | Memory | 1 of 1 | join, 1,000 records/s (6.0×) |" in text
    assert "| Flink | p99 latency | 1 of 2 | join, 20,000 records/s (cannot keep up) |" in text
    assert failures(sections) == []


def test_page_compares_both_json_libraries_with_the_same_flink_runs(
    sections: dict[str, Section], root: Path
) -> None:
    costs = {"flowyarn": 40, production.MSGSPEC: 30, "Flink": 20, "PyFlink": 400}
    runs = [Series("parse, backlog", system, {"cpu": [cost]}) for system, cost in costs.items()]
    section = sections["production"]
    section.series = list(production.with_msgspec_cases(section.series + runs))
    page.render(sections, root)
    text = (root / page.PAGE).read_text()
    assert "| parse with msgspec | flowyarn | 30.0 |" in text
    assert "| parse, backlog | 40.0 | 20.0 | 400 | – | **2.00** |" in text
    assert "| parse with msgspec, backlog | 30.0 | 20.0 | – | – | **1.50** |" in text
    assert "join with msgspec" not in text


def test_costs_that_round_to_the_same_figure_are_both_bold(
    sections: dict[str, Section], root: Path
) -> None:
    page.render(sections | {"production": _production(10.01, 10)}, root)
    text = (root / page.PAGE).read_text()
    assert "| join | flowyarn | **10.0** |" in text
    assert "| join | Flink | **10.0** |" in text


def test_readme_states_the_worst_loss_and_the_worst_loss_to_flink(
    sections: dict[str, Section], root: Path
) -> None:
    sections["sql-flat"].series += [_series("q8", "flowyarn", 8), _series("q8", "Flink", 1)]
    sections["tpch"].series += [_series("q9", "flowyarn", 9), _series("q9", "DuckDB", 1)]
    page.render(sections, root)
    readme = " ".join((root / page.README).read_text().split())
    assert """ratio is 9.0 times DuckDB's CPU time, in the benchmark "TPC-H, q9".""" in readme
    assert "the worst is 8.0 times Flink's CPU time, in the benchmark" in readme


def test_readme_states_the_python_job_with_each_json_library(
    sections: dict[str, Section], root: Path
) -> None:
    for job, cpu in (("Python functions", 3), ("Python functions with msgspec", 2)):
        case = f"{job}, backlog"
        sections["production"].series += [_series(case, "flowyarn", cpu), _series(case, "Flink", 1)]
    page.render(sections, root)
    readme = " ".join((root / page.README).read_text().split())
    assert "A Python job needs 3.0 times the CPU of its Java version" in readme
    assert "With msgspec instead of `json`, the factor is 2.0." in readme


def test_pages_compare_models_with_their_libraries(
    sections: dict[str, Section], root: Path
) -> None:
    page.render(sections, root)
    for path in (page.COMPARISON, page.PAGE):
        text = " ".join((root / path).read_text().split())
        assert "`ML_PREDICT` needs 1.3 to 1.6 times the CPU of a script" in text
        assert "p99 latency of 170 ms (Forest, 1,000 rows/s)" in text
        assert "| Forest | 10.0 | 13.0 | 12.0 | 20.0 |" in text
    assert "| Model inference | PyFlink | CPU time | 1 of 2 | Embedding, pandas (1.2×) |" in text
    assert "| Forest | library | 10.0 | – |" in text
    assert "| Forest, 1,000 rows/s | calls per second | 20.0 |" in text


def test_losses_without_a_ratio_are_listed(sections: dict[str, Section], root: Path) -> None:
    overloaded = sections["production"].find("join, 20,000 records/s", "flowyarn")
    assert overloaded
    overloaded.error = OVERLOADED
    sections["recovery"].series += [_series("q3", "flowyarn", 1), _series("q3", "Flink", -0.01)]
    page.render(sections, root)
    readme = " ".join((root / page.README).read_text().split())
    assert "flowyarn cannot keep up with: join, 20,000 records/s." in readme
    reason = "measurable, while Flink's is below the noise"
    assert f"| Time | 1 of 3 | q3 ({reason}) |" in (root / page.PAGE).read_text()


@pytest.mark.parametrize(
    ("cpu", "label"),
    [(0.99, "1.01× less"), (0.999, "equal"), (1.001, "equal"), (1.01, "**1.01× more**")],
)
def test_ratio_that_rounds_to_one_is_labeled_equal(
    sections: dict[str, Section], root: Path, cpu: float, label: str
) -> None:
    sections["sql-kafka"] = _section(_series("q1", "flowyarn", cpu), _series("q1", "Flink", 1))
    page.render(sections, root)
    assert f"| Nexmark SQL, Kafka | Flink | 1 | {label} |" in (root / page.PAGE).read_text()


def test_wrong_result_is_reported_and_excluded(sections: dict[str, Section], root: Path) -> None:
    wrong = replace(_series("q3", "flowyarn", 0.001), error="wrong: 2 rows differ")
    sections["nexmark"].series += [wrong, _series("q3", "Flink", 2)]
    page.render(sections, root)
    text = (root / page.PAGE).read_text()
    assert "- Nexmark DataStream, q3: flowyarn returned a wrong result." in text
    assert "| Nexmark DataStream | Flink | 2 | 2.0× less |" in text
    assert failures(sections) == ["nexmark, q3: wrong: 2 rows differ"]


def test_saved_results_render_the_same_files(sections: dict[str, Section], root: Path) -> None:
    def rendered() -> dict[Path, str]:
        page.render(sections, root)
        return {path: path.read_text() for path in [*root.rglob("*.md"), *root.rglob("*.svg")]}

    first = rendered()
    for name, section in sections.items():
        section.save(root / "section.json")
        sections[name] = Section.load(root / "section.json")
    assert rendered() == first
    for link in re.findall(r"\]\((\.[^)#]+)", first[root / page.PAGE]):
        assert any((top / page.PAGE.parent / link).exists() for top in (root, _ROOT)), link


def test_page_states_the_commit_of_each_section(sections: dict[str, Section], root: Path) -> None:
    sections["tpch"] = replace(sections["tpch"], commit="c" * 40)
    check_publishable(sections)
    page.render(sections, root)
    text = (root / page.PAGE).read_text()
    [tpch] = [part for part in text.split("\n## ") if part.startswith("TPC-H")]
    assert "Measured at commit `cccccccc` on 2030-01-01." in tpch
    assert text.count("Measured at commit `aaaaaaaa`") == len(sections) - 1


def test_incomplete_or_dirty_results_are_rejected(sections: dict[str, Section]) -> None:
    del sections["regression"]
    check_publishable(sections)
    tpch = sections.pop("tpch")
    with pytest.raises(BenchmarkError, match="no results: tpch"):
        check_publishable(sections)
    with pytest.raises(BenchmarkError, match="uncommitted changes: tpch"):
        check_publishable(sections | {"tpch": replace(tpch, is_dirty=True)})


@pytest.mark.parametrize(
    ("current", "baseline", "has_regressed"),
    [
        ([1.05], [1], True),
        ([1.04], [1], False),
        # The ratio of the medians would be 2, but two of the three pairs are equal.
        ([1, 2, 2], [1, 1, 2], False),
    ],
)
def test_regression_is_the_median_of_paired_ratios(
    current: list[float], baseline: list[float], has_regressed: bool
) -> None:
    section = _regression(current, baseline)
    assert bool(failures({"regression": section})) == has_regressed
    assert ("These jobs need at least" in page.tables("regression", section)) == has_regressed


@pytest.mark.parametrize(
    ("case", "metric", "value"),
    [
        ("SQL on JSON, backlog", "cpu", 6.1),
        ("Python functions, backlog", "cpu", 27),
        ("SQL on JSON, 1,000 records/s", "cores", 0.21),
        ("SQL on JSON, 1,000 records/s", "p99", 250),
    ],
)
def test_production_suite_reports_a_missed_target(case: str, metric: str, value: float) -> None:
    section = _section(
        Series("SQL on JSON, backlog", "flowyarn", {"cpu": [5.9]}),
        Series("SQL on JSON, backlog", "Flink", {"cpu": [10]}),
        Series("Python functions, backlog", "flowyarn", {"cpu": [25]}),
        Series("Python functions, backlog", "Flink", {"cpu": [10]}),
        Series("SQL on JSON, 1,000 records/s", "flowyarn", {"cores": [0.2], "p99": [249]}),
        Series("SQL on JSON, 1,000 records/s", "Flink", {"cores": [0.2], "p99": [900]}),
    )
    assert not list(production.missed_targets(section))
    series = section.find(case, "flowyarn")
    assert series
    series.values[metric] = [value]
    [problem] = production.missed_targets(section)
    assert problem.startswith(case)
