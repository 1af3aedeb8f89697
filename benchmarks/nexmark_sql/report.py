"""The results of a run: their JSON file, their Markdown table and the speed targets."""

from __future__ import annotations

import json
import statistics
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from .statements import QUERIES

#: The prefix of the error for a query that flowyarn rejects before it starts a job.
REFUSED = "refused: "
WRONG = "wrong: "

_MAX_MEAN_RATIO = 0.8
#: A query misses its target if it exceeds both of these limits.
_MAX_RATIO, _MAX_US = 2.0, 1.0


@dataclass
class Result:
    """The result of one query on one engine.

    Attributes:
        rounds_us: The CPU microseconds per event in each round.
        checkpoints: The number of completed checkpoints in each round, if they are enabled.
    """

    events: int = 0
    rounds_us: list[float] = field(default_factory=list)
    checkpoints: list[int] = field(default_factory=list)
    is_checked: bool = False
    error: str | None = None

    @property
    def us(self) -> float | None:
        """The median of the rounds, or None after an error or if noise exceeds the cost."""
        median = statistics.median(self.rounds_us or [0])
        return median if median > 0 and not self.error else None

    def cell(self) -> str:
        """Return the text for the table."""
        if self.error:
            is_labeled = self.error.startswith((REFUSED, WRONG))
            return self.error.partition(":")[0] if is_labeled else "failed"
        if not self.rounds_us:
            return "not measured"
        notes = [f"{self.events:,} events"]
        if self.checkpoints:
            notes.append(f"checkpoints: {', '.join(map(str, self.checkpoints))}")
        return f"{_formatted(self.us)} ({'; '.join(notes)})"


@dataclass
class Report:
    """The results of one variant, by engine and query."""

    variant: str
    results: dict[str, dict[str, Result]] = field(default_factory=dict)

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1))

    @classmethod
    def load(cls, paths: Sequence[Path]) -> Report:
        """Merge saved reports. For the same engine and query, the later file takes precedence."""
        documents = [json.loads(path.read_text()) for path in paths]
        report = cls(documents[0]["variant"])
        for document in documents:
            if document["variant"] != report.variant:
                raise SystemExit(f"cannot merge {report.variant} with {document['variant']}")
            for engine, results in document["results"].items():
                for query, values in results.items():
                    report.results.setdefault(engine, {})[query] = Result(**values)
        return report

    def table(self) -> str:
        """Return the Markdown table. The means cover the queries that ran on every engine."""
        engines = sorted(self.results, reverse=True)
        queries = [q for q in QUERIES if any(q in self.results[engine] for engine in engines)]
        columns = [self._medians(engine) for engine in engines]
        rows = [
            [q, *(self.results[e][q].cell() if q in self.results[e] else "" for e in engines)]
            for q in queries
        ]
        titles = [f"{self.variant}, CPU us/event", *engines]
        if len(engines) == 2:
            titles.append("ratio")
            columns.append(self._ratios())
            rows = [[*row, _formatted(columns[-1].get(row[0]))] for row in rows]
        if common := [q for q in queries if all(q in column for column in columns)]:
            means = (statistics.geometric_mean(column[q] for q in common) for column in columns)
            rows.append([f"geometric mean of {len(common)}", *map(_formatted, means)])
        lines = [f"| {' | '.join(row)} |" for row in (titles, ["---"] * len(titles), *rows)]
        lines.append("")
        for engine in engines:
            results = self.results[engine].values()
            count = sum(result.is_checked for result in results)
            lines.append(f"{engine}: {count} of {len(results)} results verified with DuckDB")
        return "\n".join(lines)

    def problems(self) -> list[str]:
        """Return the errors and the missed targets."""
        problems = [
            f"{query} on {engine}: {result.error}"
            for engine, results in self.results.items()
            for query, result in results.items()
            if result.error
        ]
        if self.variant != "flat" or len(self.results) < 2:
            return problems
        problems += [
            f"{query} on {engine}: the input is too small to measure"
            for engine, results in self.results.items()
            for query, result in results.items()
            if result.rounds_us and not (result.us or result.error)
        ]
        ratios, medians = self._ratios(), self._medians("flowyarn")
        for query, ratio in ratios.items():
            if ratio > _MAX_RATIO and medians[query] > _MAX_US:
                problems.append(f"{query} needs {ratio:.2f} times Flink's CPU (max {_MAX_RATIO})")
        if len(ratios) == len(QUERIES):
            mean = statistics.geometric_mean(ratios.values())
            if mean > _MAX_MEAN_RATIO:
                problems.append(f"the mean is {mean:.2f} times Flink's CPU (max {_MAX_MEAN_RATIO})")
        return problems

    def _medians(self, engine: str) -> dict[str, float]:
        results = self.results.get(engine, {})
        return {query: result.us for query, result in results.items() if result.us}

    def _ratios(self) -> dict[str, float]:
        flink = self._medians("flink")
        return {q: us / flink[q] for q, us in self._medians("flowyarn").items() if q in flink}


def _formatted(value: float | None) -> str:
    return "n/a" if value is None else f"{value:.2f}"
