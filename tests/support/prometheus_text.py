"""Strict parser for the Prometheus text format. Prometheus accepts any input that it accepts."""

from __future__ import annotations

import re

#: Pairs of label name and unescaped value.
Labels = tuple[tuple[str, str], ...]

_LABEL = r'([a-zA-Z_][a-zA-Z0-9_]*)="((?:[^"\\\n]|\\["\\n])*)"'
_SAMPLE = re.compile(rf"([a-zA-Z_:][a-zA-Z0-9_:]*){{((?:{_LABEL}(?:,(?=[^}}])|(?=}})))*)}} (\S+)")
_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?(e[+-]?[0-9]+)?|NaN|[+-]Inf")
_ESCAPED = {r"\\": "\\", r"\"": '"', r"\n": "\n"}


class Samples(dict[str, dict[Labels, float]]):
    """Sample values by metric name and labels. `types` holds the type of each metric."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.types: dict[str, str] = {}
        assert text.endswith("\n")
        current, helped = "", ""
        for line in text[:-1].split("\n"):
            if line.startswith("# HELP "):
                helped = line.split(" ", 3)[2]
            elif line.startswith("# TYPE "):
                current, kind = line.split(" ")[2:]
                assert current == helped, "HELP and TYPE must name the same metric"
                assert current not in self, "the samples of a metric must be contiguous"
                assert kind in ("counter", "gauge")
                self[current], self.types[current] = {}, kind
            else:
                self._take(line, current)

    def _take(self, line: str, current: str) -> None:
        sample = _SAMPLE.fullmatch(line)
        assert sample is not None, line
        assert sample[1] == current, line
        assert _NUMBER.fullmatch(sample[5]), line
        pairs = re.findall(_LABEL, sample[2])
        labels = tuple(sorted((name, _unescaped(value)) for name, value in pairs))
        assert len(dict(labels)) == len(labels), f"duplicate label: {line}"
        assert labels not in self[current], f"duplicate series: {line}"
        self[current][labels] = float(sample[5])

    def of(self, metric: str, **labels: str) -> list[float]:
        """Return the values of the metric's series whose labels include `labels`."""
        series = self.get(metric, {})
        return [value for has, value in series.items() if labels.items() <= dict(has).items()]


def _unescaped(value: str) -> str:
    return re.sub(r"\\.", lambda match: _ESCAPED[match[0]], value)
