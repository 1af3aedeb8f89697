"""A standalone cluster of real processes, for tests that need one."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from database_server import DatabaseServer
from hive import MetastoreServer
from kafka_server import KafkaServer
from ports import free_port
from services import SearchServer, Service, service_folder
from standalone import StandaloneCluster

from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.hadoop.hdfs import filesystem

SCRIPTS = Path(__file__).parents[2] / "scripts"


@pytest.fixture
def unused_port() -> Callable[[], int]:
    return free_port


@pytest.fixture(scope="module")
def start_cluster_of_module() -> Iterator[Callable[..., StandaloneCluster]]:
    yield from _starter()


@pytest.fixture
def start_cluster() -> Iterator[Callable[..., StandaloneCluster]]:
    yield from _starter()


def _starter() -> Iterator[Callable[..., StandaloneCluster]]:
    """Starts clusters, `start_cluster(task_managers=1, slots=2)`, and stops them in the end."""
    started: list[StandaloneCluster] = []
    with pytest.MonkeyPatch.context() as patch:

        def start(*, task_managers: int, slots: int, options: str = "") -> StandaloneCluster:
            cluster = StandaloneCluster(task_managers, slots, options)
            started.append(cluster)
            # Clients find the cluster's secret there.
            patch.setenv("FLOW_CONF_DIR", str(cluster.folder / "conf"))
            return cluster

        yield start
    for cluster in started:
        cluster.stop()


class Everywhere:
    """Runs programs embedded at 1, embedded at 2 and on a standalone cluster of 2 x 1.

    A program takes an environment and gives the stream whose records are compared.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.rest_port = free_port()
        (folder / "conf").mkdir(parents=True)
        (folder / "conf" / "flow-conf.yaml").write_text(
            f"jobmanager.rpc.port: {free_port()}\nrest.port: {self.rest_port}\n"
            "taskmanager.numberOfTaskSlots: 1\n"
            f"security.internal.secret-file: {folder}/secret\n"
        )

    def start(self) -> None:
        self.script("jobmanager", "start")
        for _ in range(2):
            self.script("taskmanager", "start")

    def stop(self) -> None:
        self.script("taskmanager", "stop-all")
        self.script("jobmanager", "stop-all")
        shutil.rmtree(self.folder)

    def script(self, name: str, action: str) -> None:
        folders = {f"FLOW_{one}_DIR": str(self.folder / one.lower()) for one in ("CONF", "LOG")}
        environ = {**os.environ, **folders, "FLOW_PID_DIR": str(self.folder)}
        command = [str(SCRIPTS / f"{name}.sh"), action]
        done = subprocess.run(command, env=environ, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr

    def environments(self) -> Iterator[StreamExecutionEnvironment]:
        for parallelism in (1, 2):
            env = StreamExecutionEnvironment.create_local_environment(parallelism)
            env.set_parallelism(parallelism)
            yield env
        env = StreamExecutionEnvironment.create_remote_environment("localhost", self.rest_port)
        env.set_parallelism(2)
        yield env

    def check(
        self,
        program: Callable[[StreamExecutionEnvironment], DataStream],
        key: Callable[[Any], Any] | None = None,
    ) -> list[str]:
        """The records of a program, as sorted texts, after having seen that they are the same.

        Args:
            program: what to run.
            key: of a record; records of one key must also come in the same order.
        """
        outputs = [self._records(program, env, key) for env in self.environments()]
        assert outputs[0], "a program without records says nothing"
        assert outputs[1] == outputs[0], "embedded at 2 differs from embedded at 1"
        assert outputs[2] == outputs[0], "standalone 2 x 1 differs from embedded at 1"
        return outputs[0]

    def _records(self, program: Any, env: Any, key: Any) -> list[str]:
        with program(env).execute_and_collect() as results:
            records = list(results)
        if key is None:
            return sorted(repr(record) for record in records)
        records.sort(key=lambda record: repr(key(record)))  # stable: keeps the order of each key
        return [repr(record) for record in records]


@pytest.fixture(scope="module")
def everywhere() -> Iterator[Everywhere]:
    """Where the same programs must give the same records."""
    # Short, because Unix sockets have their paths below it.
    cluster = Everywhere(Path(f"/tmp/fy-{os.getpid()}-same"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FLOW_CONF_DIR", str(cluster.folder / "conf"))
        try:
            cluster.start()
            yield cluster
        finally:
            cluster.stop()


def _service(kind: type[Service], name: str, *commands: str) -> Iterator[Any]:
    """A server for all tests of the session, which needs these commands, or apt to get them."""
    path = f"{os.environ['PATH']}:/usr/sbin"
    missing = [one for one in commands if shutil.which(one, path=path) is None]
    if missing and not (os.getuid() == 0 and shutil.which("apt-get")):
        pytest.skip(f"{name} needs {' and '.join(missing)}")
    with service_folder() as folder:
        server = kind(name, folder)
        server.start()
        yield server
        server.stop()


@pytest.fixture(scope="session")
def kafka() -> Iterator[KafkaServer]:
    """A broker: use topics and groups of your own."""
    yield from _service(KafkaServer, "kafka", "java", "mvn")


@pytest.fixture(scope="session")
def realm() -> Iterator[Path]:
    """The folder of a Kerberos realm: see scripts/services.d/kerberos.sh."""
    for server in _service(Service, "kerberos", "krb5kdc", "kadmin.local", "kinit"):
        yield server.folder / "data"


@pytest.fixture(scope="session")
def registry() -> Iterator[str]:
    """The address of a schema registry."""
    for server in _service(Service, "registry", "java", "mvn"):
        yield f"http://127.0.0.1:{server.port}/apis/ccompat/v6"


@pytest.fixture(scope="session")
def redis() -> Iterator[Service]:
    yield from _service(Service, "redis", "redis-server")


@pytest.fixture(scope="session")
def elasticsearch() -> Iterator[SearchServer]:
    yield from _service(SearchServer, "elasticsearch", "java", "mvn")


@pytest.fixture(scope="session")
def opensearch() -> Iterator[SearchServer]:
    yield from _service(SearchServer, "opensearch", "java", "mvn")


@pytest.fixture(scope="session")
def metastore() -> Iterator[MetastoreServer]:
    """Use databases of your own."""
    yield from _service(MetastoreServer, "hive-metastore", "java", "mvn")


@pytest.fixture(scope="session")
def iceberg_rest() -> Iterator[Service]:
    """A REST catalog: use databases of your own."""
    yield from _service(Service, "iceberg-rest", "java", "mvn")


@pytest.fixture(scope="session")
def mariadb() -> Iterator[DatabaseServer]:
    """Use tables of your own."""
    yield from _service(DatabaseServer, "mariadb", "mariadbd")


@pytest.fixture(scope="session")
def mysql() -> Iterator[DatabaseServer]:
    """Use tables of your own."""
    try:
        yield from _service(DatabaseServer, "mysql")
    except AssertionError as error:
        if "could not be had" not in str(error) and "is not installed" not in str(error):
            raise
        pytest.skip(f"there is no MySQL for this machine: {error}")


@pytest.fixture(scope="session")
def postgresql() -> Iterator[DatabaseServer]:
    """Use tables of your own."""
    yield from _service(DatabaseServer, "postgresql", "pg_lsclusters")


@pytest.fixture(params=["mariadb", "postgresql"])
def database(request: pytest.FixtureRequest) -> DatabaseServer:
    """A server of each kind."""
    server: DatabaseServer = request.getfixturevalue(request.param)
    return server


@pytest.fixture(scope="session")
def bucket() -> Iterator[str]:
    """The URL of a bucket in an S3 of this machine's, which this process takes for Amazon's.

    One server lasts for all tests, since fsspec keeps each file system with its first address.
    """
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer("127.0.0.1", port=0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL", f"http://{host}:{port}")
        patch.setenv("AWS_ACCESS_KEY_ID", "flow")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "flow")
        filesystem("s3://tests").mkdir("tests")
        yield "s3://tests"
    server.stop()
