"""Writes to an HDFS whose NameNode does not know yet that one of its DataNodes has died."""

from __future__ import annotations

import os
import sys
import zlib
from pathlib import Path
from random import Random

import pytest
from hadoop_hosts import Hdfs
from hosts import ROOT, Network
from requirements import require_java

from flowyarn.hadoop import hdfs
from flowyarn_engine.checkpoint.files import LocalFiles, copy_files, files_of

pytestmark = pytest.mark.extended

#: Most attempts fail, so a way of writing without retries hardly ever passes.
#: The files are small, because hdfs-native sometimes stalls in the failing write of a large file.
SIZES = [10, 1_000, 100_000, 500_000, 1_500_000] * 2


def write_and_read(url: str, local: Path) -> None:
    """Write files in each way that has retries, and check their content."""
    files = files_of(url)
    files.make_directories(url)
    contents = [Random(number).randbytes(size) for number, size in enumerate(SIZES)]
    for number, content in enumerate(contents):
        (local / str(number)).write_bytes(content)
        files.create(f"{url}/created-{number}", content)
        hdfs.write_atomically(hdfs.filesystem(url), f"{url}/replaced-{number}", content)
    checksums: dict[str, int] = {}
    pairs = [(f"{local}/{number}", f"{url}/copied-{number}") for number in range(len(SIZES))]
    copy_files(LocalFiles(), files, pairs, checksums=checksums)

    assert len(files.names(url)) == 3 * len(SIZES)
    for number, content in enumerate(contents):
        assert checksums[f"{url}/copied-{number}"] == zlib.crc32(content)
        for kind in ("created", "replaced", "copied"):
            assert files.read(f"{url}/{kind}-{number}") == content


def test_files_are_written_again_on_other_data_nodes() -> None:
    require_java()
    with Network(["client"]) as network:
        cluster, client = Hdfs(network, data_nodes=5), network["client"]
        for process in cluster.data_nodes[0].processes("DataNode"):
            process.kill()
        paths = os.pathsep.join(map(str, [ROOT / "scripts", ROOT / "tests" / "support"]))
        client.run(
            ["python", __file__, f"{cluster.url}/files", client.directory],
            environ={**cluster.environ, "PYTHONPATH": paths},
            timeout_s=180,
        )


if __name__ == "__main__":
    write_and_read(sys.argv[1], Path(sys.argv[2]))
