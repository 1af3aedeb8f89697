"""The style checks report what they are meant to report."""

from __future__ import annotations

import pytest

from flowyarn.datastream import DataStream
from tests.style.public_api import docstring_problems, public_definitions
from tests.style.terminology import nonstandard_terms, vague_names


@pytest.mark.parametrize(
    ("line", "reported"),
    [
        ("# The record is put aside here.", True),  # prose: ok
        ('raise Error("the job goes on later")', True),  # prose: ok
        ("def test_job_goes_on() -> None:", True),  # prose: ok
        ("Copies the whole folder to HDFS.", True),  # prose: ok
        ('hint = "the job goes on later"  # prose: ok', False),  # prose: ok
        ("# The record becomes a dead letter.", False),  # prose: ok
        ("for text in texts:", False),  # prose: ok
    ],
)
def test_nonstandard_terms_are_reported_in_prose_only(line: str, reported: bool) -> None:
    assert bool(list(nonstandard_terms(line, is_python=True))) == reported


def test_vague_names_of_parameters_locals_and_attributes_are_reported() -> None:
    source = "def f(self, given, rows):\n    one = rows\n    self._kept = one\n    count = 1"
    assert sorted(line for line, _ in vague_names(source)) == [1, 2, 3]


def test_incomplete_docstring_is_reported() -> None:
    def scale(value: int, factor: int) -> int:
        """Scale a value.

        Args:
            value: The value.
            offset: The offset.
        """
        return value * factor

    assert list(docstring_problems(scale)) == [
        "document the parameter factor",
        "offset is documented but is not a parameter",
        "document the result",
    ]


def test_list_of_public_definitions_to_check_includes_methods() -> None:
    assert DataStream.map in public_definitions()
