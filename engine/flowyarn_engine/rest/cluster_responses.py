"""Conversion of cluster and TaskManager status to Flink's REST API JSON."""

from __future__ import annotations

import platform
import sys
from typing import Any

from flowyarn_engine.jobmanager.monitoring.views import ClusterView, TaskManagerView
from flowyarn_engine.rpc import control_pb2 as pb

Json = dict[str, Any]


def overview(cluster: ClusterView, version: str) -> Json:
    """Build the response for GET /overview."""
    failures = {
        "failed-starts": cluster.failed_starts,
        "last-start-failure": cluster.last_start_failure,
    }
    return {
        "taskmanagers": cluster.task_managers,
        "slots-total": cluster.slots_total,
        "slots-available": cluster.slots_available,
        "jobs-running": cluster.jobs_running,
        "jobs-finished": cluster.jobs_finished,
        "jobs-cancelled": cluster.jobs_cancelled,
        "jobs-failed": cluster.jobs_failed,
        "flink-version": version,
        "flink-commit": "flowyarn",
        **(failures if cluster.last_start_failure else {}),
    }


def environment() -> Json:
    """Build the response for GET /jobmanager/environment, with Python in place of the JVM."""
    return {
        "jvm": {
            "version": f"{platform.python_implementation()} {platform.python_version()}",
            "arch": platform.machine(),
            "options": [f"-X {name}={value}" for name, value in sys._xoptions.items()],
        },
        "classpath": [path for path in sys.path if path],
    }


def thread_dump(infos: list[dict[str, str]]) -> Json:
    """Build the response for GET .../thread-dump."""
    return {"threadInfos": infos}


def log_list(chunk: pb.LogChunk) -> Json:
    """Build the response for GET .../logs, which lists the files in a log directory."""
    files = zip(chunk.names, chunk.sizes, chunk.mtimes_ms, strict=True)
    return {"logs": [{"name": name, "size": size, "mtime": mtime} for name, size, mtime in files]}


def task_manager(view: TaskManagerView) -> Json:
    """Build the JSON summary of one TaskManager.

    GET /taskmanagers lists these summaries, and GET /taskmanagers/:id adds details to one.
    """
    return {
        "id": view.id,
        "path": f"grpc://{view.host}/{view.id}",
        "dataPort": view.data_port,
        "jmxPort": -1,
        "timeSinceLastHeartbeat": view.last_heartbeat_ms,
        "slotsNumber": view.slots,
        "freeSlots": view.free_slots,
        "totalResource": _resource(view, view.slots),
        "freeResource": _resource(view, view.free_slots),
        "hardware": {
            "cpuCores": view.cpu_cores,
            "physicalMemory": view.memory_bytes,
            "freeMemory": max(view.memory_bytes - view.resident_bytes, 0),
            "managedMemory": 0,
        },
        "memoryConfiguration": {
            "frameworkHeap": 0,
            "taskHeap": view.memory_bytes,
            "frameworkOffHeap": 0,
            "taskOffHeap": 0,
            "networkMemory": 0,
            "managedMemory": 0,
            "jvmMetaspace": 0,
            "jvmOverhead": 0,
            "totalFlinkMemory": view.memory_bytes,
            "totalProcessMemory": view.memory_bytes,
        },
    }


def _resource(view: TaskManagerView, slots: int) -> Json:
    """Return the resources of `slots` slots. Memory (in MiB) is divided evenly among slots."""
    return {
        "cpuCores": float(slots),
        "taskHeapMemory": view.memory_bytes // max(view.slots, 1) * slots >> 20,
        "taskOffHeapMemory": 0,
        "managedMemory": 0,
        "networkMemory": 0,
        "extendedResources": {},
    }


def task_manager_details(view: TaskManagerView) -> Json:
    """Build the response for GET /taskmanagers/:taskmanagerid."""
    allocated = [
        {"jobId": job, "resource": _resource(view, 1), "pid": pid}
        for job, pid in zip(view.jobs, view.slot_pids, strict=True)
    ]
    metrics = {
        "heapUsed": view.resident_bytes,
        "heapCommitted": view.resident_bytes,
        "heapMax": view.memory_bytes,
        "nonHeapUsed": 0,
        "nonHeapCommitted": 0,
        "nonHeapMax": 0,
        "directCount": 0,
        "directUsed": 0,
        "directMax": 0,
        "mappedCount": 0,
        "mappedUsed": 0,
        "mappedMax": 0,
        "memorySegmentsAvailable": 0,
        "memorySegmentsTotal": 0,
        "nettyShuffleMemorySegmentsAvailable": 0,
        "nettyShuffleMemorySegmentsUsed": 0,
        "nettyShuffleMemorySegmentsTotal": 0,
        "nettyShuffleMemoryAvailable": 0,
        "nettyShuffleMemoryUsed": 0,
        "nettyShuffleMemoryTotal": 0,
        "garbageCollectors": [],
    }
    return {**task_manager(view), "allocatedSlots": allocated, "metrics": metrics}
