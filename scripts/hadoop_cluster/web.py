"""Web pages by HTTPS only, as many companies have them: an authority of the cluster's own signs.

Whoever uses such pages has to trust it, as the machines of a company trust the company's: Python by
the file that SSL_CERT_FILE names, Java by a key store.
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

#: Names the authorities that Python, and most that uses OpenSSL, trusts.
TRUSTED_VARIABLE = "SSL_CERT_FILE"
_PASSWORD = "changeit"  # Java wants one; the files are the user's own
_YEARS = "3650"


class Authority:
    """The authority of one cluster, and the certificate that all its servers have."""

    def __init__(self, home: Home) -> None:
        self._directory = home.path / "web"

    @property
    def trusted(self) -> Path:
        """Its certificate, with those that this machine trusts anyway."""
        return self._directory / "trusted.pem"

    @property
    def keys(self) -> Path:
        """The servers' key store."""
        return self._directory / "server.p12"

    @property
    def store(self) -> Path:
        """The key store by which Java trusts it."""
        return self._directory / "trusted.p12"

    @property
    def java_options(self) -> tuple[str, ...]:
        """Of whoever asks the servers."""
        prefix = "-Djavax.net.ssl.trustStore"
        return f"{prefix}={self.store}", f"{prefix}Password={_PASSWORD}"

    def trust(self) -> None:
        """Have this process trust it, and its children."""
        os.environ[TRUSTED_VARIABLE] = str(self.trusted)

    def make(self, java: Path, settings: Settings) -> None:
        """Make it on first use, and certificates for all addresses.

        Raises:
            HadoopError: Java's keytool is missing, or fails.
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
        self.keys.unlink(missing_ok=True)
        server = ("-alias", "server")
        run(self.keys, "-genkeypair", *server, "-keyalg", "RSA", "-dname", "CN=localhost")
        run(self.keys, "-certreq", *server, "-file", request)
        signed = self._directory / "server.pem"
        by = ("-alias", "ca", "-validity", _YEARS, "-ext", f"san={names}", "-rfc")
        run(authority, "-gencert", *by, "-infile", request, "-outfile", signed)
        run(self.keys, "-importcert", "-alias", "ca", "-noprompt", "-file", certificate)
        run(self.keys, "-importcert", *server, "-file", signed)
        usual = Path(ssl.get_default_verify_paths().cafile or "/etc/ssl/certs/ca-certificates.crt")
        others = usual.read_text() if usual.is_file() and usual != self.trusted else ""
        self.trusted.write_text(certificate.read_text() + others)
        authority.chmod(0o600)
        account.show(self.keys)


def server(authority: Authority) -> dict[str, object]:
    """ssl-server.xml."""
    found: dict[str, object] = {"ssl.server.keystore.keypassword": _PASSWORD}
    for kind, store in (("keystore", authority.keys), ("truststore", authority.store)):
        found |= {
            f"ssl.server.{kind}.location": store,
            f"ssl.server.{kind}.password": _PASSWORD,
            f"ssl.server.{kind}.type": "pkcs12",
        }
    return found


def hdfs(values: Mapping[str, object]) -> dict[str, object]:
    """Over hdfs-site.xml."""
    return {**by_https(values), "dfs.http.policy": "HTTPS_ONLY"}


def yarn(values: Mapping[str, object], authority: Authority) -> dict[str, object]:
    """Over yarn-site.xml."""
    return {
        **by_https(values),
        "yarn.http.policy": "HTTPS_ONLY",
        # A company's nodes trust its authority.
        "yarn.nodemanager.admin-env": f"{TRUSTED_VARIABLE}={authority.trusted}",
    }


def by_https(values: Mapping[str, object]) -> dict[str, object]:
    """The same, with the addresses of web servers under their other names, too."""
    found = dict(values)
    for key, value in values.items():
        for http, https in (
            ("webapp.address", "webapp.https.address"),
            (".http-address", ".https-address"),
            ("datanode.http.address", "datanode.https.address"),
        ):
            if http in key:
                found[key.replace(http, https)] = value
    return found


def _keytool(java: Path, *arguments: object) -> None:
    command = [str(java / "bin" / "keytool"), *map(str, arguments)]
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
    except OSError as error:
        raise HadoopError(f"{command[0]} cannot be run: {error.strerror}") from error
    if done.returncode != 0:
        last = (done.stdout.strip().splitlines() or ["it said nothing"])[-1]
        raise HadoopError(f"keytool failed: {last}")
