"""Options of tables as programs wrote them until Flink 1.10: `'connector.type' = 'filesystem'`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

#: Old names of options, without `connector.` in front -> their current names.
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
#: Old options that have no effect on the data, and no successor. Fields of JSON are found by the
#: names of the table's columns, so its own schema says nothing more.
_GONE: Final = (
    "connector.properties.zookeeper.connect",
    "connector.property-version",
    "connector.version",
    "format.derive-schema",
    "format.json-schema",
    "format.property-version",
    "update-mode",
)
#: Matches the first of two options by which Flink 1.9 gave one property to Kafka.
_PROPERTY: Final = re.compile(r"(connector\.properties\.\d+)\.key")


def renewed(options: Mapping[str, str]) -> dict[str, str]:
    """A table's options by the names that they have now; others stay as they are."""
    if "connector.type" not in options:
        return dict(options)
    system, form = options["connector.type"], options.get("format.type", "")
    renamed = {}
    for key, value in _with_named_properties(options).items():
        group, _, name = key.partition(".")
        if key in _GONE:
            continue
        if group == "connector":
            renamed[_RENAMED.get(name, name)] = value
        elif group == "format" and name:
            renamed["format" if name == "type" else f"{form}.{name}"] = value
        else:
            renamed[key] = value
    if (system, form) == ("filesystem", "csv"):
        return _of_old_csv(renamed)
    if form == "json":
        renamed.setdefault("json.timestamp-format.standard", "ISO-8601")
    if system == "kafka" and renamed.get("scan.startup.mode", "group-offsets") == "group-offsets":
        # The old connector left a group without offsets to the default of Kafka's client.
        renamed.setdefault("properties.auto.offset.reset", "latest")
    return renamed


def _with_named_properties(options: Mapping[str, str]) -> dict[str, str]:
    """Options in which `properties.0.key` and `properties.0.value` are one."""
    named = dict(options)
    for key, name in options.items():
        if (pair := _PROPERTY.fullmatch(key)) and f"{pair[1]}.value" in named:
            del named[key]
            named[f"connector.properties.{name}"] = named.pop(f"{pair[1]}.value")
    return named


def _of_old_csv(options: Mapping[str, str]) -> dict[str, str]:
    """Those of `filesystem` and `csv` as the options of the one connector that they were."""
    own = {key.removeprefix("csv."): value for key, value in options.items() if key != "format"}
    if "num-files" in own:
        own["sink.parallelism"] = own.pop("num-files")
    return {**own, "connector": "old-csv"}
