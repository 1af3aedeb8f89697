"""The existing tests that exercise each extension, and the program that runs them on a build.

Usage: python -m tests.sanitizers.extension_tests EXTENSION DIRECTORY [PYTEST OPTION...]
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

import pytest

from tests.fuzz import sanitized

_UNIT: Final = "tests/unit/flowyarn"
_KAFKA_SOURCE: Final = "tests/integration/connectors/test_kafka_source.py"
_KAFKA_SINK: Final = "tests/integration/connectors/test_kafka_sink.py"

#: The tests must call the extension in their own process, because slot processes load the installed
#: build. `execute()` at parallelism 1 starts no slot process, but `execute_and_collect()` does.
EXTENSION_TESTS: Final = {
    "avro": [f"{_UNIT}/formats/avro/test_columns.py"],
    "columns": [f"{_UNIT}/native/test_columns.py", "tests/unit/engine/keys/test_groups.py"],
    "json_columns": [f"{_UNIT}/formats/json/test_columnar.py"],
    "kafka_client": [
        f"{_UNIT}/connectors/kafka/test_compiled_client.py",
        f"{_KAFKA_SOURCE}::test_consumer_returns_keys_timestamps_and_headers",
        f"{_KAFKA_SOURCE}::test_pausing_partitions_loses_no_records",
        f"{_KAFKA_SINK}::test_legacy_producer_is_exactly_once_after_function_failure",
        f"{_KAFKA_SINK}::test_sink_connects_with_tls_and_password",
        f"{_KAFKA_SINK}::test_sink_reports_missing_acls",
    ],
    "kernel": [
        f"{_UNIT}/native/test_kernel.py",
        f"{_UNIT}/common/test_types.py",
        f"{_UNIT}/records/test_batch.py",
        f"{_UNIT}/records/test_values.py",
    ],
    "pickler": [f"{_UNIT}/native/test_pickler.py"],
}

if __name__ == "__main__":
    extension, directory, *options = sys.argv[1:]
    sanitized.load(extension, Path(directory))
    sys.exit(pytest.main([*options, *EXTENSION_TESTS[extension]]))
