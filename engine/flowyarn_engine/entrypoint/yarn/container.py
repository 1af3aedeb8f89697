"""The environment and log files of the YARN container that this process runs in."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from flowyarn.errors import ClusterError
from flowyarn.hadoop.application_directory import (
    CLIENT_KRB5_FILE,
    FILE_SYSTEMS_VARIABLE,
    HADOOP_DIRECTORY,
    KAFKA_KEYTAB_FILE,
    KRB5_FILE,
    SERVICE_TOKENS_FILE,
    SYSTEM_KRB5_PATH,
    TOKENS_FILE,
)
from flowyarn.hadoop.security.login_contexts import KEYTAB_VARIABLE
from flowyarn.hadoop.security.tokens import (
    FILE_VARIABLE,
    Credentials,
    addresses,
    container_credentials,
    name_nodes,
    write_private,
)
from flowyarn.system.thread_stacks import shrink_native_stacks
from flowyarn_engine.jobmanager.drivers.yarn_rest import read_site


@dataclass(frozen=True)
class YarnContainer:
    """A YARN container, as described by its environment variables.

    Attributes:
        id: The container ID, such as "container_e17_1795475648968_0001_02_000003".
        host: The node's host name, as registered with YARN.
        user: The user who submitted the application.
        log_directory: The directory from which YARN serves and later aggregates logs.
        directory: This process's working directory, which YARN removes.
    """

    id: str
    host: str
    user: str
    log_directory: Path
    directory: Path

    @property
    def attempt(self) -> int:
        """The application attempt number, starting at 1."""
        return int(self.id.split("_")[-2])

    @property
    def application_id(self) -> str:
        """The YARN application ID."""
        _, cluster, number = self.id.rsplit("_", 2)[0].rsplit("_", 2)
        return f"application_{cluster}_{number}"

    @staticmethod
    def current(environ: Mapping[str, str] = os.environ) -> YarnContainer:
        """Return the container of this process.

        Raises:
            ClusterError: If this process does not run in a YARN container.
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
                "this process must be started by YARN", detail=f"{error.args[0]} is not set"
            ) from error

    def set_up_process(self, kind: str) -> None:
        """Set up this process's logging, output and Hadoop environment.

        Logs are written to `<kind>.log`, and output to `<kind>.out` and `<kind>.err`, in YARN's log
        directory. The process uses the client's Hadoop configuration, and accesses HDFS as the
        submitting user under simple authentication.
        """
        os.environ["FLOW_LOG_FILE"] = str(self.log_directory / f"{kind}.log")
        os.environ["HADOOP_CONF_DIR"] = str(self.directory / HADOOP_DIRECTORY)
        os.environ.setdefault("HADOOP_USER_NAME", self.user)
        shrink_native_stacks()  # for gRPC; this process runs no user code
        self._name_tokens()
        self._use_kerberos_files()
        for suffix, stream in (("out", sys.stdout), ("err", sys.stderr)):
            stream.flush()
            flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
            descriptor = os.open(self.log_directory / f"{kind}.{suffix}", flags, 0o640)
            os.dup2(descriptor, stream.fileno())
            os.close(descriptor)

    def hadoop_site(self) -> dict[str, str]:
        """Return the properties in the client's core-site.xml and hdfs-site.xml."""
        site: dict[str, str] = {}
        for name in ("core-site.xml", "hdfs-site.xml"):
            site |= read_site(self.directory / HADOOP_DIRECTORY / name)
        return site

    def _use_kerberos_files(self) -> None:
        if (conf := self.directory / KRB5_FILE).exists():
            os.environ["KRB5_CONFIG"] = str(conf)
        elif (conf := self.directory / CLIENT_KRB5_FILE).exists():
            # Kerberos skips missing files, and takes each value from the first file that has it.
            os.environ["KRB5_CONFIG"] = f"{os.environ.get('KRB5_CONFIG', SYSTEM_KRB5_PATH)}:{conf}"
        if (keytab := self.directory / KAFKA_KEYTAB_FILE).exists():
            os.environ[KEYTAB_VARIABLE] = str(keytab)

    def _name_tokens(self) -> None:
        """Add host name aliases to the container's HDFS delegation tokens.

        See `Credentials.named` for the reason. The result is written to a new file, because skein
        (the library that runs the YARN application) uses the original token file.
        """
        credentials = container_credentials()
        if not credentials.tokens:
            return
        if (shipped := self.directory / SERVICE_TOKENS_FILE).exists():
            credentials = credentials.replaced(Credentials.from_bytes(shipped.read_bytes()).tokens)
        names = name_nodes(self.hadoop_site(), other_file_systems())
        path = self.directory / TOKENS_FILE
        write_private(path, credentials.named(addresses(names)).to_bytes())
        os.environ[FILE_VARIABLE] = str(path)


def other_file_systems() -> list[str]:
    """Return the value of `security.kerberos.access.hadoopFileSystems` inside a container."""
    return [part for part in os.environ.get(FILE_SYSTEMS_VARIABLE, "").split(";") if part]
