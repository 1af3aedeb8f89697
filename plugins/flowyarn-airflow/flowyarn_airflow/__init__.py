"""Airflow operators, a sensor and a trigger for running flowyarn jobs."""

from __future__ import annotations

from typing import Any


def provider_info() -> dict[str, Any]:
    """Return the Airflow provider metadata of this package."""
    return {
        "package-name": "flowyarn-airflow",
        "name": "flowyarn",
        "description": "Stateful stream processing in Python, on Hadoop clusters.",
        "extra-links": ["flowyarn_airflow.operators.JobLink"],
    }
