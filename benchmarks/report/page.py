"""Rendering of the benchmark page, its charts, and the figures that other pages quote.

`template.md` describes the methods. Every statement about the current results is derived here.
"""

from __future__ import annotations

import re
import statistics
import textwrap
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from string import Template

from benchmarks.report.charts import Bar, chart, factor
from benchmarks.results import (
    BASELINE,
    BYTEWAX,
    DUCKDB,
    FLINK,
    FLOWYARN,
    LIBRARY,
    OPTIONAL_SECTIONS,
    OVERLOADED,
    PYFLINK,
    REGRESSION_RATIO,
    BenchmarkError,
    Section,
    Series,
    regressed_jobs,
    regression_ratios,
)

PAGE, CHARTS = Path("docs/project/benchmarks.md"), Path("docs/images/benchmarks")
#: The files that quote results between marker comments.
README, COMPARISON = Path("README.md"), Path("docs/project/comparison.md")


@dataclass(frozen=True)
class _Layout:
    """The presentation of a section that compares flowyarn with other systems.

    Attributes:
        units: The unit of each metric.
        is_throughput: Whether the section has means and charts, and is part of the summary.
        has_descriptive_cases: Whether a case's name is clear without the title, unlike "q11".
    """

    title: str
    peers: Sequence[str]
    units: Mapping[str, str]
    is_throughput: bool = True
    has_descriptive_cases: bool = False


_METRICS = {
    "cpu": "CPU time",
    "wall": "Wall time",
    "time": "Time",
    "cores": "CPU usage",
    "p99": "p99 latency",
    "memory": "Memory",
    "bytes": "HDFS traffic",
    "latency": "Mean latency",
    "barrier": "Longest barrier delay",
    "checkpoint": "Longest checkpoint",
}
#: The metrics whose name in a sentence differs from their title in a table.
_METRICS_IN_SENTENCES = {"wall": "wall time", "time": "elapsed time", "memory": "memory"}
_PER_RECORD = "µs per record"
_LAYOUTS = {
    "production": _Layout(
        "Kafka-to-Kafka jobs",
        (FLINK, PYFLINK, BYTEWAX),
        {"cpu": _PER_RECORD, "cores": "cores", "p99": "ms", "memory": "MiB"},
    ),
    "production-variants": _Layout(
        "Kafka-to-Kafka variants", (FLINK,), {"cpu": _PER_RECORD}, False
    ),
    "parallelism": _Layout("High parallelism", (FLINK,), {"cores": "cores per slot"}, False),
    "models": _Layout("Model inference", (PYFLINK,), {"cpu": "µs per row"}, False),
    "datastream": _Layout(
        "Lambdas on files", (PYFLINK, BYTEWAX, FLINK), {"cpu": _PER_RECORD, "wall": _PER_RECORD}
    ),
    "nexmark": _Layout("Nexmark DataStream", (FLINK,), {"cpu": _PER_RECORD, "wall": _PER_RECORD}),
    "sql-flat": _Layout("Nexmark SQL, flat tables", (FLINK,), {"cpu": _PER_RECORD}),
    "sql-nested": _Layout("Nexmark SQL, nested table", (FLINK,), {"cpu": _PER_RECORD}),
    "sql-kafka": _Layout("Nexmark SQL, Kafka", (FLINK,), {"cpu": _PER_RECORD}),
    "sql-rocksdb": _Layout("Nexmark SQL, RocksDB", (FLINK,), {"cpu": _PER_RECORD}),
    "sql-state": _Layout("SQL with large state", (FLINK,), {"cpu": _PER_RECORD}),
    "cdc-pipeline": _Layout("CDC pipelines", (FLINK,), {"cpu": "µs per row"}, False),
    "hbase": _Layout("HBase", (FLINK,), {"cpu": "µs per row"}, False),
    "tpch": _Layout("TPC-H", (FLINK, DUCKDB), {"cpu": "s"}),
    "recovery": _Layout(
        "Recovery and checkpoints", (FLINK,), {"time": "s"}, False, has_descriptive_cases=True
    ),
    "large-state": _Layout("4 GB of state in HDFS", (FLINK,), {"time": "s", "bytes": "MB"}, False),
    "startup": _Layout("Local startup", (PYFLINK, BYTEWAX, FLINK), {"wall": "s"}, False),
    "yarn": _Layout("Startup on YARN", (), {"wall": "s"}, False),
}
#: The load and the metric of each column in the overview of the `production` section.
_PRODUCTION_COLUMNS = {
    "CPU per record on a backlog (µs)": ("backlog", "cpu"),
    "Cores at 1,000/s": ("1,000 records/s", "cores"),
    "Cores at 20,000/s": ("20,000 records/s", "cores"),
    "p99 latency at 1,000/s (ms)": ("1,000 records/s", "p99"),
    "p99 latency at 20,000/s (ms)": ("20,000 records/s", "p99"),
    "Memory at 1,000/s (MiB)": ("1,000 records/s", "memory"),
}
#: The system and the end of the case name of each column in the overview of the `models` section.
_MODEL_COLUMNS = {
    "Direct library calls": (LIBRARY, ""),
    "flowyarn, `ML_PREDICT`": (FLOWYARN, ", ML_PREDICT"),
    "flowyarn, pandas function": (FLOWYARN, ", pandas"),
    "PyFlink, pandas function": (PYFLINK, ", pandas"),
}


@dataclass(frozen=True)
class _Comparison:
    """The ratios of flowyarn to one peer in one section, by case."""

    section: str
    peer: str
    metric: str
    ratios: Mapping[str, float]

    @property
    def title(self) -> str:
        return _LAYOUTS[self.section].title

    @property
    def mean(self) -> float:
        return statistics.geometric_mean(self.ratios.values())

    @property
    def worst_first(self) -> list[str]:
        return sorted(self.ratios, key=lambda case: -self.ratios[case])

    def case(self, name: str) -> str:
        return f"{_relative(self.ratios[name])}: {name}"


def render(sections: Mapping[str, Section], root: Path) -> None:
    """Write the page and its charts below `root`, and update the quoted figures."""
    comparisons = list(_comparisons(sections))
    cpu = [c for c in comparisons if c.metric == "cpu" and _LAYOUTS[c.section].is_throughput]
    summary = _summary_table(cpu)
    fields = {
        name.replace("-", "_"): f"{tables(name, section)}\n\n{_origin(section)}"
        for name, section in sections.items()
    }
    for name in OPTIONAL_SECTIONS:
        fields.setdefault(name.replace("-", "_"), f"The suite `{name}` has no published results.")
    production = _production_overview(sections["production"])
    overviews = {"production": production, "models": _models_overview(sections["models"])}
    fields |= {f"{name}_overview": overview for name, overview in overviews.items()}
    fields |= {
        "provenance": _provenance(list(sections.values())),
        "summary": summary,
        "losses": _losses(comparisons, sections),
        "conditions": _conditions(sections),
    }
    template = Template(Path(__file__).with_name("template.md").read_text())
    files = {
        PAGE: template.substitute(fields),
        README: _with_blocks(root / README, highlights=_highlights(comparisons, sections)),
        COMPARISON: _with_blocks(root / COMPARISON, **overviews, summary=summary),
        **{CHARTS / f"{name}.svg": svg for name, svg in _charts(cpu)},
    }
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)


def tables(name: str, section: Section) -> str:
    """Return the results of a section as Markdown."""
    if name == "regression":
        return _regression(section)
    if name == "latency":
        metrics = ("p50", "p99", "cores")
        rows = [[s.case, *(_cell(s, metric) for metric in metrics)] for s in section.series]
        return _table(["Rate", "Median (ms)", "99th percentile (ms)", "Cores in use"], rows)
    if name == "models":
        return _models(section)
    if name == "parallelism":
        return _parallelism(section)
    if name == "cdc-pipeline":
        return _cdc_pipeline(section)
    if name not in _LAYOUTS:
        rows = [
            [series.case, series.system, metric, _cell(series, metric)]
            for series in section.series
            for metric in series.values
        ]
        return _table(["Case", "System", "Metric", "Value"], rows)
    layout = _LAYOUTS[name]
    parts = [_metric_table(section, layout, metric) for metric in layout.units]
    if layout.is_throughput:
        parts.append(_inputs(section, [FLOWYARN, *layout.peers]))
    return "\n\n".join(parts)


def _comparisons(sections: Mapping[str, Section]) -> Iterator[_Comparison]:
    for name, layout in _LAYOUTS.items():
        for peer in layout.peers:
            # A ratio of bytes can be arbitrarily high if the peer transfers next to nothing.
            for metric in (metric for metric in layout.units if metric != "bytes"):
                if name in sections and (ratios := sections[name].ratios(peer, metric)):
                    yield _Comparison(name, peer, metric, ratios)


def _production_overview(section: Section) -> str:
    """Return sentences that compare flowyarn with Flink, and a table of all systems' medians."""
    rows = []
    for job, system in dict.fromkeys((_job_of(s.case), s.system) for s in section.series):
        cells = [
            _median_cell(section, f"{job}, {load}", system, metric)
            for load, metric in _PRODUCTION_COLUMNS.values()
        ]
        rows.append([job, system, *cells])
    cpu_ratios = section.ratios(FLINK, "cpu")
    backlog = [ratio for case, ratio in cpu_ratios.items() if case.endswith(", backlog")]
    steady = [ratio for case, ratio in section.ratios(FLINK, "cores").items() if "1,000" in case]
    text = (
        f"flowyarn needs {_range(backlog)} times Flink's CPU on a backlog, and {_range(steady)} "
        "times Flink's CPU at a steady 1,000 records per second."
    )
    if overloaded := _overloaded_cases(section, FLINK):
        text += (
            " flowyarn cannot keep up with the following jobs and input rates, which Flink "
            f"sustains: {'; '.join(overloaded)}."
        )
    case, ratio = max(section.ratios(FLINK, "p99").items(), key=lambda item: item[1])
    if ratio > 1:
        text += f" flowyarn's p99 latency is up to {factor(ratio)} times Flink's ({case})."
    note = (
        "Lower values are better, and the lowest CPU usage is bold. Each figure at a steady rate "
        "comes from one run, and the number of cores can differ by a factor of two between runs. "
        "Flink's latency depends on its garbage collector and mini-batches, "
        "and its memory on the heap size (3 GB here)."
    )
    table = _table(["Job", "System", *_PRODUCTION_COLUMNS], rows)
    return "\n\n".join([textwrap.fill(text, 100), table, textwrap.fill(note, 100)])


def _models_overview(section: Section) -> str:
    """Return sentences that compare `ML_PREDICT` with direct calls, and a table of the medians."""
    models = [series.case for series in section.series if series.system == LIBRARY]
    rows = [
        [model]
        + [_median(section.find(model + end, system)) for system, end in _MODEL_COLUMNS.values()]
        for model in models
    ]
    predictions = (section.find(f"{model}, ML_PREDICT", FLOWYARN) for model in models)
    ratios = [ratio for series in predictions if series and (ratio := series.median("ratio"))]
    sentences = []
    if ratios:
        sentences.append(
            f"A job with `ML_PREDICT` needs {_range(ratios)} times the CPU of a script that calls "
            "the model's library directly. The benchmark runs the job and the script in pairs and "
            "reports the median of the pairs' CPU ratios. Dividing the table's values can "
            "therefore yield a different ratio."
        )
    sentences += [
        "An `ML_PREDICT` job that reads from and writes to Kafka has a p99 latency of "
        f"{_number(p99_ms)} ms ({series.case})."
        for series in section.series
        if (p99_ms := series.median("p99"))
    ]
    table = _table(["CPU per row (µs)", *_MODEL_COLUMNS], rows)
    return f"{textwrap.fill(' '.join(sentences), 100)}\n\n{table}"


def _models(section: Section) -> str:
    """Return a table of the CPU time on a backlog, and a table of the other measurements."""
    backlog = [
        [series.case, series.system, _cell(series, "cpu")]
        + [_cell(series if "ratio" in series.values else None, "ratio")]
        for series in section.series
        if "cpu" in series.values
    ]
    others = [
        [series.case, "p99 latency (ms)" if metric == "p99" else metric, _cell(series, metric)]
        for series in section.series
        if "cpu" not in series.values
        for metric in series.values
    ]
    parts = [
        backlog
        and _table(["Case", "System", "CPU time (µs per row)", "Ratio to library"], backlog),
        others and _table(["Case", "Metric", "flowyarn"], others),
        _inputs(section, [FLOWYARN, PYFLINK]),
    ]
    return "\n\n".join(part for part in parts if part)


def _parallelism(section: Section) -> str:
    """Return a table for each metric. Flink is measured only for its CPU usage."""
    units = {
        "cores": "cores per slot at 1,000 records/s",
        "latency": "ms at 1,000 records/s",
        "cpu": f"{_PER_RECORD} on a backlog",
        "barrier": "s on a backlog",
        "checkpoint": "s on a backlog",
    }
    layout = replace(_LAYOUTS["parallelism"], units=units, peers=(BASELINE,))
    parts = [_metric_table(section, replace(layout, peers=(BASELINE, FLINK)), "cores")]
    parts += [_metric_table(section, layout, metric) for metric in units if metric != "cores"]
    return "\n\n".join(parts)


def _cdc_pipeline(section: Section) -> str:
    """Return a table of the CPU time, and a table of the throughput into Iceberg."""
    rates = [[s.case, _cell(s, "rate")] for s in section.series if "rate" in s.values]
    parts = [
        _metric_table(section, _LAYOUTS["cdc-pipeline"], "cpu"),
        rates and _table(["Throughput (rows per second)", FLOWYARN], rates),
        _inputs(section, [FLOWYARN, FLINK]),
    ]
    return "\n\n".join(part for part in parts if part)


def _overloaded_cases(section: Section, peer: str) -> list[str]:
    """Return the cases with a rate that the peer sustains and flowyarn does not."""
    return [
        series.case
        for series in section.series
        if series.system == FLOWYARN and series.error == OVERLOADED
        if (other := section.find(series.case, peer)) and not other.error
    ]


def _job_of(case: str) -> str:
    return case.partition(", ")[0]


def _median_cell(section: Section, case: str, system: str, metric: str) -> str:
    series = section.find(case, system)
    if not (series and (median := series.median(metric))):
        return _cell(series, metric)
    best = min(filter(None, (s.median(metric) for s in section.series if s.case == case)))
    is_bold = _number(median) == _number(best) and metric in ("cpu", "cores")
    return f"**{_number(median)}**" if is_bold else _number(median)


def _median(series: Series | None) -> str:
    median = series and series.median("cpu")
    return _number(median) if median else _cell(series, "cpu")


def _range(ratios: Collection[float]) -> str:
    return " to ".join(dict.fromkeys(map(_multiple, (min(ratios), max(ratios)))))


def _multiple(ratio: float) -> str:
    return factor(ratio) if ratio >= 1 else f"{ratio:.2g}"


def _summary_table(comparisons: Sequence[_Comparison]) -> str:
    rows = [
        [c.title, c.peer, str(len(c.ratios)), _relative(c.mean)]
        + [c.case(c.worst_first[index]) for index in (-1, 0)]
        for c in comparisons
    ]
    titles = ["Benchmark", "Compared with", "Cases", "flowyarn's CPU time", "Best", "Worst"]
    return _table(titles, rows)


def _losses(comparisons: Sequence[_Comparison], sections: Mapping[str, Section]) -> str:
    rows = []
    for c in comparisons:
        lost = [
            f"{case} ({factor(c.ratios[case])}×)" for case in c.worst_first if c.ratios[case] > 1
        ]
        others = _losses_without_ratio(sections[c.section], c.peer, c.metric)
        if lost := [f"{case} ({reason})" for case, reason in others.items()] + lost:
            count = f"{len(lost)} of {len(c.ratios) + len(others)}"
            rows.append([c.title, c.peer, _METRICS[c.metric], count, "; ".join(lost[:3])])
    titles = ["Benchmark", "Compared with", "Metric", "Cases lost", "Largest losses"]
    parts = [_table(titles, rows) if rows else "flowyarn lost no completed case."]
    errors = [
        f"- {layout.title}, {series.case}: {series.system} {_error_text(series.error)}."
        for name, layout in _LAYOUTS.items()
        if name in sections
        for series in sections[name].series
        if series.error
    ]
    if errors:
        parts += ["These cases are excluded from all ratios and means:", "\n".join(errors)]
    return "\n\n".join(parts)


def _losses_without_ratio(section: Section, peer: str, metric: str) -> dict[str, str]:
    """Return the reason for each lost case in which one of the two systems has no median."""
    overloaded = _overloaded_cases(section, peer) if metric in ("cores", "p99") else []
    return dict.fromkeys(overloaded, OVERLOADED) | {
        series.case: f"measurable, while {peer}'s is below the noise"
        for series in section.series
        if series.system == FLOWYARN and series.median(metric)
        if (other := section.find(series.case, peer)) and not (other.error or other.median(metric))
    }


def _highlights(comparisons: Sequence[_Comparison], sections: Mapping[str, Section]) -> str:
    """Return the README's sentences, which explain its chart and state the worst losses."""
    production = sections["production"]
    to_flink = production.ratios(FLINK, "cpu")
    python = {case: ratio for case, ratio in to_flink.items() if case.startswith("Python")}
    with_json = [ratio for case, ratio in python.items() if "msgspec" not in case]
    with_msgspec = [ratio for case, ratio in python.items() if "msgspec" in case]
    sql = [ratio for case, ratio in to_flink.items() if not case.startswith("Python")]
    claims = {
        "On a backlog in Kafka, flowyarn's SQL jobs need {} times Flink's CPU.": sql,
        "A Python job needs {} times the CPU of its Java version on Flink.": with_json,
        "With msgspec instead of `json`, the factor is {}.": with_msgspec,
        "With `json`, the job needs {} times PyFlink's CPU.": list(
            production.ratios(PYFLINK, "cpu").values()
        ),
    }
    if wide := sections.get("parallelism"):
        claim = "At parallelism 32 and a low rate, jobs need {} times Flink's CPU."
        claims[claim] = [
            r for case, r in wide.ratios(FLINK, "cores").items() if case.endswith("32")
        ]
    sentences = [claim.format(_range(ratios)) for claim, ratios in claims.items() if ratios]
    if overloaded := _overloaded_cases(production, FLINK):
        sentences.append(f"Unlike Flink, flowyarn cannot keep up with: {'; '.join(overloaded)}.")

    def worst_ratio(comparison: _Comparison) -> float:
        return max(comparison.ratios.values())

    losses = sorted((c for c in comparisons if worst_ratio(c) > 1), key=worst_ratio, reverse=True)
    if losses:
        sentences.append(f"flowyarn's worst measured ratio is {_worst_case(losses[0])}.")
    if (to_flink_losses := [c for c in losses if c.peer == FLINK]) and losses[0].peer != FLINK:
        sentences.append(f"Against Flink, the worst is {_worst_case(to_flink_losses[0])}.")
    return textwrap.fill(" ".join(sentences), 100, break_on_hyphens=False)


def _worst_case(comparison: _Comparison) -> str:
    case = comparison.worst_first[0]
    metric = (_METRICS | _METRICS_IN_SENTENCES)[comparison.metric]
    cost = f"{factor(comparison.ratios[case])} times {comparison.peer}'s {metric}"
    layout = _LAYOUTS[comparison.section]
    name = case if layout.has_descriptive_cases else f"{layout.title}, {case}"
    return f'{cost}, in the benchmark "{name}"'


def _charts(comparisons: Sequence[_Comparison]) -> Iterator[tuple[str, str]]:
    means = [
        Bar(f"{c.title} vs. {c.peer}", c.mean, (min(c.ratios.values()), max(c.ratios.values())))
        for c in comparisons
    ]
    note = "Bars are geometric means, and lines span the worst to the best case. Logarithmic axis."
    yield "overview", chart("CPU time of flowyarn relative to other systems", note, means)
    for name, layout in _LAYOUTS.items():
        if layout.is_throughput:
            bars = [
                Bar(f"{case} vs. {c.peer}", ratio)
                for c in comparisons
                if c.section == name
                for case, ratio in c.ratios.items()
            ]
            yield name, chart(f"{layout.title}: relative CPU time", "Logarithmic axis.", bars)


def _metric_table(section: Section, layout: _Layout, metric: str) -> str:
    systems = [FLOWYARN, *layout.peers]
    ratios = [section.ratios(peer, metric) for peer in layout.peers]
    rows = [
        [case]
        + [_cell(section.find(case, system), metric) for system in systems]
        + [_ratio(column.get(case)) for column in ratios]
        for case in dict.fromkeys(
            s.case for s in section.series if metric in s.values or not s.values
        )
    ]
    if layout.is_throughput:
        means = [statistics.geometric_mean(r.values()) if r else None for r in ratios]
        rows.append(["Geometric mean", *[""] * len(systems), *map(_ratio, means)])
    first = f"{_METRICS[metric]} ({layout.units[metric]})"
    titles = [first, *systems, *(f"Ratio to {peer}" for peer in layout.peers)]
    return _table(titles if layout.peers else ["Case", first], rows)


def _inputs(section: Section, systems: Sequence[str]) -> str:
    """Return a list with the input sizes, the runs and the checked results of each system."""
    lines = []
    for system in systems:
        series = [s for s in section.series if s.system == system]
        if not series:
            continue
        sizes = [s.records for s in series if s.records]
        runs = [max(map(len, s.values.values())) for s in series if not s.error]
        facts = [f"{_span(sizes)} records"] if sizes else []
        facts += [f"{_span(runs)} round{'s' * (max(runs) > 1)} per case"] if runs else []
        completed = [s for s in series if s.error != OVERLOADED]
        verified = f"{sum(s.is_checked for s in series)} of {len(completed)} results verified"
        facts.append("measured for CPU time only" if system == DUCKDB else verified)
        lines.append(f"- {system}: {', '.join(facts)}.")
    return "\n".join(lines)


def _regression(section: Section) -> str:
    rows = [
        [case]
        + [_cell(section.find(case, system), "cpu") for system in (FLOWYARN, BASELINE)]
        + [str(len(ratios)), _spread(ratios)]
        for case, ratios in regression_ratios(section).items()
    ]
    limit = f"{REGRESSION_RATIO} times the CPU time of commit `{(section.baseline or '')[:8]}`"
    if jobs := regressed_jobs(section):
        verdict = f"**These jobs need at least {limit}:** {'; '.join(jobs)}."
    else:
        verdict = f"Every job needs less than {limit}."
    titles = ["CPU time (s)", "Measured commit", "Baseline", "Pairs", "Paired ratio"]
    return f"{verdict}\n\n{_table(titles, rows)}"


def _origin(section: Section) -> str:
    return f"Measured at commit `{section.commit[:8]}` on {section.date}."


def _provenance(sections: Sequence[Section]) -> str:
    text = (
        "Each benchmark ran on a [single machine](#machine-versions-and-load), and its section "
        "states the measured commit."
    )
    if any(section.is_quick for section in sections):
        text += " **This run used `--quick`. Its inputs are too small to support any conclusion.**"
    return text


def _conditions(sections: Mapping[str, Section]) -> str:
    setup: dict[str, set[str]] = {}
    for section in sections.values():
        for component, description in section.setup.items():
            # A suite installs only the systems that it runs. Machines are listed per section.
            if description and component != "Machine":
                setup.setdefault(component, set()).add(description)
    versions = [[component, " and ".join(sorted(names))] for component, names in setup.items()]
    loads = [
        [f"`{name}`", section.setup["Machine"], section.setup.get("Python", "–")]
        + [f"{section.duration_s / 60:.1f}", f"{section.busy_cores:.2f}"]
        + [f"{load:.1f}" for load in section.loads]
        + ["–" if (steal := section.steal_time_s) is None else f"{steal / section.duration_s:.2f}"]
        for name, section in sections.items()
    ]
    titles = ["Section", "Machine", "Python", "Duration (minutes)", "Background CPU (cores)"]
    titles += ["Mean load average", "Maximum load average", "Steal time (cores)"]
    return f"{_table(['Component', 'Description'], versions)}\n\n{_table(titles, loads)}"


def _with_blocks(path: Path, **blocks: str) -> str:
    """Return a file's text with new content between its marker comments."""
    text = path.read_text()
    for name, content in blocks.items():
        start, end = f"<!-- benchmarks: {name} -->", "<!-- benchmarks: end -->"
        match = re.search(f"{start}(.*?){end}", text, re.DOTALL)
        if not match:
            raise BenchmarkError(f"{path} has no block between {start} and {end}")
        text = text[: match.start(1)] + f"\n\n{content}\n\n" + text[match.end(1) :]
    return text


def _cell(series: Series | None, metric: str) -> str:
    if series is None:
        return "–"
    if series.error:
        return _error_text(series.error)
    if series.values and metric not in series.values:
        return "–"
    is_measurable = series.median(metric) or metric == "bytes"  # a counter has no noise
    return _spread(series.values[metric]) if is_measurable else "below the noise"


def _error_text(error: str) -> str:
    if error == OVERLOADED:
        return error
    return "returned a wrong result" if error.startswith("wrong") else "failed"


def _spread(values: Sequence[float]) -> str:
    median = _number(statistics.median(values))
    return f"{median} ({_number(min(values))}–{_number(max(values))})" if values[1:] else median


def _number(value: float) -> str:
    return f"{value:.{0 if value >= 100 else 1 if value >= 10 else 2 if value >= 0.1 else 3}f}"


def _ratio(ratio: float | None) -> str:
    if ratio is None:
        return "–"
    return f"**{_number(ratio)}**" if ratio > 1 else _number(ratio)


def _relative(ratio: float) -> str:
    if factor(ratio) == "1.00":
        return "equal"
    return f"**{factor(ratio)}× more**" if ratio > 1 else f"{factor(ratio)}× less"


def _span(counts: Sequence[int]) -> str:
    return " to ".join(f"{count:,}" for count in sorted({min(counts), max(counts)}))


def _table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (titles, ["---"] * len(titles), *rows))
