"""Resolution of the catalog options that locate the Hive Metastore."""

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
    """Validate the `hadoop-conf-dir` option and return a copy of the options without it.

    If that directory contains `hive-site.xml`, the directory becomes the default for
    `hive-conf-dir`.

    A process has only one HDFS configuration, which it reads from HADOOP_CONF_DIR. In YARN
    containers, that is the cluster's configuration. `hadoop-conf-dir` must therefore refer to the
    same HDFS as HADOOP_CONF_DIR.

    Raises:
        ConfigurationError: If the directory does not exist or configures a different HDFS.
    """
    remaining = dict(options)
    if HADOOP_DIRECTORY not in remaining:
        return remaining
    directory = Path(remaining.pop(HADOOP_DIRECTORY).removeprefix("file://")).expanduser()
    if not directory.is_dir():
        raise ConfigurationError(
            f"directory {directory} does not exist",
            detail=f"it is set in the option {HADOOP_DIRECTORY}",
        )
    default_fs, env_directory = _file_system(directory), os.environ.get("HADOOP_CONF_DIR")
    if default_fs.startswith(("hdfs:", "viewfs:")) and not (
        env_directory and _file_system(env_directory) == default_fs
    ):
        raise ConfigurationError(
            f"{HADOOP_DIRECTORY} refers to the HDFS at {default_fs}, but HADOOP_CONF_DIR does not",
            hint=f"export HADOOP_CONF_DIR={directory}",
        )
    if (directory / "hive-site.xml").is_file():
        remaining.setdefault(_HIVE_DIRECTORY, str(directory))
    return remaining


def _file_system(directory: str | Path) -> str:
    path = Path(directory, "core-site.xml")
    return site_files.read(path).get("fs.defaultFS", "") if path.is_file() else ""
