"""Translation of transformations into a StreamGraph and then a JobGraph.

The exported names are imported lazily, because the JobManager imports `job_graph_pb2` from this
package and must not load the user-facing API.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from flowyarn_engine.graph.description import describe_functions as describe_functions
    from flowyarn_engine.graph.drawing import draw as draw
    from flowyarn_engine.graph.job_graph import BuiltJob as BuiltJob
    from flowyarn_engine.graph.job_graph import build_job_graph as build_job_graph
    from flowyarn_engine.graph.stream_graph import StreamGraph as StreamGraph
    from flowyarn_engine.graph.stream_graph import build_stream_graph as build_stream_graph

_HOMES = {
    "describe_functions": "description",
    "draw": "drawing",
    "BuiltJob": "job_graph",
    "build_job_graph": "job_graph",
    "StreamGraph": "stream_graph",
    "build_stream_graph": "stream_graph",
}

__all__ = [
    "BuiltJob",
    "StreamGraph",
    "build_job_graph",
    "build_stream_graph",
    "describe_functions",
    "draw",
]


def __getattr__(name: str) -> object:
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
