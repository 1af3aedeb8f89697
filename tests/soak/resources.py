"""Sampling of the resources that a YARN application uses, and the check that they level off."""

from __future__ import annotations

import os
import statistics
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Final

import psutil
from hadoop_hosts import Yarn
from hosts import Host

#: The factor by which a resource may grow from the second quarter of a run to the last. A resource
#: that grows in proportion to the time grows by a factor of 2.3.
_GROWTH_MAX: Final = 1.25
_MIB: Final = 1 << 20


@dataclass(frozen=True)
class Sample:
    """The resource use of an application at one moment.

    Attributes:
        memory_mib: The proportional set size of all processes.
        open_files: The file descriptors of all processes, including sockets.
        hdfs_files: The files and directories in the user's home directory, including the output.
        local_files: The files and directories in `/tmp` on all nodes, which contains the
            containers' working directories. YARN's cache of shipped files does not count.
        local_disk_mib: The disk use of the fullest node, including that cache and the logs.
    """

    memory_mib: float
    open_files: int
    hdfs_files: int
    local_files: int
    local_disk_mib: float


def container_processes(nodes: Iterable[Host], containing: str = "") -> Iterator[psutil.Process]:
    """Yield the processes in YARN containers whose command line contains a string."""
    for node in nodes:
        for process in node.processes(containing):
            with suppress(psutil.Error, OSError):
                if "CONTAINER_ID" in process.environ():
                    yield process


def sample(yarn: Yarn) -> Sample:
    """Measure the current resource use of a cluster's only application."""
    memory = open_files = 0
    for process in container_processes(yarn.nodes):
        with suppress(psutil.Error):
            memory += process.memory_full_info().pss
            open_files += process.num_fds()
    return Sample(
        memory_mib=memory / _MIB,
        open_files=open_files,
        hdfs_files=yarn.hdfs.count_files("/user/root"),
        local_files=sum(_count_files(node.directory / "tmp") for node in yarn.nodes),
        local_disk_mib=max(_size_mib(node.directory) for node in yarn.nodes),
    )


def _count_files(directory: Path) -> int:
    count = 0
    for _, directories, files in os.walk(directory):
        directories[:] = [name for name in directories if name != "filecache"]
        count += len(directories) + len(files)
    return count


def _size_mib(directory: Path) -> int:
    # `du` fails if a file disappears, but still prints the total.
    return int(subprocess.run(["du", "-sm", directory], capture_output=True).stdout.split()[0])


def quarter_medians(samples: Sequence[Sample]) -> dict[str, list[float]]:
    """Return the median of each resource in each quarter of at least four samples."""
    count = len(samples)
    quarters = [samples[count * index // 4 : count * (index + 1) // 4] for index in range(4)]
    return {
        field.name: [
            statistics.median(getattr(point, field.name) for point in quarter)
            for quarter in quarters
        ]
        for field in fields(Sample)
    }


def growing_resources(samples: Sequence[Sample]) -> list[str]:
    """Return the resources that did not level off. The first quarter counts as the warm-up."""
    medians = quarter_medians(samples)
    return [name for name, values in medians.items() if values[3] > _GROWTH_MAX * values[1]]
