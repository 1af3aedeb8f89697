"""Support for legacy table options (Flink 1.10 and earlier), such as `connector.type`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

#: Maps legacy option names, without the `connector.` prefix, to their current names.
_RENAMED: Final = {
    "sink-partitioner": "sink.partitioner",
    "specific-offsets": "scan.startup.specific-offsets",
    "startup-mode": "scan.startup.mode",
    "startup-timestamp-millis": "scan.startup.timestamp-millis",
    "table": "table-name",
    "type": "connector",
    "write.flush.interval": "sink.buffer-flush.interval",
    "write.flush.max-rows": "sink.buffer-flush.max-rows",
    "write.max-retries": "sink.max-retries",
}
#: Legacy options that do not affect the data and have no replacement. JSON fields are matched by
#: column name, so the JSON schema is redundant.
_OBSOLETE: Final = (
    "connector.properties.zookeeper.connect",
    "connector.property-version",
    "connector.version",
    "format.derive-schema",
    "format.json-schema",
    "format.property-version",
    "update-mode",
)
#: Matches the `.key` half of a Kafka property in Flink 1.9's key/value option pairs.
_PROPERTY: Final = re.compile(r"(connector\.properties\.\d+)\.key")


def upgrade_options(options: Mapping[str, str]) -> dict[str, str]:
    """Translate legacy options to their current names.

    Obsolete options are dropped, and legacy defaults are made explicit. Options without
    `connector.type` are returned unchanged.
    """
    if "connector.type" not in options:
        return dict(options)
    system, form = options["connector.type"], options.get("format.type", "")
    renamed = {}
    for key, value in _with_named_properties(options).items():
        group, _, name = key.partition(".")
        if key in _OBSOLETE:
            continue
        if group == "connector":
            renamed[_RENAMED.get(name, name)] = value
        elif group == "format" and name:
            renamed["format" if name == "type" else f"{form}.{name}"] = value
        else:
            renamed[key] = value
    if (system, form) == ("filesystem", "csv"):
        return _old_csv_options(renamed)
    if form == "json":
        renamed.setdefault("json.timestamp-format.standard", "ISO-8601")
    if system == "kafka" and renamed.get("scan.startup.mode", "group-offsets") == "group-offsets":
        # For a group without offsets, the legacy connector used the Kafka client's default.
        renamed.setdefault("properties.auto.offset.reset", "latest")
    return renamed


def _with_named_properties(options: Mapping[str, str]) -> dict[str, str]:
    """Merge each `properties.N.key` and `properties.N.value` pair into a single option."""
    named = dict(options)
    for key, name in options.items():
        if (pair := _PROPERTY.fullmatch(key)) and f"{pair[1]}.value" in named:
            del named[key]
            named[f"connector.properties.{name}"] = named.pop(f"{pair[1]}.value")
    return named


def _old_csv_options(options: Mapping[str, str]) -> dict[str, str]:
    """Convert legacy `filesystem` and `csv` options to options of the `old-csv` connector."""
    csv_options = {
        key.removeprefix("csv."): value for key, value in options.items() if key != "format"
    }
    if "num-files" in csv_options:
        csv_options["sink.parallelism"] = csv_options.pop("num-files")
    return {**csv_options, "connector": "old-csv"}
