import re
import socket
import subprocess
import sys
import threading

import pytest
from ports import free_port

from flowyarn.client.rest_client import RestClient, parse_address
from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    JobNotFoundError,
    UsageError,
)
from flowyarn_engine.rpc.auth import page_token


@pytest.mark.parametrize(
    ("address", "meant"),
    [
        ("host", "https://host:8081"),
        ("host:6123", "https://host:6123"),
        ("localhost", "http://localhost:8081"),
        ("http://host/", "http://host:8081"),
        ("https://host/proxy/app/", "https://host:443/proxy/app"),
        ("[::1]:99", "http://[::1]:99"),
    ],
)
def test_parse_address_normalizes_to_url(address, meant):
    assert parse_address(address) == meant


@pytest.mark.parametrize(
    "address", ["", "host:port", "ftp://host", "http://host?x=1", "host:99999"]
)
def test_invalid_address_raises_usage_error(address):
    with pytest.raises(UsageError, match="invalid JobManager address"):
        parse_address(address)


@pytest.mark.parametrize(
    ("host", "bound_host"), [("c0ffee.localhost", "c0ffee.localhost"), ("localhost", "")]
)
def test_web_ui_token_is_bound_only_to_a_random_host_name(tmp_path, host, bound_host):
    page = f"http://{host}:8081"
    client = RestClient("localhost", socket_path=tmp_path / "socket", token="t", page=page)
    assert client.web_address() == f"{page}/#token={page_token('t', bound_host)}"


def test_requests_use_v1_prefix_and_bearer_token(cluster):
    cluster.answers["GET", "/v1/jobs"] = 200, {"jobs": []}
    client = RestClient(cluster.address, trusted_token="secret")
    assert client.get("/jobs") == {"jobs": []}
    (method, path, headers, _), *_ = cluster.requests
    assert (method, path, headers["Authorization"]) == ("GET", "/v1/jobs", "Bearer secret")


def test_job_is_submitted_as_multipart(cluster):
    cluster.answers["POST", "/v1/jobs"] = 202, {"jobUrl": "/jobs/abc"}
    digest = "ab" * 32
    client = RestClient(cluster.address, socket_path=cluster.socket_path)
    request_parts = client.submit(b"graph\r\n--x", {digest: b"\x00blob"})
    assert request_parts == "/jobs/abc"
    _, _, headers, body = cluster.requests[-1]
    boundary = headers["Content-Type"].split("boundary=")[1].encode()
    parts = body.split(b"--" + boundary)[1:-1]
    request_parts = {
        re.search(rb'name="([^"]+)"', head)[1].decode(): data.removesuffix(b"\r\n")
        for head, data in (part.split(b"\r\n\r\n", 1) for part in parts)
    }
    assert request_parts == {"jobgraph": b"graph\r\n--x", f"blob-{digest}": b"\x00blob"}


def test_job_is_not_sent_to_cluster_of_another_version(cluster):
    cluster.answers["GET", "/v1/config"] = 200, {"flink-version": "0.1.0"}
    with pytest.raises(ClusterError, match="the cluster runs flowyarn 0.1.0, but this client"):
        RestClient(cluster.address, socket_path=cluster.socket_path).submit(b"", {})
    assert [method for method, *_ in cluster.requests] == ["GET"]


def test_program_is_not_sent_to_unauthenticated_server(cluster):
    cluster.answers["GET", "/v1/jobs"] = 200, {"jobs": []}
    client = RestClient(cluster.address)
    assert client.get("/jobs") == {"jobs": []}
    for send in (lambda: client.submit(b"", {}), lambda: client.post("/jobs/x/coordinators/y")):
        with pytest.raises(AuthenticationError, match="unauthenticated server"):
            send()
    assert [method for method, *_ in cluster.requests] == ["GET"]


def test_http_error_statuses_map_to_flowyarn_errors(cluster):
    client = RestClient(cluster.address, socket_path=cluster.socket_path)
    cluster.answers["GET", "/v1/jobs/ff"] = 404, {"errors": ["Job ff not found"]}
    with pytest.raises(JobNotFoundError, match="job ff.* not found on the cluster"):
        client.get("/jobs/ff")
    cluster.answers["GET", "/v1/x"] = 401, {"errors": ["who are you"]}
    with pytest.raises(AuthenticationError) as caught:
        client.get("/x")
    assert caught.value.detail == "who are you"
    cluster.answers["POST", "/v1/jobs"] = 400, {"errors": ["too big", "by far\nHint: less"]}
    with pytest.raises(ClusterError, match="too big") as caught:
        client.post("/jobs")
    assert (caught.value.detail, caught.value.hint) == ("by far", "less")
    cluster.answers["GET", "/v1/y"] = 500, b"oops"
    with pytest.raises(ClusterError, match="oops"):
        client.get("/y")


def test_closed_port_raises_cluster_unreachable():
    address = f"127.0.0.1:{free_port()}"
    with pytest.raises(ClusterUnreachableError, match=re.escape(address)) as caught:
        RestClient(address).get("/jobs")
    assert "refused" in caught.value.detail and "flow cluster start" in caught.value.hint


def test_unknown_host_raises_cluster_unreachable():
    with pytest.raises(ClusterUnreachableError, match="nowhere.invalid"):
        RestClient("nowhere.invalid").get("/jobs")


def test_unresponsive_server_times_out():
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        client = RestClient(f"127.0.0.1:{silent.getsockname()[1]}", timeout_s=0.05)
        with pytest.raises(ClusterUnreachableError) as caught:
            client.get("/jobs")
    assert "no response" in caught.value.detail


def test_rest_port_is_discovered_through_rpc_port(cluster):
    cluster.answers["GET", "/v1/jobs"] = 200, {"jobs": []}
    urls = []

    def find(url):
        urls.append(url)
        return int(cluster.address.rpartition(":")[2])

    with socket.socket() as rpc:
        rpc.bind(("127.0.0.1", 0))
        rpc.listen()

        def slam():
            connection, _ = rpc.accept()
            connection.recv(100)
            connection.sendall(b"\x00\x00\x06\x04\x00\x00\x00\x00\x00")
            connection.close()

        thread = threading.Thread(target=slam)
        thread.start()
        address = f"127.0.0.1:{rpc.getsockname()[1]}"
        client = RestClient(address, find=find)
        assert client.get("/jobs") == {"jobs": []}
        thread.join()
    assert urls == [f"http://{address}"]
    assert client.url == f"http://{cluster.address}"


def test_client_imports_no_heavy_modules():
    program = (
        "import sys, flowyarn.client.rest_client, flowyarn.client.connect; "
        "sys.exit(any(m in sys.modules for m in ('grpc', 'pyarrow', 'google', 'numpy')))"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


@pytest.mark.parametrize("answer", [{"hello": "world"}, b"<html>"])
def test_response_from_a_server_that_is_not_a_job_manager_raises_cluster_error(cluster, answer):
    cluster.answers["GET", "/v1/jobs/overview"] = 200, answer
    with pytest.raises(ClusterError, match="is not a flowyarn JobManager"):
        RestClient(cluster.address).get("/jobs/overview")["jobs"]
