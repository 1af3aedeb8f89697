"""The options of the `hive` table connector."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.time import Duration
from flowyarn.connectors.files.options import LOOKUP_CACHE_TTL, POLICY_KIND, SINK_OPTIONS
from flowyarn.connectors.files.options import UNSUPPORTED_OPTIONS as UNSUPPORTED_FILE_OPTIONS
from flowyarn.table.connector_options import ignored_options

URI: ConfigOption[str | None] = ConfigOption(
    "uri",
    description="Comma-separated addresses of the Hive Metastore, such as `thrift://host:9083`. If "
    "unset, `hive.metastore.uris` in `hive-site.xml` applies.",
)
HIVE_CONF_DIR: ConfigOption[str | None] = ConfigOption(
    "hive-conf-dir",
    description="Directory that contains `hive-site.xml`. By default, `HIVE_CONF_DIR` and then "
    "`HADOOP_CONF_DIR` are searched.",
)
DATABASE: ConfigOption[str] = ConfigOption(
    "catalog-database",
    description="Name of the database in the Metastore. A `hive` catalog sets this option for its "
    "tables.",
)
TABLE: ConfigOption[str] = ConfigOption(
    "catalog-table",
    description="Name of the table in the Metastore. A `hive` catalog sets this option for its "
    "tables.",
)
FILTER: ConfigOption[str | None] = ConfigOption(
    "partition-filter",
    description="Metastore filter expression that selects the partitions to read. The WHERE "
    "clause of a query prunes partitions without this option. "
    "If the Metastore rejects the filter, all partitions are read.",
)
STREAMING: ConfigOption[bool] = ConfigOption(
    "streaming-source.enable",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source continuously reads new data, which makes the table unbounded. "
    "Scans ignore this option in batch mode. To use only the latest partition in a lookup join, "
    "enable this option and set `streaming-source.partition.include` to `latest`.",
)
MONITOR_INTERVAL: ConfigOption[Duration] = ConfigOption(
    "streaming-source.monitor-interval",
    OptionType.DURATION,
    default=Duration.of_minutes(1),
    description="Interval at which the source checks for new data, or at which a lookup join "
    "loads the table again. For a lookup join, the default is 60 min. Requires "
    "`streaming-source.enable`.",
)
PARTITION_INCLUDE: ConfigOption[str] = ConfigOption(
    "streaming-source.partition.include",
    OptionType.ENUM,
    default="all",
    choices=("all", "latest"),
    description="Partitions to read with `streaming-source.enable`. A scan requires `all`, and a "
    "lookup join with a partitioned table requires `latest`.",
)
PARTITION_ORDER: ConfigOption[str] = ConfigOption(
    "streaming-source.partition-order",
    OptionType.ENUM,
    default="partition-name",
    choices=("partition-name", "partition-time", "create-time"),
    description="Order that determines the latest partition for a lookup join. `partition-name` "
    "compares the names as strings. `partition-time` compares the times that the "
    "`partition.time-extractor.*` options extract. `create-time` compares the modification times "
    "of the partition directories. A streaming scan ignores this option with a warning.",
)
OLD_PARTITION_ORDER: Final = replace(
    PARTITION_ORDER,
    key="streaming-source.consume-order",
    description=f"Deprecated name of `{PARTITION_ORDER.key}`.",
)
_LOOKUP_CACHE_TTL: Final = replace(
    LOOKUP_CACHE_TTL,
    description=f"{LOOKUP_CACHE_TTL.description} With `streaming-source.enable`, "
    "`streaming-source.monitor-interval` applies instead.",
)
_POLICY_KIND: Final = replace(
    POLICY_KIND,
    description="Comma-separated policies for notifying downstream applications that a partition "
    "is complete, applied in the listed order. `metastore` adds the partition to the Hive "
    "Metastore, and `success-file` writes an empty marker file to the partition directory. If "
    "unset, a partitioned table uses `metastore`.",
)

_IDENTIFYING_OPTIONS: Final = (
    URI,
    HIVE_CONF_DIR,
    DATABASE,
    TABLE,
)
STORED_OPTIONS: Final = (
    STREAMING,
    MONITOR_INTERVAL,
    PARTITION_INCLUDE,
    PARTITION_ORDER,
    OLD_PARTITION_ORDER,
    _LOOKUP_CACHE_TTL,
    *[_POLICY_KIND if option is POLICY_KIND else option for option in SINK_OPTIONS],
    *ignored_options(
        "one process compacts the files that are smaller than `compaction.file-size`",
        {
            "compaction.parallelism": "the number of compaction subtasks of a batch job",
            "compaction.small-files.avg-size": "the file size below which a batch job compacts",
        },
    ),
)
OPTIONS: Final = (*_IDENTIFYING_OPTIONS, FILTER, *STORED_OPTIONS)

#: The keys of the options that identify the Metastore and the table in it.
IDENTIFYING_KEYS: Final = tuple([option.key for option in _IDENTIFYING_OPTIONS])
#: The keys of the options that are stored with the table, as parameters in the Metastore.
STORED_KEYS: Final = tuple([option.key for option in STORED_OPTIONS])

UNSUPPORTED_OPTIONS: Final = {
    **{key: hint for key, hint in UNSUPPORTED_FILE_OPTIONS.items() if key not in STORED_KEYS},
    "streaming-source.consume-start-offset": "skip older partitions with a WHERE clause on the "
    "partition columns",
}
