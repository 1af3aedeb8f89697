"""The `connector.type` options of CSV files, which Flink 1.20 still accepts.

In Flink 1.20, a lookup join on a file needs these options, as in Nexmark's query 13.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

#: Options that select the connector or have no effect.
_DROPPED: Final = (
    "connector.property-version",
    "connector.type",
    "format.derive-schema",
    "format.property-version",
    "format.type",
    "update-mode",
)


def translate_old_csv_options(options: Mapping[str, str]) -> dict[str, str]:
    """Translate a legacy CSV table's options for `old-csv`. Return other options unchanged."""
    if (options.get("connector.type"), options.get("format.type")) != ("filesystem", "csv"):
        return dict(options)
    csv_options = {
        key.removeprefix("connector.").removeprefix("format."): value
        for key, value in options.items()
        if key not in _DROPPED
    }
    if "num-files" in csv_options:
        csv_options["sink.parallelism"] = csv_options.pop("num-files")
    return {**csv_options, "connector": "old-csv"}
