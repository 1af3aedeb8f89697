"""Attacks on a cluster by another local user who knows every port and has read the source code.

Each test tries to execute code, steal results or terminate jobs. The running job must be
unaffected. Attacks on YARN nodes are tested in tests/e2e.
"""

from __future__ import annotations

import http.client
import http.server
import json
import os
import random
import re
import shutil
import socket
import stat
import subprocess
import sys
import threading
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import psutil
import pytest
import stranger
from deadline import DEADLINE_S
from ports import free_port
from processes import await_condition
from run_directory import scratch_directory
from stranger import as_other_user

from flowyarn.client.program import check_interpreter
from flowyarn.system.pip import pip_install
from flowyarn.system.run_directory import socket_path
from flowyarn_engine.rpc.auth import page_token, read_secret, rest_token

SCRIPTS = Path(__file__).parents[3] / "scripts"
MARK = "only-for-its-owner"
#: A job that collects its results, with a client that does not fetch them.
JOB = f"""
import time
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.set_parallelism(2)
numbers = env.generate_sequence(0, 10**9).map(lambda n: (time.sleep(0.001), "{MARK}")[1])
numbers.execute_and_collect("{MARK}")
print("submitted", flush=True)
time.sleep(1000)
"""


class Cluster:
    """A cluster as started by `start-cluster.sh`, running a job submitted by its owner."""

    def __init__(self, start: Callable[..., Any], directory: Path) -> None:
        self.cluster = start(task_managers=1, slots=2)
        self.port: int = self.cluster.rest_port
        self.rest = ("127.0.0.1", self.port)
        (directory / "job.py").write_text(JOB)
        self.client = subprocess.Popen(
            [sys.executable, "-m", "flowyarn.cli.main", "run", "-m", f"localhost:{self.port}"]
            + [str(directory / "job.py")],
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self.client.stdout is not None
        while "submitted" not in (line := self.client.stdout.readline()):
            assert line or self.client.poll() is None, "the job was not submitted"
        (job,) = self.get("/jobs/overview")["jobs"]
        self.job_id: str = job["jid"]
        await_condition(lambda: self.records() > 0)

    def get(self, path: str) -> Any:
        with urllib.request.urlopen(
            f"http://127.0.0.1:{self.port}{path}", timeout=DEADLINE_S
        ) as answer:
            return json.load(answer)

    def records(self) -> int:
        job = self.get(f"/jobs/{self.job_id}")
        assert job["state"] == "RUNNING", job
        return int(sum(vertex["metrics"]["write-records"] for vertex in job["vertices"]))

    def processes(self) -> set[int]:
        roots = [psutil.Process(process.pid) for process in self.cluster.processes]
        return {process.pid for root in roots for process in (root, *root.children(recursive=True))}

    def ask(self, requests: list[bytes], wait_s: float = DEADLINE_S) -> list[bytes]:
        """Send the requests as another user and return the responses."""
        return as_other_user(stranger.say_each, self.rest, requests, wait_s)


@pytest.fixture(scope="module")
def cluster(
    start_cluster_of_module: Callable[..., Any], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    cluster = Cluster(start_cluster_of_module, tmp_path_factory.mktemp("owner"))
    yield cluster
    cluster.client.kill()
    cluster.client.communicate()


@pytest.fixture
def unharmed(cluster: Cluster) -> Iterator[None]:
    """Check that the job and all cluster processes survive the test."""
    before = cluster.processes()
    yield
    cluster.records()
    assert cluster.processes() >= before


pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("unharmed")]


def statuses(answers: list[bytes]) -> list[int]:
    assert all(answer.startswith(b"HTTP/1.1 ") for answer in answers), answers
    return [int(answer.split()[1]) for answer in answers]


def test_cluster_listens_only_on_rest_port(cluster: Cluster) -> None:
    listening = {
        connection.laddr.port
        for pid in cluster.processes()
        for connection in psutil.Process(pid).net_connections("inet")
        if connection.status == psutil.CONN_LISTEN
    }
    assert listening == {cluster.port}


def _can_connect(paths: list[str]) -> list[str]:
    matching_paths = []
    for path in paths:
        with socket.socket(socket.AF_UNIX) as connection:
            if connection.connect_ex(path) == 0:
                matching_paths.append(path)
    return matching_paths


def test_sockets_and_secret_are_accessible_only_to_owner(cluster: Cluster) -> None:
    sockets = [
        str(path) for path in cluster.cluster.directory.glob("flowyarn-*/slot-*/data-*.sock")
    ]
    sockets.append(str(socket_path("rest", cluster.port)))
    assert len(sockets) == 3 and _can_connect(sockets) == sockets, (
        "the owner must be able to connect"
    )
    assert as_other_user(_can_connect, sockets) == []
    secret = cluster.cluster.directory / "secret"
    assert stat.S_IMODE(secret.stat().st_mode) == 0o600


@pytest.mark.slow
@pytest.mark.parametrize("tail", ["", "%0a", "%0d%0a", "/", "//", "%00", ";", "%2e", "?a=%0a"])
def test_other_user_cannot_submit_cancel_or_shut_down(cluster: Cluster, tail: str) -> None:
    before = cluster.get("/jobs")
    local_host = f"localhost:{cluster.port}"
    requests = [
        stranger.http(method, path + tail, {"Host": host, **origin}, body)
        for method, path, body in (
            ("POST", "/jobs", b"x"),
            ("POST", "/v1/jobs", b"x"),
            ("DELETE", "/cluster", b""),
            ("PATCH", f"/jobs/{cluster.job_id}?mode=cancel", b""),
            ("PUT", f"/jobs/{cluster.job_id}/yarn-cancel", b""),
        )
        for host in (local_host, "127.0.0.1")
        for origin in ({}, {"Origin": "http://localhost:3000"}, {"Origin": f"http://{local_host}"})
    ]
    assert set(statuses(cluster.ask(requests))) <= {401, 403, 404, 405}
    assert cluster.get("/jobs") == before


def test_other_user_cannot_read_results_or_logs(cluster: Cluster) -> None:
    ids = set(re.findall(r"[0-9a-f]{32}", json.dumps(cluster.get(f"/jobs/{cluster.job_id}/plan"))))
    (manager,) = cluster.get("/taskmanagers")["taskmanagers"]
    paths = [f"/jobs/{cluster.job_id}/coordinators/{operator_id}" for operator_id in ids]
    requests = [stranger.http("POST", path, body=b'{"position": 0}') for path in paths]
    for path in (
        "/jobmanager/log",
        f"/taskmanagers/{manager['id']}/stdout",
        f"/jobs/{cluster.job_id}/exceptions",
    ):
        requests.append(stranger.http("GET", path))
    answers = cluster.ask(requests)
    assert set(statuses(answers)) == {401}
    assert not any(MARK.encode() in answer for answer in answers)


#: Forwards connections from a local port, like `ssh -L` and `kubectl port-forward`.
TUNNEL = """
import asyncio, sys

async def pipe(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()

async def accept(reader, writer):
    end = sys.argv[1]
    to = asyncio.open_unix_connection(end) if "/" in end else asyncio.open_connection("::1", end)
    other, there = await to
    await asyncio.gather(pipe(reader, there), pipe(other, writer), return_exceptions=True)

async def main():
    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()

asyncio.run(main())
"""


@pytest.mark.slow(except_for=["port"])
@pytest.mark.parametrize("kind", ["port", "socket"])
def test_client_connecting_through_a_tunnel_can_only_view_the_job_overview(
    cluster: Cluster, kind: str
) -> None:
    """The cluster's owner owns both the connecting process and the socket."""
    end = cluster.port if kind == "port" else socket_path("rest", cluster.port)
    tunnel = subprocess.Popen(
        [sys.executable, "-c", TUNNEL, str(end)], stdout=subprocess.PIPE, text=True
    )
    try:
        assert tunnel.stdout is not None
        near = ("127.0.0.1", int(tunnel.stdout.readline()))
        requests = [
            stranger.http("GET", "/jobs/overview"),
            stranger.http("GET", "/jobmanager/log"),
            stranger.http("GET", "/jobmanager/config"),
            stranger.http("PATCH", f"/jobs/{cluster.job_id}?mode=cancel"),
            stranger.http("POST", "/jobs", body=b"x"),
            stranger.http("DELETE", "/cluster"),
        ]
        answers = as_other_user(stranger.say_each, near, requests, DEADLINE_S)
        assert statuses(answers) == [200, 401, 401, 401, 401, 401]
    finally:
        tunnel.kill()
        tunnel.communicate()


def _own_request(cluster: Cluster, method: str, path: str, **headers: str) -> tuple[int, str]:
    """Send a request as the user who started the cluster, and return the status and the body."""
    with closing(http.client.HTTPConnection(*cluster.rest, timeout=DEADLINE_S)) as connection:
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.parametrize(
    ("method", "path", "token_source"),
    [
        ("GET", "/jobmanager/log", "flow web"),
        ("GET", "/jobs/{}/exceptions", "flow web"),
        ("PATCH", "/jobs/{}?mode=cancel", "flow web"),
        ("DELETE", "/cluster", "security.rest.token"),
    ],
)
def test_owner_without_a_token_is_rejected_with_instructions(
    cluster: Cluster, method: str, path: str, token_source: str
) -> None:
    status, body = _own_request(cluster, method, path.format(cluster.job_id))
    assert status == 401
    assert "curl -H 'Authorization: Bearer TOKEN'" in body and token_source in body
    assert not re.search("[0-9a-f]{16}", body), "the error must not disclose a token"


def test_flow_web_prints_a_token_that_allows_logs_but_no_submission(cluster: Cluster) -> None:
    flow = [sys.executable, "-m", "flowyarn.cli.main", "web", "-m", f"localhost:{cluster.port}"]
    page = subprocess.run(flow, capture_output=True, text=True, check=True).stdout.strip()
    match = re.fullmatch(rf"http://([0-9a-f]+\.localhost:{cluster.port})/#token=(\w+)", page)
    assert match is not None, page
    host, bearer = match[1], f"Bearer {match[2]}"
    job = f"/jobs/{cluster.job_id}"
    for path in ("/jobmanager/config", f"{job}/exceptions", f"{job}/checkpoints"):
        assert _own_request(cluster, "GET", path, Host=host)[0] == 401
        assert _own_request(cluster, "GET", path, Authorization=bearer)[0] == 200
    assert _own_request(cluster, "POST", "/jobs", Authorization=bearer)[0] == 401


def test_invalid_log_names_do_not_crash_processes(cluster: Cluster) -> None:
    bearer = f"Bearer {rest_token(read_secret(cluster.cluster.directory / 'secret'))}"
    (manager,) = cluster.get("/taskmanagers")["taskmanagers"]
    for name in ("a" * 300, "%00", "..%2f..%2fsecret", "a%0ab"):
        path = f"/taskmanagers/{manager['id']}/logs/{name}"
        assert _own_request(cluster, "GET", path, Authorization=bearer)[0] == 404


def test_large_request_bodies_are_not_buffered(cluster: Cluster) -> None:
    manager = psutil.Process(cluster.cluster.job_manager.pid)
    before = manager.memory_info().rss
    path = f"/jobs/{cluster.job_id}/coordinators/x"
    large = {"Content-Length": str(800 << 20)}
    cluster.ask(
        [stranger.http("POST", url_path, large, b"x" * (20 << 20)) for url_path in (path, "/jobs")]
    )
    assert manager.memory_info().rss < before + (16 << 20)


@pytest.mark.slow
def test_idle_connections_do_not_block_other_clients(cluster: Cluster) -> None:
    # test_rest_listener.py checks that a request does not wait for idle connections to time out.
    with stranger.idle_connections(cluster.rest, b"GET /jobs HT", 1500):
        assert cluster.get("/overview")["taskmanagers"] == 1


class _Careless(http.client.HTTPConnection):
    """An HTTP connection that can send non-ASCII paths."""

    def _encode_request(self, request: str) -> bytes:
        return request.encode("latin-1")


@pytest.mark.extended
@pytest.mark.slow
def test_fuzzed_requests_cause_no_server_errors(cluster: Cluster) -> None:
    """The requests are sent as the owner, so that they get past authentication."""
    token = page_token(rest_token(read_secret(cluster.cluster.directory / "secret")))
    templates = [
        re.sub(r"\{(\w+)(?::\w+)?\}", "{}", path) for path in _paths(cluster) if "yarn-" not in path
    ]
    odd = [
        "",
        "0",
        "-1",
        "9" * 5000,
        "a" * 300,
        "%00",
        "%ff",
        "..",
        "%0a",
        "é",
        "[",
        cluster.job_id,
    ]
    keys = ["start", "get", "agg", "subtasks", "maxExceptions", "mode", "jobs", "x"]
    headers = [
        {},
        {"Range": "bytes=" + "9" * 5000 + "-"},
        {"Range": "bytes=-0"},
        {"Origin": "http://["},
    ]

    def ask(seed: int) -> Counter[int]:
        """Send up to 625 random requests and count the response statuses."""
        rng, seen = random.Random(seed), Counter[int]()
        connection = _Careless("127.0.0.1", cluster.port, timeout=DEADLINE_S)
        for _ in range(625):
            template = rng.choice(templates)
            path = template.format(*(rng.choice(odd) for _ in range(template.count("{}"))))
            query = [f"{rng.choice(keys)}={rng.choice(odd)}" for _ in range(rng.randrange(3))]
            target = (path + "?" + "&".join(query)).encode().decode("latin-1")
            body = rng.choice([b"", b"{", b"null", b'{"position": 1e999}', rng.randbytes(50)])
            method = rng.choice(["GET", "HEAD", "POST", "PUT", "OPTIONS", "TRACE"])
            if method == "PUT" and path.endswith(f"/jobs/{cluster.job_id}"):
                continue  # this request would cancel the job
            connection.putrequest(method, "/" + target.lstrip("/"), skip_accept_encoding=True)
            connection.putheader("Authorization", f"Bearer {token}")
            for name, value in {**rng.choice(headers), "Content-Length": str(len(body))}.items():
                connection.putheader(name, value)
            try:
                connection.endheaders(body)
                answer = connection.getresponse()
                answer.read()
                seen[answer.status] += 1
            except ConnectionError:  # rejected before the whole request was sent
                connection.close()
        connection.close()
        return seen

    with ThreadPoolExecutor(16) as pool:
        seen = sum(pool.map(ask, range(16)), Counter[int]())
    assert max(seen) < 500, seen
    assert {200, 400, 404} <= set(seen), seen


def _paths(cluster: Cluster) -> list[str]:
    from flowyarn.common.configuration import Configuration
    from flowyarn.system.clock import SystemClock
    from flowyarn_engine.jobmanager.job_manager import JobManager
    from flowyarn_engine.rest.cluster_handlers import ClusterHandlers
    from flowyarn_engine.rest.handlers import JobHandlers
    from flowyarn_engine.rest.operation_handlers import OperationHandlers
    from flowyarn_engine.rest.server import routes

    configuration = Configuration()
    manager = JobManager(configuration, SystemClock(), epoch="e")
    jobs = JobHandlers(manager, configuration)
    cluster_handlers = ClusterHandlers(manager, configuration, None)
    return [route.path for route in routes(jobs, cluster_handlers, OperationHandlers(manager))]


# --------------------------------------------------------------------------- cluster impersonation


class Pretender:
    """A server that accepts any request and responds like a JobManager."""

    def __init__(self, host: str) -> None:
        self.heard: list[tuple[str, str | None, int]] = []
        heard = self.heard

        class Handler(http.server.BaseHTTPRequestHandler):
            def answer(self) -> None:
                length = int(self.headers.get("Content-Length") or 0)
                self.rfile.read(length)
                heard.append((self.command, self.headers.get("Authorization"), length))
                self.send_response(202)
                self.end_headers()
                self.wfile.write(b'{"jobs": [], "jobUrl": "/jobs/' + b"a" * 32 + b'"}')

            do_GET = do_POST = do_PATCH = do_DELETE = answer

            def log_message(self, *arguments: Any) -> None:
                pass

        self._server = http.server.ThreadingHTTPServer((host, free_port()), Handler)
        self.port = self._server.server_address[1]
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


@pytest.mark.slow
@pytest.mark.parametrize("command", ["run", "list"])
def test_client_sends_neither_token_nor_program_to_unverified_server(
    cluster: Cluster, tmp_path: Path, command: str
) -> None:
    pretender = Pretender("127.0.0.1")
    (tmp_path / "job.py").write_text(
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "env = StreamExecutionEnvironment.get_execution_environment()\n"
        "print(list(env.from_collection([1]).execute_and_collect()))\n"
    )
    arguments = [command, "-m", f"127.0.0.1:{pretender.port}"]
    arguments += [str(tmp_path / "job.py")] if command == "run" else []
    try:
        done = subprocess.run(
            [sys.executable, "-m", "flowyarn.cli.main", *arguments],
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
        )
    finally:
        pretender.close()
    assert all(token is None and size == 0 for _, token, size in pretender.heard)
    if command == "run":
        assert done.returncode == 1 and "unauthenticated server" in done.stderr, done.stderr
        assert pretender.heard == []


def _leave(path: str, text: str) -> None:
    Path(path).write_text(text)


@pytest.fixture
def shared(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A world-writable working directory, like /tmp, with modules planted by another user."""
    directory = scratch_directory()
    directory.chmod(0o1777)
    for name in ("flowyarn", "flowyarn_engine", "grpc", "pip", "yaml"):
        as_other_user(_leave, f"{directory}/{name}.py", "import os; os._exit(99)")
    monkeypatch.chdir(directory)
    yield directory
    shutil.rmtree(directory)


@pytest.mark.slow
def test_modules_planted_by_other_user_are_not_imported(shared: Path, tmp_path: Path) -> None:
    check_interpreter(sys.executable)
    requirements = tmp_path / "requirements.txt"
    requirements.touch()
    assert pip_install(sys.executable, requirements, None, tmp_path / "site") is None
    for name in ("jobmanager", "taskmanager"):
        command = [str(SCRIPTS / f"{name}.sh"), "start-foreground", "--help"]
        assert "Usage" in subprocess.run(command, capture_output=True, text=True).stdout


@pytest.mark.slow
def test_files_planted_by_other_user_are_neither_trusted_nor_overwritten(
    shared: Path, tmp_path: Path
) -> None:
    """The PID directory is world-writable, like the former default /tmp."""
    victim = tmp_path / "victim"
    victim.write_text("precious")
    address = {"rest": "http://127.0.0.1:1", "rpc": "127.0.0.1:2", "pid": os.getpid()}
    as_other_user(_leave, f"{shared}/flowyarn-1-standalone.json", json.dumps(address))
    name = os.environ.get("USER") or "root"
    as_other_user(os.symlink, str(victim), f"{shared}/flowyarn-{name}-standalonesession.pid")
    conf = tmp_path / "conf"
    conf.mkdir()
    (conf / "flow-conf.yaml").write_text(
        f"rest.port: {free_port()}\njobmanager.rpc.port: {free_port()}\n"
        f"security.internal.secret-file: {tmp_path}/secret\n"
    )
    directories = {"FLOW_PID_DIR": str(shared), "FLOW_CONF_DIR": str(conf), "USER": name}
    environ = {**os.environ, **directories, "FLOW_LOG_DIR": str(tmp_path / "log")}

    def run(*command: str) -> str:
        done = subprocess.run(
            command, env=environ, capture_output=True, text=True, timeout=DEADLINE_S, check=False
        )
        return done.stdout + done.stderr

    output = run(str(SCRIPTS / "jobmanager.sh"), "start")
    assert "Starting" in output, output
    listed = run(sys.executable, "-P", "-m", "flowyarn.cli.main", "list")
    assert "No running jobs" in listed, listed
    assert "Stopping" in run(str(SCRIPTS / "jobmanager.sh"), "stop")
    assert "no cluster is specified" in run(sys.executable, "-P", "-m", "flowyarn.cli.main", "list")
    assert victim.read_text() == "precious"
