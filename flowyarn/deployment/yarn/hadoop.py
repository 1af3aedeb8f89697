"""What the client knows of a Hadoop cluster: the XML files in HADOOP_CONF_DIR, and its tools.

Of thousands of keys only those are read that say where things are and who one is.
"""

from __future__ import annotations

import os
import re
import shutil
import zipfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from flowyarn.common.configuration import Configuration
from flowyarn.config.options import KERBEROS_CONF, KERBEROS_KEYTAB, KERBEROS_PRINCIPAL
from flowyarn.deployment.yarn.principals import local_name
from flowyarn.errors import ConfigurationError
from flowyarn.hadoop import site_files
from flowyarn.hadoop.metastore.client import MetastoreSettings
from flowyarn.hadoop.security.kerberos import log_in, principal
from flowyarn.hadoop.security.tokens import FILE_VARIABLE
from flowyarn.system.user import user_name

_FILES = ("core-default.xml", "core-site.xml", "hdfs-site.xml", "yarn-site.xml")
_VARIABLE = re.compile(r"\$\{([^${}\s]+)\}")
#: The limit of nested variables in Hadoop's configuration, as in Hadoop.
_SUBSTITUTIONS_MAX = 20

_RM_PORT, _RM_WEB_PORT, _RM_WEB_PORT_TLS = 8032, 8088, 8090


@dataclass(frozen=True)
class HadoopConfiguration:
    """A cluster as its configuration describes it.

    Attributes:
        directory: where the files are.
        values: all keys of the files, as written.
        user: on whose behalf HDFS and YARN are asked.
    """

    directory: Path
    values: Mapping[str, str]
    user: str

    @classmethod
    def load(
        cls,
        environ: Mapping[str, str] | None = None,
        configuration: Mapping[str, str] | None = None,
    ) -> HadoopConfiguration:
        """The configuration in HADOOP_CONF_DIR (else YARN_CONF_DIR, HADOOP_HOME/etc/hadoop).

        Args:
            environ: the environment; None: this process's.
            configuration: flowyarn's, which may say how to log in (`security.kerberos.*`).

        Raises:
            ConfigurationError: there is none, or a file cannot be read.
            AuthenticationError: the cluster has Kerberos, and there is no ticket.
        """
        environ = os.environ if environ is None else environ
        if environ.get("HADOOP_PROXY_USER"):
            raise ConfigurationError(
                "Hadoop proxy users (HADOOP_PROXY_USER) are not supported",
                hint="unset the variable, and submit as the user who will own the application",
            )
        directory = _directory(environ)
        values: dict[str, str] = {}
        for name in _FILES:
            path = directory / name
            if path.is_file():
                values.update(site_files.read(path))
        found = cls(directory, values, environ.get("HADOOP_USER_NAME") or user_name())
        # A process with tokens needs no ticket: it is a container, whose user YARN knows.
        if not found.kerberos or FILE_VARIABLE in environ:
            return found
        said = Configuration(configuration or {})
        log_in(said.get(KERBEROS_KEYTAB), said.get(KERBEROS_PRINCIPAL), said.get(KERBEROS_CONF))
        rules = found.get("hadoop.security.auth_to_local")
        return replace(found, user=local_name(principal(), rules))

    def get(self, key: str, default: str = "") -> str:
        """A key's value, variables in it replaced; the default where it is not set."""
        text = self.values.get(key, default)
        for _ in range(_SUBSTITUTIONS_MAX):
            match = _VARIABLE.search(text)
            if match is None:
                break
            name = match[1]
            value = self.values.get(name) or os.environ.get(name.removeprefix("env."), "")
            text = text[: match.start()] + value + text[match.end() :]
        return text.strip()

    @property
    def default_fs(self) -> str:
        """The URL of the default file system, without a slash at its end.

        Raises:
            ConfigurationError: it is no file system that all nodes see.
        """
        url = self.get("fs.defaultFS", self.values.get("fs.default.name", "")).rstrip("/")
        if not url or url.startswith("file:"):
            raise ConfigurationError(
                "the default file system of Hadoop is not one that all nodes see",
                detail=f"fs.defaultFS in {self.directory / 'core-site.xml'} is {url or 'not set'}",
                hint="HADOOP_CONF_DIR must be the directory of the cluster's configuration",
            )
        return url

    @property
    def resource_manager_urls(self) -> list[str]:
        """The web addresses of the ResourceManagers: one, or all of a pair that fails over."""
        tls = self._yarn_has_https
        port = _RM_WEB_PORT_TLS if tls else _RM_WEB_PORT
        key = f"yarn.resourcemanager.webapp{'.https' if tls else ''}.address"
        return [self.yarn_url(one) for one in self._resource_managers(key, port)]

    def yarn_url(self, address: str) -> str:
        """The URL of one of YARN's web servers, of which YARN may tell "host:port" only."""
        if "://" in address:
            return address
        return f"{'https' if self._yarn_has_https else 'http'}://{address}"

    @property
    def _yarn_has_https(self) -> bool:
        return self.get("yarn.http.policy") == "HTTPS_ONLY"

    @property
    def resource_manager_addresses(self) -> list[str]:
        """The "host:port" at which Java's clients find the ResourceManagers."""
        return self._resource_managers("yarn.resourcemanager.address", _RM_PORT)

    def _resource_managers(self, key: str, port: int) -> list[str]:
        """An address of each of them."""
        suffixes = [""]
        if self.get("yarn.resourcemanager.ha.enabled").lower() == "true":
            ids = self.get("yarn.resourcemanager.ha.rm-ids").split(",")
            suffixes = [f".{one.strip()}" for one in ids if one.strip()] or suffixes
        found = []
        for suffix in suffixes:
            host = self.get(f"yarn.resourcemanager.hostname{suffix}", "0.0.0.0")
            address = self.get(key + suffix) or f"{host}:{port}"
            # 0.0.0.0 is Hadoop's default, which means that no address is configured.
            found.append(address.replace("0.0.0.0", "localhost", 1))
        return found

    @property
    def kerberos(self) -> bool:
        """Whether users prove who they are by Kerberos."""
        return self.get("hadoop.security.authentication").lower() == "kerberos"

    def write_site_of_master(self, path: Path) -> None:
        """Write a jar with the yarn-site.xml of skein's ApplicationMaster."""
        site = self.directory / "yarn-site.xml"
        values = site_files.read(site) if site.is_file() else {}
        # skein requests containers with its heartbeats, whose interval is half of this value.
        values["yarn.am.liveness-monitor.expiry-interval-ms"] = "1000"
        # skein's shutdown hook reports a final status other than SUCCEEDED only in the attempt
        # that it takes for the last one.
        values["yarn.resourcemanager.am.max-attempts"] = "1"
        with zipfile.ZipFile(path, "w") as jar:
            jar.writestr("yarn-site.xml", site_files.content(values))

    def pack(self, path: Path) -> None:
        """Write an archive of the files: nodes may have others, or tell containers of none."""
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
            for name in _FILES:
                file = self.directory / name
                if site_files.has_includes(file):
                    archive.writestr(name, site_files.content(site_files.read(file)))
                elif file.is_file():
                    archive.write(file, name)
            # Hive's own file may have the password of the Metastore's database, so it stays here.
            with suppress(ConfigurationError):
                site = MetastoreSettings.of().as_site()
                archive.writestr("hive-site.xml", site_files.content(site))


def check_tools(environ: Mapping[str, str] | None = None) -> None:
    """See that what submits to YARN is there: the `yarn` command, and Java.

    Raises:
        ConfigurationError: something is missing.
    """
    environ = os.environ if environ is None else environ
    path = environ.get("PATH")
    if shutil.which("yarn", path=path) is None:
        raise ConfigurationError(
            "there is no `yarn` command on the PATH",
            detail="flowyarn asks it for Hadoop's class path when it submits an application",
            hint="put the bin directory of the Hadoop installation on the PATH",
        )
    home = environ.get("JAVA_HOME")
    java = Path(home, "bin", "java") if home else None
    if java is not None and not os.access(java, os.X_OK):
        raise ConfigurationError(
            f"there is no Java in JAVA_HOME ({home})",
            detail="YARN's client library needs Java 8 or later, while an application is submitted",
            hint="set JAVA_HOME to the directory that has bin/java",
        )
    if java is None and shutil.which("java", path=path) is None:
        raise ConfigurationError(
            "there is no Java on this machine",
            detail="YARN's client library needs Java 8 or later, while an application is submitted",
            hint="install a Java runtime, or set JAVA_HOME",
        )


def _directory(environ: Mapping[str, str]) -> Path:
    for name in ("HADOOP_CONF_DIR", "YARN_CONF_DIR"):
        if text := environ.get(name):
            directory = Path(text).expanduser()
            if not directory.is_dir():
                raise ConfigurationError(
                    f"the directory of Hadoop's configuration does not exist: {directory}",
                    detail=f"it was named by {name}",
                )
            return directory
    if home := environ.get("HADOOP_HOME"):
        directory = Path(home, "etc", "hadoop")
        if directory.is_dir():
            return directory
    raise ConfigurationError(
        "no Hadoop cluster is configured here: HADOOP_CONF_DIR is not set",
        hint="export HADOOP_CONF_DIR=the directory of core-site.xml and yarn-site.xml",
    )
