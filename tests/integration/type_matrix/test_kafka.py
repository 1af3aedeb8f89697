"""The type matrix for message formats, on a real broker and schema registry."""

from __future__ import annotations

from pathlib import Path

import pytest
from kafka_server import KafkaServer

from tests.integration.type_matrix.checks import (
    check_reading,
    check_rejections,
    check_writing,
    report,
)
from tests.integration.type_matrix.formats import MESSAGE_FORMATS, REGISTRY_FORMATS
from tests.integration.type_matrix.tables import Topics

pytestmark = pytest.mark.integration

#: In CI, test_files.py checks the conversions that the other formats share with files.
_IN_CI = ("avro-confluent", "changelog-csv")
_NAMES = [
    pytest.param(name, marks=[] if name in _IN_CI else pytest.mark.extended)
    for name in (*MESSAGE_FORMATS, *REGISTRY_FORMATS)
]


@pytest.fixture
def topics(name: str, tmp_path: Path, kafka: KafkaServer, registry: str) -> Topics:
    return Topics(MESSAGE_FORMATS.get(name) or REGISTRY_FORMATS[name](registry), tmp_path, kafka)


@pytest.mark.parametrize("name", _NAMES)
def test_source_reads_every_type(topics: Topics) -> None:
    report(check_reading(topics, "streaming"))


@pytest.mark.parametrize("name", _NAMES)
def test_sink_writes_every_type(topics: Topics) -> None:
    report(check_writing(topics, "streaming"))


@pytest.mark.extended(except_for=["avro-confluent"])
@pytest.mark.parametrize("name", _NAMES)
def test_unsupported_types_are_rejected(topics: Topics) -> None:
    report(check_rejections(topics))


@pytest.mark.extended
@pytest.mark.parametrize("name", ["json", "csv"])
def test_vectorized_text_formats_convert_every_type(topics: Topics) -> None:
    report(
        check_reading(topics, "batch", narrow="top") + check_writing(topics, "batch", narrow="top")
    )
