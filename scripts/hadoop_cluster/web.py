"""HTTPS-only web servers, with certificates signed by the cluster's own certificate authority (CA).

This mirrors a common corporate setup. Clients must trust the CA: Python through the file named by
SSL_CERT_FILE, and Java through a trust store.
"""

from __future__ import annotations

import os
import ssl
import subprocess
from collections.abc import Mapping
from pathlib import Path

from hadoop_cluster import account
from hadoop_cluster.errors import HadoopError
from hadoop_cluster.home import Home, Settings, node_host

#: The environment variable that names the CA bundle for Python and most other OpenSSL clients.
TRUSTED_VARIABLE = "SSL_CERT_FILE"
_PASSWORD = "changeit"  # required by Java; the files belong to the user
_YEARS = "3650"


class Authority:
    """A cluster's certificate authority (CA), and the certificate shared by all its servers."""

    def __init__(self, home: Home) -> None:
        self._directory = home.path / "web"

    @property
    def trusted(self) -> Path:
        """The PEM bundle of the CA certificate and the certificates that this machine already
        trusts.
        """
        return self._directory / "trusted.pem"

    @property
    def keys(self) -> Path:
        """The servers' key store."""
        return self._directory / "server.p12"

    @property
    def store(self) -> Path:
        """The Java trust store that contains the CA certificate."""
        return self._directory / "trusted.p12"

    @property
    def java_options(self) -> tuple[str, ...]:
        """The JVM options that make a client trust the CA."""
        prefix = "-Djavax.net.ssl.trustStore"
        return f"{prefix}={self.store}", f"{prefix}Password={_PASSWORD}"

    def trust(self) -> None:
        """Make this process and its children trust the CA."""
        os.environ[TRUSTED_VARIABLE] = str(self.trusted)

    def make(self, java: Path, settings: Settings) -> None:
        """Create the CA on first use, and issue a server certificate for all addresses.

        Raises:
            HadoopError: If Java's keytool is missing or fails.
        """
        self._directory.mkdir(mode=0o700, exist_ok=True)
        authority = self._directory / "authority.p12"
        hosts = [node_host(node) for node in range(max(settings.masters, settings.nodes))]
        names = ",".join(["dns:localhost", *(f"ip:{host}" for host in hosts)])
        request, certificate = self._directory / "server.csr", self._directory / "authority.pem"

        def run(store: Path, command: str, *arguments: object) -> None:
            _keytool(java, command, "-keystore", store, "-storepass", _PASSWORD, *arguments)

        if not authority.exists():
            name = ("-dname", "CN=flowyarn test authority", "-ext", "bc:c")
            run(
                authority,
                "-genkeypair",
                "-alias",
                "ca",
                "-keyalg",
                "RSA",
                "-validity",
                _YEARS,
                *name,
            )
            run(authority, "-exportcert", "-alias", "ca", "-rfc", "-file", certificate)
            run(self.store, "-importcert", "-alias", "ca", "-noprompt", "-file", certificate)
        # Running servers reload the keystore when it changes, so it is replaced in one step.
        new_keys = self._directory / "new-server.p12"
        new_keys.unlink(missing_ok=True)
        server = ("-alias", "server")
        run(new_keys, "-genkeypair", *server, "-keyalg", "RSA", "-dname", "CN=localhost")
        run(new_keys, "-certreq", *server, "-file", request)
        signed = self._directory / "server.pem"
        signing_options = ("-alias", "ca", "-validity", _YEARS, "-ext", f"san={names}", "-rfc")
        run(authority, "-gencert", *signing_options, "-infile", request, "-outfile", signed)
        run(new_keys, "-importcert", "-alias", "ca", "-noprompt", "-file", certificate)
        run(new_keys, "-importcert", *server, "-file", signed)
        account.grant_read_access(new_keys)
        new_keys.replace(self.keys)
        system_bundle = Path(
            ssl.get_default_verify_paths().cafile or "/etc/ssl/certs/ca-certificates.crt"
        )
        system_certificates = (
            system_bundle.read_text()
            if system_bundle.is_file() and system_bundle != self.trusted
            else ""
        )
        self.trusted.write_text(certificate.read_text() + system_certificates)
        authority.chmod(0o600)


def server(authority: Authority) -> dict[str, object]:
    """Return the properties for ssl-server.xml."""
    properties: dict[str, object] = {"ssl.server.keystore.keypassword": _PASSWORD}
    for kind, store in (("keystore", authority.keys), ("truststore", authority.store)):
        properties |= {
            f"ssl.server.{kind}.location": store,
            f"ssl.server.{kind}.password": _PASSWORD,
            f"ssl.server.{kind}.type": "pkcs12",
        }
    return properties


def hdfs(values: Mapping[str, object]) -> dict[str, object]:
    """Return the hdfs-site.xml properties in `values`, extended for HTTPS-only access."""
    return {**with_https_addresses(values), "dfs.http.policy": "HTTPS_ONLY"}


def yarn(values: Mapping[str, object], authority: Authority) -> dict[str, object]:
    """Return the yarn-site.xml properties in `values`, extended for HTTPS-only access."""
    return {
        **with_https_addresses(values),
        "yarn.http.policy": "HTTPS_ONLY",
        # Make containers trust the CA, as the nodes of a corporate cluster would.
        "yarn.nodemanager.admin-env": f"{TRUSTED_VARIABLE}={authority.trusted}",
    }


def with_https_addresses(values: Mapping[str, object]) -> dict[str, object]:
    """Return a copy of `values` with each web server address also under its HTTPS key."""
    properties = dict(values)
    for key, value in values.items():
        for http, https in (
            ("webapp.address", "webapp.https.address"),
            (".http-address", ".https-address"),
            ("datanode.http.address", "datanode.https.address"),
        ):
            if http in key:
                properties[key.replace(http, https)] = value
    return properties


def _keytool(java: Path, *arguments: object) -> None:
    command = [str(java / "bin" / "keytool"), *map(str, arguments)]
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
    except OSError as error:
        raise HadoopError(f"cannot run {command[0]}: {error.strerror}") from error
    if result.returncode != 0:
        last = (result.stdout.strip().splitlines() or ["no output"])[-1]
        raise HadoopError(f"keytool failed: {last}")
