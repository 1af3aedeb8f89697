"""The client's Hadoop setup: the XML files in HADOOP_CONF_DIR and the command-line tools.

Only a few keys are interpreted, mainly those for service addresses, security and the class path.
"""

from __future__ import annotations

import os
import shutil
import zipfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from flowyarn.common.configuration import Configuration
from flowyarn.config.options import (
    KERBEROS_CONF,
    KERBEROS_FILE_SYSTEMS,
    KERBEROS_KEYTAB,
    KERBEROS_PRINCIPAL,
)
from flowyarn.connectors.hbase.client import settings as hbase
from flowyarn.errors import ConfigurationError
from flowyarn.hadoop import site_files, viewfs
from flowyarn.hadoop.application_directory import FILE_SYSTEMS_VARIABLE
from flowyarn.hadoop.metastore.client import MetastoreSettings
from flowyarn.hadoop.security.identity import (
    apply_proxy_user,
    handed_over_tokens,
    owner_of,
    uses_kerberos,
)
from flowyarn.hadoop.security.kerberos import log_in, principal
from flowyarn.hadoop.security.principals import local_name
from flowyarn.hadoop.security.tokens import FILE_VARIABLE, Token
from flowyarn.system.user import PROXY_USER_VARIABLE, user_name

_FILES = ("core-default.xml", "core-site.xml", "hdfs-site.xml", "yarn-site.xml")

_RM_PORT, _RM_WEB_PORT, _RM_WEB_PORT_TLS = 8032, 8088, 8090

#: The placeholder that a NodeManager replaces with its class path separator.
CLASS_PATH_SEPARATOR = "<CPS>"
#: The default of `yarn.application.classpath`.
_CLASS_PATH = ",".join(
    ["{{HADOOP_CONF_DIR}}"]
    + [
        f"{{{{HADOOP_{part.upper()}_HOME}}}}/share/hadoop/{part}/{jars}"
        for part in ("common", "hdfs", "yarn")
        for jars in ("*", "lib/*")
    ]
)


@dataclass(frozen=True)
class HadoopConfiguration:
    """The configuration of a Hadoop cluster.

    Attributes:
        directory: The directory that contains the configuration files.
        values: All properties in the files, without variable substitution.
        user: The user on whose behalf requests are sent to HDFS and YARN.
        real_user: The user whose Kerberos ticket impersonates `user`, or None.
        tokens: The delegation tokens of `user` that this process has instead of a ticket.
    """

    directory: Path
    values: Mapping[str, str]
    user: str
    real_user: str | None = None
    tokens: tuple[Token, ...] = field(default=(), repr=False)

    @classmethod
    def load(
        cls,
        environ: Mapping[str, str] | None = None,
        configuration: Mapping[str, str] | None = None,
    ) -> HadoopConfiguration:
        """Load the configuration from HADOOP_CONF_DIR, YARN_CONF_DIR or HADOOP_HOME/etc/hadoop.

        Args:
            environ: The environment variables, or None for `os.environ`.
            configuration: The flowyarn configuration, for its `security.kerberos.*` login options.

        Raises:
            ConfigurationError: If no configuration is found or a file cannot be read.
            AuthenticationError: If the cluster uses Kerberos and no ticket is available.
        """
        environ = os.environ if environ is None else environ
        directory = _directory(environ)
        values: dict[str, str] = {}
        for name in _FILES:
            path = directory / name
            if path.is_file():
                values.update(site_files.read(path))
        proxied = environ.get(PROXY_USER_VARIABLE)
        hadoop = cls(directory, values, proxied or environ.get("HADOOP_USER_NAME") or user_name())
        apply_proxy_user(values)
        if not hadoop.kerberos:
            return hadoop
        settings = Configuration(configuration or {})
        keytab = settings.get(KERBEROS_KEYTAB)
        if keytab and FILE_SYSTEMS_VARIABLE not in environ:  # only our containers have it
            os.environ.pop(FILE_VARIABLE, None)  # the tokens may belong to another user
        # A YARN container or a scheduler's child process has tokens instead of a ticket.
        file_systems = settings.get(KERBEROS_FILE_SYSTEMS)
        if tokens := handed_over_tokens(values, file_systems or ()):
            return replace(hadoop, user=owner_of(tokens[0], values), tokens=tokens)
        log_in(keytab, settings.get(KERBEROS_PRINCIPAL), settings.get(KERBEROS_CONF))
        name = local_name(principal(), hadoop.get("hadoop.security.auth_to_local"))
        return replace(hadoop, real_user=name) if proxied else replace(hadoop, user=name)

    @property
    def impersonation(self) -> dict[str, str]:
        """The query parameters with which a request to YARN's web servers names a proxy user."""
        return {"doAs": self.user} if self.real_user else {}

    def get(self, key: str, default: str = "") -> str:
        """Return the value of `key`, or `default` if it is not set, with variables substituted."""
        # An unknown variable such as `${hdp.version}` would break a container's launch script.
        text, variables = self.values.get(key, default), {**os.environ, **self.values}
        return site_files.substituted(text, variables, removes_unknown=True)

    @property
    def default_fs(self) -> str:
        """The URL of the default file system, without a trailing slash.

        Raises:
            ConfigurationError: If the default file system is local or not set.
        """
        url = self.get("fs.defaultFS", self.values.get("fs.default.name", "")).rstrip("/")
        if not url or url.startswith("file:"):
            raise ConfigurationError(
                "Hadoop's default file system is not shared by all nodes",
                detail=f"fs.defaultFS in {self.directory / 'core-site.xml'} is {url or 'not set'}",
                hint="set HADOOP_CONF_DIR to the cluster's configuration directory",
            )
        return f"viewfs://{viewfs.DEFAULT_TABLE}" if url == "viewfs:" else url

    @property
    def resource_manager_urls(self) -> list[str]:
        """The web URLs of the ResourceManagers. With high availability, there are several."""
        tls = self._yarn_has_https
        port = _RM_WEB_PORT_TLS if tls else _RM_WEB_PORT
        key = f"yarn.resourcemanager.webapp{'.https' if tls else ''}.address"
        return [self.yarn_url(address) for address in self._resource_managers(key, port)]

    def yarn_url(self, address: str) -> str:
        """Return the URL of a YARN web server, whose address YARN may report as "host:port"."""
        if "://" in address:
            return address
        return f"{'https' if self._yarn_has_https else 'http'}://{address}"

    @property
    def _yarn_has_https(self) -> bool:
        return self.get("yarn.http.policy") == "HTTPS_ONLY"

    @property
    def resource_manager_addresses(self) -> list[str]:
        """The "host:port" addresses at which Java clients connect to the ResourceManagers."""
        return self._resource_managers("yarn.resourcemanager.address", _RM_PORT)

    def _resource_managers(self, key: str, port: int) -> list[str]:
        """Return the address that `key` configures for each ResourceManager."""
        suffixes = [""]
        if self.get("yarn.resourcemanager.ha.enabled").lower() == "true":
            ids = self.get("yarn.resourcemanager.ha.rm-ids").split(",")
            suffixes = [f".{rm_id.strip()}" for rm_id in ids if rm_id.strip()] or suffixes
        addresses = []
        for suffix in suffixes:
            host = self.get(f"yarn.resourcemanager.hostname{suffix}", "0.0.0.0")
            address = self.get(key + suffix) or f"{host}:{port}"
            # 0.0.0.0 is Hadoop's default, which means that no address is configured.
            addresses.append(address.replace("0.0.0.0", "localhost", 1))
        return addresses

    @property
    def kerberos(self) -> bool:
        """Whether the cluster uses Kerberos authentication."""
        return uses_kerberos(self.values)

    @property
    def container_class_path(self) -> str:
        """Hadoop's class path on the nodes, with placeholders that a NodeManager expands."""
        entries = (self.get("yarn.application.classpath") or _CLASS_PATH).split(",")
        return CLASS_PATH_SEPARATOR.join(entry.strip() for entry in entries)

    def write_site_of_master(self, path: Path) -> None:
        """Write a jar containing an adjusted yarn-site.xml for the ApplicationMaster.

        The ApplicationMaster is the Java process from the skein library that starts the JobManager.
        """
        site = self.directory / "yarn-site.xml"
        values = site_files.read(site) if site.is_file() else {}
        # Speed up container allocation. skein's ApplicationMaster sends container requests with its
        # heartbeats, and its heartbeat interval is half of this value.
        values["yarn.am.liveness-monitor.expiry-interval-ms"] = "1000"
        # Make skein's ApplicationMaster treat every attempt as the last. Its shutdown hook reports
        # a final status other than SUCCEEDED only in the last attempt.
        values["yarn.resourcemanager.am.max-attempts"] = "1"
        with zipfile.ZipFile(path, "w") as jar:
            jar.writestr("yarn-site.xml", site_files.content(values))

    def pack(self, path: Path) -> None:
        """Write the Hadoop configuration files to a ZIP archive that is shipped to containers.

        The cluster's nodes may have a different Hadoop configuration, or may not expose any to
        containers.
        """
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
            for name in _FILES:
                file = self.directory / name
                if site_files.has_includes(file):
                    archive.writestr(name, site_files.content(site_files.read(file)))
                elif file.is_file():
                    archive.write(file, name)
            # Generate a minimal hive-site.xml instead of shipping the original, which may contain
            # the password of the Metastore's database.
            with suppress(ConfigurationError):
                site = MetastoreSettings.of().as_site()
                archive.writestr("hive-site.xml", site_files.content(site))
            with suppress(ConfigurationError):
                if site := hbase.read_site():
                    archive.writestr(hbase.SITE_FILE, site_files.content(site))


def check_tools(environ: Mapping[str, str] | None = None) -> None:
    """Check that the `yarn` command and Java are available for submitting to YARN.

    Raises:
        ConfigurationError: If either is missing.
    """
    environ = os.environ if environ is None else environ
    path = environ.get("PATH")
    if shutil.which("yarn", path=path) is None:
        raise ConfigurationError(
            "the `yarn` command was not found on the PATH",
            detail="flowyarn runs it to get Hadoop's class path when submitting an application",
            hint="put the bin directory of the Hadoop installation on the PATH",
        )
    home = environ.get("JAVA_HOME")
    java = Path(home, "bin", "java") if home else None
    if java is not None and not os.access(java, os.X_OK):
        raise ConfigurationError(
            f"Java was not found in JAVA_HOME ({home})",
            detail="YARN's client library needs Java 8 or later to submit an application",
            hint="set JAVA_HOME to the directory that contains bin/java",
        )
    if java is None and shutil.which("java", path=path) is None:
        raise ConfigurationError(
            "Java was not found on this machine",
            detail="YARN's client library needs Java 8 or later to submit an application",
            hint="install a Java runtime, or set JAVA_HOME",
        )


def _directory(environ: Mapping[str, str]) -> Path:
    for name in ("HADOOP_CONF_DIR", "YARN_CONF_DIR"):
        if text := environ.get(name):
            directory = Path(text).expanduser()
            if not directory.is_dir():
                raise ConfigurationError(
                    f"the Hadoop configuration directory does not exist: {directory}",
                    detail=f"the path is set by {name}",
                )
            return directory
    if home := environ.get("HADOOP_HOME"):
        directory = Path(home, "etc", "hadoop")
        if directory.is_dir():
            return directory
    raise ConfigurationError(
        "no Hadoop cluster is configured: HADOOP_CONF_DIR is not set",
        hint="set HADOOP_CONF_DIR to the directory that contains core-site.xml and yarn-site.xml",
    )
