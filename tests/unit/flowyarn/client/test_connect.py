"""Tests for the client's address resolution, server authentication and token handling."""

import asyncio
import datetime
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from ports import free_port

from flowyarn.client.connect import connect
from flowyarn.errors import AuthenticationError, ClusterError, ClusterUnreachableError
from flowyarn.version import __version__
from flowyarn_engine.rpc.auth import rest_token
from flowyarn_engine.rpc.certificates import issue_certificates, load_identity
from flowyarn_engine.rpc.grpc_link import ControlServer


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.setenv("FLOW_PID_DIR", str(tmp_path))
    monkeypatch.delenv("HOME", raising=False)
    return tmp_path


@pytest.fixture
def secret(directory):
    """Return a function that creates a secret file."""

    def secret(letter):
        path = directory / f"secret-{letter}"
        path.write_text(letter * 32)
        path.chmod(0o600)
        return str(path)

    return secret


def test_configured_rest_address_takes_precedence_over_local_cluster(directory, job_manager):
    assert connect({}).url == "http://localhost:8081"
    assert connect({"jobmanager.rpc.address": "master"}).url == "https://master:8081"
    here = {"rest": "http://127.0.0.1:1", "rpc": "127.0.0.1:2", "pid": job_manager}
    (directory / "flowyarn-1-standalone.json").write_text(json.dumps(here))
    assert connect({"jobmanager.rpc.address": "master"}).url == "http://127.0.0.1:1"
    assert connect({"rest.address": "h", "rest.port": "9"}).url == "https://h:9"
    plain = {"rest.address": "h", "rest.port": "9", "security.ssl.rest.enabled": "false"}
    assert connect(plain).url == "http://h:9"
    proxy = {"rest.address": "https://h/proxy", "rest.port": "9"}
    assert connect(proxy).url == "https://h:443/proxy"


def test_local_cluster_of_the_current_user_is_reached_through_a_unix_socket(cluster):
    cluster.answers["POST", "/v1/x"] = 200, {}
    host, port = cluster.address.split(":")
    for name in (host, "localhost"):
        connect({"rest.address": name, "rest.port": port}).post("/x")
    assert ["Authorization" in headers for _, _, headers, _ in cluster.requests] == [False, False]


@pytest.mark.parametrize("method", ["get", "post"])
def test_client_finds_the_unix_socket_of_a_standby_that_becomes_the_leader(cluster, method):
    """A standby listens only on its port, which a stale ZooKeeper node can still name."""
    cluster.answers["GET", "/v1/x"] = [(401, {"errors": ["no token"]}), (200, {})]
    cluster.answers["POST", "/v1/x"] = 200, {}
    hidden = cluster.socket_path.rename(cluster.socket_path.with_suffix(".away"))
    client = connect({"rest.address": cluster.address})
    hidden.rename(cluster.socket_path)
    getattr(client, method)("/x")
    assert cluster.requests[-1][2]["Host"] == "localhost"  # a request to the port names the port


def test_version_is_checked_after_a_standby_has_become_the_leader(cluster):
    cluster.answers["GET", "/v1/config"] = 200, {"flink-version": "0.0.1"}
    hidden = cluster.socket_path.rename(cluster.socket_path.with_suffix(".away"))
    client = connect({"rest.address": cluster.address})
    hidden.rename(cluster.socket_path)
    with pytest.raises(ClusterError, match="runs flowyarn 0.0.1"):
        client.submit(b"program", {})


def test_port_that_another_server_names_does_not_lead_to_the_unix_socket(cluster):
    client = connect({"rest.address": f"127.0.0.1:{free_port()}"})
    client.url = f"http://{cluster.address}"  # as after the lookup of a REST port by an RPC port
    with pytest.raises(AuthenticationError, match="unauthenticated server"):
        client.post("/x")


def test_rejection_through_the_unix_socket_is_final(cluster):
    cluster.answers["GET", "/v1/x"] = 401, {"errors": ["no token"]}
    with pytest.raises(AuthenticationError, match="rejected the request"):
        connect({"rest.address": cluster.address}).get("/x")
    assert len(cluster.requests) == 1


class Https:
    """An HTTPS server that records the Authorization headers of requests in `tokens`."""

    def __init__(self, certificate, key):
        self.tokens = tokens = []

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                tokens.append(self.headers.get("Authorization"))
                # Closing the connection before the client has sent the body would break its pipe.
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps({"jobUrl": "", "flink-version": __version__}).encode())

            do_POST = do_GET

            def log_message(self, *args):
                pass

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        load_identity(context, certificate, key)
        self._server = HTTPServer(("127.0.0.1", 0), Handler)
        self._server.handle_error = lambda *args: None  # ignore client disconnects
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.address = f"https://127.0.0.1:{self._server.server_address[1]}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))
        self._thread.start()

    def __enter__(self):
        return self

    def __exit__(self, *args):
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


def test_bearer_token_is_sent_only_to_a_cluster_that_shares_the_client_secret(secret):
    cluster = issue_certificates(b"a" * 32)
    with Https(cluster.certificate, cluster.key) as server:
        options = {"rest.address": server.address, "security.internal.secret-file": secret("a")}
        connect(options).get("/jobs")
        assert server.tokens == [f"Bearer {rest_token(b'a' * 32)}"]
        for other in ({"security.internal.secret-file": secret("b")}, {"security.rest.token": "t"}):
            with pytest.raises(
                AuthenticationError, match="cannot verify the identity of the server"
            ):
                connect({"rest.address": server.address} | other).get("/jobs")
        assert len(server.tokens) == 1


def test_client_sends_no_bearer_token_or_user_code_over_plain_http_by_default(secret):
    from rest_server import FakeCluster

    cluster = FakeCluster()
    cluster.answers["GET", "/v1/jobs"] = 200, {}
    cluster.socket_path.rename(cluster.socket_path.with_suffix(".away"))  # untrusted: no socket
    try:
        values = {"rest.address": f"http://{cluster.address}"}
        values["security.internal.secret-file"] = secret("a")
        client = connect(values)
        assert client.get("/jobs") == {}
        with pytest.raises(AuthenticationError, match="unauthenticated server"):
            client.submit(b"program", {})
        connect(values | {"security.ssl.rest.enabled": "false"}).get("/jobs")
        tokens = [headers.get("Authorization") for _, _, headers, _ in cluster.requests]
        assert tokens == [None, f"Bearer {rest_token(b'a' * 32)}"]
    finally:
        cluster.socket_path.with_suffix(".away").rename(cluster.socket_path)
        cluster.close()


def believed_by_all(name, directory, monkeypatch):
    """Return a certificate for host `name` that clients in the test trust, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    called = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now = datetime.datetime.now(datetime.UTC)
    certificate = (
        x509.CertificateBuilder(called, called, key.public_key(), 1)
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), False)
        .sign(key, hashes.SHA256())
        .public_bytes(Encoding.PEM)
    )
    (directory / "believed.pem").write_bytes(certificate)
    monkeypatch.setenv("SSL_CERT_FILE", str(directory / "believed.pem"))
    return certificate, key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def test_rpc_server_cannot_redirect_client_to_another_host(directory, monkeypatch):
    """The other host would authenticate with its own certificate and receive the program."""
    with Https(*believed_by_all("localhost", directory, monkeypatch)) as elsewhere:
        url = elsewhere.address.replace("127.0.0.1", "localhost")
        connect({"rest.address": url}).submit(b"program", {})  # the intended recipient
        assert len(elsewhere.tokens) == 2  # the version check and the job

        async def mislead():
            rpc = ControlServer(
                secret=b"", epoch="e", accept=None, blobs=None, rest_url=lambda: url
            )
            port = rpc.listen("127.0.0.1", 0, None)
            await rpc.start()
            try:
                client = connect({"rest.address": f"127.0.0.1:{port}"})
                with pytest.raises(ClusterUnreachableError):
                    await asyncio.to_thread(client.get, "/jobs")
                with pytest.raises(AuthenticationError, match="unauthenticated server"):
                    await asyncio.to_thread(client.submit, b"program", {})
            finally:
                await rpc.stop(0.1)

        asyncio.run(mislead())
        assert len(elsewhere.tokens) == 2


def test_closed_port_raises_cluster_unreachable(secret):
    address = f"https://127.0.0.1:{free_port()}"
    with pytest.raises(ClusterUnreachableError, match="cannot be reached"):
        connect({"rest.address": address}).get("/jobs")
