"""The YARN container that this process runs in: what its environment says; where its logs go."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import (
    FILE_SYSTEMS_VARIABLE,
    HADOOP_DIRECTORY,
    METASTORE_TOKEN_FILE,
    TOKENS_FILE,
)
from flowyarn.hadoop.security.tokens import (
    FILE_VARIABLE,
    Credentials,
    addresses,
    container_credentials,
    name_nodes,
    write_private,
)
from flowyarn_engine.jobmanager.drivers.yarn_rest import read_site


@dataclass(frozen=True)
class YarnContainer:
    """A container as YARN describes it to its processes.

    Attributes:
        id: e.g. "container_e17_1795475648968_0001_02_000003".
        host: the node's name, under which others reach this process.
        user: who submitted the application.
        log_directory: where YARN looks for logs, and collects them in the end.
        directory: this process's working directory, which YARN removes.
    """

    id: str
    host: str
    user: str
    log_directory: Path
    directory: Path

    @property
    def attempt(self) -> int:
        """Which attempt of the application this is, from 1."""
        return int(self.id.split("_")[-2])

    @property
    def application_id(self) -> str:
        """The application's id."""
        _, cluster, number = self.id.rsplit("_", 2)[0].rsplit("_", 2)
        return f"application_{cluster}_{number}"

    @staticmethod
    def current(environ: Mapping[str, str] = os.environ) -> YarnContainer:
        """The container of this process.

        Raises:
            ClusterError: it does not run in one.
        """
        try:
            return YarnContainer(
                id=environ["CONTAINER_ID"],
                host=environ["NM_HOST"],
                user=environ.get("HADOOP_USER_NAME") or environ["USER"],
                log_directory=Path(environ["LOG_DIRS"].split(",")[0]),
                directory=Path(environ.get("PWD") or Path.cwd()),
            )
        except KeyError as error:
            raise ClusterError(
                "this process is to be started by YARN", detail=f"{error.args[0]} is not set"
            ) from error

    def settle_in(self, kind: str) -> None:
        """Log to `<kind>.log`, and print to `<kind>.out` and `.err`, in YARN's directory for logs.

        Also say where Hadoop is, as the client knows it, and whose files on HDFS are meant where
        HDFS believes what it is told.
        """
        os.environ["FLOW_LOG_FILE"] = str(self.log_directory / f"{kind}.log")
        os.environ["HADOOP_CONF_DIR"] = str(self.directory / HADOOP_DIRECTORY)
        os.environ.setdefault("HADOOP_USER_NAME", self.user)
        self._name_tokens()
        for suffix, stream in (("out", sys.stdout), ("err", sys.stderr)):
            stream.flush()
            flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
            descriptor = os.open(self.log_directory / f"{kind}.{suffix}", flags, 0o640)
            os.dup2(descriptor, stream.fileno())
            os.close(descriptor)

    def hadoop_site(self) -> dict[str, str]:
        """What the client's Hadoop configuration says of HDFS."""
        site: dict[str, str] = {}
        for name in ("core-site.xml", "hdfs-site.xml"):
            site |= read_site(self.directory / HADOOP_DIRECTORY / name)
        return site

    def _name_tokens(self) -> None:
        """Let hdfs-native find the tokens that YARN has left here, whatever NameNodes are called.

        The file is a copy: YARN's own is skein's.
        """
        given = container_credentials()
        if not given.tokens:
            return
        if (shipped := self.directory / METASTORE_TOKEN_FILE).exists():
            given = given.replaced(Credentials.from_bytes(shipped.read_bytes()).tokens)
        names = name_nodes(self.hadoop_site(), other_file_systems())
        path = self.directory / TOKENS_FILE
        write_private(path, given.named(addresses(names)).to_bytes())
        os.environ[FILE_VARIABLE] = str(path)


def other_file_systems() -> list[str]:
    """`security.kerberos.access.hadoopFileSystems`, in a container."""
    return [part for part in os.environ.get(FILE_SYSTEMS_VARIABLE, "").split(";") if part]
