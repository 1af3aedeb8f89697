"""Types, configuration, time classes and job handles, as in `pyflink.common`.

The names that `pyflink.common` exports are loaded on first access, so a program imports only the
modules that it uses.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from flowyarn.common.completable_future import CompletableFuture
    from flowyarn.common.config_options import ConfigOption, ConfigOptions
    from flowyarn.common.configuration import Configuration
    from flowyarn.common.execution_config import ExecutionConfig
    from flowyarn.common.execution_mode import ExecutionMode
    from flowyarn.common.input_dependency_constraint import InputDependencyConstraint
    from flowyarn.common.job_client import JobClient
    from flowyarn.common.job_execution_result import JobExecutionResult
    from flowyarn.common.job_id import JobID
    from flowyarn.common.job_status import JobStatus
    from flowyarn.common.parameter_tool import ParameterTool
    from flowyarn.common.restart_strategy import RestartStrategies, RestartStrategyConfiguration
    from flowyarn.common.serialization import (
        ByteArraySchema,
        DeserializationSchema,
        Encoder,
        SerializationSchema,
        SimpleStringSchema,
    )
    from flowyarn.common.serializer import TypeSerializer
    from flowyarn.common.time import Duration, Instant, Time
    from flowyarn.common.typeinfo import TypeInformation, Types
    from flowyarn.common.types import Row, RowKind
    from flowyarn.common.watermark_strategy import (
        AssignerWithPeriodicWatermarksWrapper,
        WatermarkStrategy,
    )

_MODULES = {
    "AssignerWithPeriodicWatermarksWrapper": "watermark_strategy",
    "AvroRowDeserializationSchema": "serialization",
    "AvroRowSerializationSchema": "serialization",
    "ByteArraySchema": "serialization",
    "CompletableFuture": "completable_future",
    "ConfigOption": "config_options",
    "ConfigOptions": "config_options",
    "Configuration": "configuration",
    "CsvRowDeserializationSchema": "serialization",
    "CsvRowSerializationSchema": "serialization",
    "DeserializationSchema": "serialization",
    "Duration": "time",
    "Encoder": "serialization",
    "ExecutionConfig": "execution_config",
    "ExecutionMode": "execution_mode",
    "InputDependencyConstraint": "input_dependency_constraint",
    "Instant": "time",
    "JobClient": "job_client",
    "JobExecutionResult": "job_execution_result",
    "JobID": "job_id",
    "JobStatus": "job_status",
    "JsonRowDeserializationSchema": "serialization",
    "JsonRowSerializationSchema": "serialization",
    "ParameterTool": "parameter_tool",
    "RestartStrategies": "restart_strategy",
    "RestartStrategyConfiguration": "restart_strategy",
    "Row": "types",
    "RowKind": "types",
    "SerializationSchema": "serialization",
    "SimpleStringSchema": "serialization",
    "Time": "time",
    "TypeInformation": "typeinfo",
    "TypeSerializer": "serializer",
    "Types": "typeinfo",
    "WatermarkStrategy": "watermark_strategy",
}

__all__ = [
    "AssignerWithPeriodicWatermarksWrapper",
    "ByteArraySchema",
    "CompletableFuture",
    "ConfigOption",
    "ConfigOptions",
    "Configuration",
    "DeserializationSchema",
    "Duration",
    "Encoder",
    "ExecutionConfig",
    "ExecutionMode",
    "InputDependencyConstraint",
    "Instant",
    "JobClient",
    "JobExecutionResult",
    "JobID",
    "JobStatus",
    "ParameterTool",
    "RestartStrategies",
    "RestartStrategyConfiguration",
    "Row",
    "RowKind",
    "SerializationSchema",
    "SimpleStringSchema",
    "Time",
    "TypeInformation",
    "TypeSerializer",
    "Types",
    "WatermarkStrategy",
]


def __getattr__(name: str) -> Any:
    module = _MODULES.get(name)
    if module is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(importlib.import_module(f"{__name__}.{module}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
