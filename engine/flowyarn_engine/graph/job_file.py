"""The job file format, a zip archive of the graph (`job_graph`) and blobs (`blobs/<sha256>`)."""

from __future__ import annotations

import zipfile
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Final

from google.protobuf.message import DecodeError

from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn_engine.graph import job_graph_pb2 as pb

#: The graph configuration key that marks a job as deployed by `flow apply`. Its JSON value
#: identifies the job's definition in the jobs.yaml file and the version of that definition.
APPLIED: Final = "$internal.applied"

#: The `kind` of collect sinks, the operators that send records to the client.
COLLECT_KIND: Final = "CollectSpec"

_GRAPH: Final = "job_graph"
_BLOBS: Final = "blobs/"


def has_collect_sink(graph: pb.JobGraph) -> bool:
    """Return whether the job sends records to its client."""
    return any(
        operator.kind == COLLECT_KIND for vertex in graph.vertices for operator in vertex.operators
    )


def is_query(graph: pb.JobGraph) -> bool:
    """Return whether the job's only effect is to send records to its client."""
    kinds = {operator.kind for vertex in graph.vertices for operator in vertex.operators}
    return COLLECT_KIND in kinds and not any("Sink" in kind or "Print" in kind for kind in kinds)


def is_recorded(graph: pb.JobGraph) -> bool:
    """Return whether to store a metadata file for the job that outlives its YARN application.

    The file is stored for jobs deployed by `flow apply`, and for checkpointed streaming jobs
    without a collect sink. See `flowyarn.hadoop.job_records`.
    """
    is_checkpointed = options.CHECKPOINT_INTERVAL.key in graph.configuration and not graph.batch
    return APPLIED in graph.configuration or (is_checkpointed and not has_collect_sink(graph))


def write_job(file: Path | IO[bytes], graph: pb.JobGraph, blobs: Mapping[str, bytes]) -> None:
    """Write a job file that `read_job` can read.

    Args:
        file: The destination path or binary stream.
        graph: The job graph.
        blobs: The blobs that the graph references, by SHA-256 digest.
    """
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        archive.writestr(_GRAPH, graph.SerializeToString())
        for digest, data in blobs.items():
            archive.writestr(f"{_BLOBS}{digest}", data)


def read_job(file: Path | IO[bytes]) -> tuple[pb.JobGraph, dict[str, bytes]]:
    """Read a job file and return its graph and blobs.

    Raises:
        ClusterError: If the file cannot be read or is not a valid job file.
    """
    graph = pb.JobGraph()
    try:
        with zipfile.ZipFile(file) as archive:
            graph.ParseFromString(archive.read(_GRAPH))
            blobs = {
                name.removeprefix(_BLOBS): archive.read(name)
                for name in archive.namelist()
                if name.startswith(_BLOBS)
            }
    except (OSError, KeyError, ValueError, zipfile.BadZipFile, DecodeError) as error:
        raise ClusterError(f"cannot read a job from {file}", detail=str(error)) from error
    return graph, blobs
