"""The DataStream API: streams, functions, state and windows.

Names, parameters and semantics follow `pyflink.datastream`. Additional features, such as joins,
evictors, and split and select, follow Flink's Java API.
"""

from __future__ import annotations

import importlib
from typing import Any

#: Maps each exported name to its module, which is imported on first use.
_EXPORTS = {
    **dict.fromkeys(
        (
            "AggregateFunction",
            "AllWindowFunction",
            "AsyncFunction",
            "AsyncRetryPredicate",
            "AsyncRetryStrategy",
            "BroadcastProcessFunction",
            "CheckpointListener",
            "CheckpointedFunction",
            "CoFlatMapFunction",
            "CoGroupFunction",
            "CoMapFunction",
            "CoProcessFunction",
            "FilterFunction",
            "FlatJoinFunction",
            "FlatMapFunction",
            "JoinFunction",
            "KeyedBroadcastProcessFunction",
            "KeyedCoProcessFunction",
            "KeyedProcessFunction",
            "KeySelector",
            "MapFunction",
            "ParallelSourceFunction",
            "Partitioner",
            "ProcessAllWindowFunction",
            "ProcessFunction",
            "ProcessJoinFunction",
            "ProcessWindowFunction",
            "ReduceFunction",
            "RichFilterFunction",
            "RichFlatMapFunction",
            "RichMapFunction",
            "RichParallelSourceFunction",
            "RichReduceFunction",
            "RichSinkFunction",
            "RichSourceFunction",
            "RuntimeContext",
            "SinkFunction",
            "SourceFunction",
            "WindowFunction",
        ),
        "functions",
    ),
    **dict.fromkeys(
        (
            "AllWindowedStream",
            "BroadcastConnectedStream",
            "BroadcastStream",
            "CachedDataStream",
            "CloseableIterator",
            "ConnectedStreams",
            "DataStream",
            "DataStreamSink",
            "KeyedStream",
            "WindowedStream",
        ),
        "data_stream",
    ),
    **dict.fromkeys(
        (
            "CountWindow",
            "Evictor",
            "GlobalWindow",
            "MergingWindowAssigner",
            "TimeWindow",
            "Trigger",
            "TriggerResult",
            "Window",
            "WindowAssigner",
        ),
        "window",
    ),
    **dict.fromkeys(
        (
            "CustomStateBackend",
            "EmbeddedRocksDBStateBackend",
            "FsStateBackend",
            "HashMapStateBackend",
            "MemoryStateBackend",
            "PredefinedOptions",
            "RocksDBStateBackend",
            "StateBackend",
        ),
        "state_backend",
    ),
    **dict.fromkeys(
        (
            "CheckpointStorage",
            "CustomCheckpointStorage",
            "FileSystemCheckpointStorage",
            "JobManagerCheckpointStorage",
        ),
        "checkpoint_storage",
    ),
    "AsyncDataStream": "async_data_stream",
    "CheckpointConfig": "checkpoint_config",
    "CheckpointingMode": "checkpointing_mode",
    "ExternalizedCheckpointCleanup": "checkpoint_config",
    "ExternalizedCheckpointRetention": "externalized_checkpoint_retention",
    "MemorySize": "slot_sharing_group",
    "OutputTag": "output_tag",
    "RuntimeExecutionMode": "execution_mode",
    "SlotSharingGroup": "slot_sharing_group",
    "StreamExecutionEnvironment": "stream_execution_environment",
    "TimeCharacteristic": "time_characteristic",
    "TimeDomain": "time_domain",
    "TimerService": "timerservice",
}

__all__ = sorted(_EXPORTS)


def __getattr__(name: str) -> Any:
    module = _EXPORTS.get(name)
    if module is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(importlib.import_module(f"{__name__}.{module}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *_EXPORTS})
