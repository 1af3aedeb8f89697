"""The registry of fuzz targets."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class Target:
    """A check of a compiled extension.

    Attributes:
        extension: The name of the extension in `flowyarn/native/` to build with sanitizers.
        check: A function as `module:name` that takes a `random.Random`, generates one case from it
            alone, and raises an exception if the result is wrong. A case should take milliseconds.
    """

    extension: str
    check: str


TARGETS: Final = {
    "avro": Target("avro", "tests.fuzz.avro_formats:check_random_case"),
    "json": Target("json_columns", "tests.fuzz.json_formats:check_rows"),
    "json-changelog": Target("json_columns", "tests.fuzz.json_formats:check_changelog"),
}
