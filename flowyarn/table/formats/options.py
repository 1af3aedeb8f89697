"""The options of the built-in table formats. Keys omit the prefix with the format's name."""

from __future__ import annotations

from typing import Final

from flowyarn.common.config_options import ConfigOption, OptionType

#: Timestamp format standard -> separator between date and time.
DATE_TIME_SEPARATORS: Final = {"SQL": " ", "ISO-8601": "T"}

IGNORE_PARSE_ERRORS: ConfigOption[bool] = ConfigOption(
    "ignore-parse-errors",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source reads an invalid field as NULL and skips a message or line "
    "that cannot be parsed, instead of failing the job.",
)
TIMESTAMP_STANDARD: ConfigOption[str] = ConfigOption(
    "timestamp-format.standard",
    OptionType.ENUM,
    default="SQL",
    choices=tuple(DATE_TIME_SEPARATORS),
    description="Format of the timestamps that are read and written. `SQL` separates date and time "
    "with a space, and `ISO-8601` with `T`.",
)
FAIL_ON_MISSING_FIELD: ConfigOption[bool] = ConfigOption(
    "fail-on-missing-field",
    OptionType.BOOLEAN,
    default=False,
    description="Whether a missing field fails the job, instead of being read as NULL. Cannot be "
    "combined with `ignore-parse-errors`.",
)

# CSV
CSV_IGNORE_PARSE_ERRORS: ConfigOption[bool] = ConfigOption(
    "ignore-parse-errors",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source reads invalid and missing fields as NULL and skips lines with "
    "too many fields, instead of failing the job.",
)
FIELD_DELIMITER: ConfigOption[str] = ConfigOption(
    "field-delimiter",
    default=",",
    description="Character that separates fields. Java escape sequences are allowed, such as "
    "`\\t`, `\\u0001` and `\\001`.",
)
ARRAY_DELIMITER: ConfigOption[str] = ConfigOption(
    "array-element-delimiter",
    default=";",
    description="Separator between the elements of an array.",
)
QUOTE_CHARACTER: ConfigOption[str] = ConfigOption(
    "quote-character",
    default='"',
    description="Character that encloses fields with special characters.",
)
DISABLE_QUOTING: ConfigOption[bool] = ConfigOption(
    "disable-quote-character",
    OptionType.BOOLEAN,
    default=False,
    description="Whether to read and write fields without quoting. Do not combine this option with "
    "`quote-character`.",
)
ESCAPE_CHARACTER: ConfigOption[str | None] = ConfigOption(
    "escape-character",
    description="Character that makes the next character literal. By default, there is no escape "
    "character.",
)
NULL_LITERAL: ConfigOption[str | None] = ConfigOption(
    "null-literal",
    description="String that is read as NULL and written for NULL. By default, NULL is written as "
    "an empty field.",
)
ALLOW_COMMENTS: ConfigOption[bool] = ConfigOption(
    "allow-comments",
    OptionType.BOOLEAN,
    default=False,
    description="Whether the source skips lines that start with `#`.",
)

# Raw
CHARSET: ConfigOption[str] = ConfigOption(
    "charset",
    default="UTF-8",
    description="Character encoding of a STRING column.",
)
ENDIANNESS: ConfigOption[str] = ConfigOption(
    "endianness",
    OptionType.ENUM,
    default="big-endian",
    choices=("big-endian", "little-endian"),
    description="Byte order of a numeric column.",
)

# Changelog formats
SCHEMA_INCLUDE: ConfigOption[str | None] = ConfigOption(
    "schema-include",
    description="In Flink, whether messages wrap the change in `schema` and `payload` fields.",
    no_effect="the source detects the `payload` field in each message",
)
DATABASE_INCLUDE: ConfigOption[str | None] = ConfigOption(
    "database.include",
    description="Python regular expression that must match the entire `database` field of a "
    "message. The source skips other messages. By default, all databases are read.",
)
TABLE_INCLUDE: ConfigOption[str | None] = ConfigOption(
    "table.include",
    description="Python regular expression that must match the entire `table` field of a message. "
    "The source skips other messages. By default, all tables are read.",
)

# Avro with a schema registry
REGISTRY_URL: ConfigOption[str | None] = ConfigOption(
    "url",
    description="URL of the schema registry, such as `http://host:8081`. Several comma-separated "
    "URLs are tried in order.",
)
SUBJECT: ConfigOption[str | None] = ConfigOption(
    "subject",
    description="Subject under which the sink registers its schema. The Kafka connectors default "
    "to `<topic>-value` for values and `<topic>-key` for keys.",
)
CREDENTIALS_SOURCE: ConfigOption[str | None] = ConfigOption(
    "basic-auth.credentials-source",
    description="Source of the credentials for HTTP basic authentication. The only supported "
    "value is `USER_INFO`, which reads the credentials from `basic-auth.user-info`. Leaving the "
    "option unset has the same effect.",
)
USER_INFO: ConfigOption[str | None] = ConfigOption(
    "basic-auth.user-info",
    description="Credentials for HTTP basic authentication with the schema registry, as "
    "`user:password`.",
)

# ORC and Parquet. The codecs have no `choices`, because a source ignores the option and must accept
# any codec name.
ORC_COMPRESSION: ConfigOption[str] = ConfigOption(
    "compress",
    default="ZLIB",
    description="Compression codec of written files: `ZLIB`, `SNAPPY`, `LZ4`, `ZSTD` or `NONE`.",
)
ORC_STRIPE_SIZE: ConfigOption[int | None] = ConfigOption(
    "stripe.size",
    OptionType.INTEGER,
    description="Stripe size of written files, in bytes. If unset, PyArrow's default applies.",
)
PARQUET_COMPRESSION: ConfigOption[str] = ConfigOption(
    "compression",
    default="SNAPPY",
    description="Compression codec of written files: `SNAPPY`, `GZIP`, `BROTLI`, `LZ4`, `ZSTD` or "
    "`UNCOMPRESSED`.",
)
