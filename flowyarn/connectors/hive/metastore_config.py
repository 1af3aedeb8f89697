"""Which Metastore the options of a catalog mean."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from flowyarn.errors import ConfigurationError
from flowyarn.hadoop import site_files

HADOOP_DIRECTORY: Final = "hadoop-conf-dir"
_HIVE_DIRECTORY: Final = "hive-conf-dir"


def without_hadoop_directory(options: Mapping[str, str]) -> dict[str, str]:
    """Options without `hadoop-conf-dir`; it becomes `hive-conf-dir` if that is needed and it can.

    A process reaches HDFS by one configuration, that of HADOOP_CONF_DIR: in YARN's containers the
    cluster's own. So the option can only name the same HDFS again.

    Raises:
        ConfigurationError: there is no such directory, or it names another HDFS.
    """
    left = dict(options)
    if HADOOP_DIRECTORY not in left:
        return left
    directory = Path(left.pop(HADOOP_DIRECTORY).removeprefix("file://")).expanduser()
    if not directory.is_dir():
        raise ConfigurationError(
            f"there is no directory {directory}", detail=f"{HADOOP_DIRECTORY} names it"
        )
    wanted, usual = _file_system(directory), os.environ.get("HADOOP_CONF_DIR")
    if wanted.startswith(("hdfs:", "viewfs:")) and not (usual and _file_system(usual) == wanted):
        raise ConfigurationError(
            f"{HADOOP_DIRECTORY} names the HDFS {wanted}, and HADOOP_CONF_DIR does not",
            hint=f"export HADOOP_CONF_DIR={directory}",
        )
    if (directory / "hive-site.xml").is_file():
        left.setdefault(_HIVE_DIRECTORY, str(directory))
    return left


def _file_system(directory: str | Path) -> str:
    path = Path(directory, "core-site.xml")
    return site_files.read(path).get("fs.defaultFS", "") if path.is_file() else ""
