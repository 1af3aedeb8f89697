"""Each kind of failure names its host and has its own hint, in `flow info` and the web UI."""

from __future__ import annotations

import re

import pytest
from browser import chromium
from host_cluster import HostCluster, Job
from hosts import Host, partition, reset
from processes import await_condition
from requirements import require

TASK_MANAGER = "entrypoint.task_manager"

#: Writes more than a small file system holds. The arguments are the kind of write and a directory.
WRITER = """
import os, sys
import pyarrow, pyarrow.parquet
from flowyarn.common import Encoder, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSink

kind, directory = sys.argv[1:]
env = StreamExecutionEnvironment.get_execution_environment()
lines = env.from_sequence(0, 9_999).map(lambda n: os.urandom(2048).hex(), Types.STRING())

def write(line):
    with open(f"{directory}/lines", "a") as file:
        file.write(line)

def write_parquet(line):
    table = pyarrow.table({"line": [line]})
    pyarrow.parquet.write_table(table, f"{directory}/{line[:20]}.parquet")

if kind == "sink":
    lines.sink_to(FileSink.for_row_format(directory, Encoder.simple_string_encoder()).build())
elif kind == "state":
    lines.map(lambda line: (line[:20], line)).key_by(lambda pair: pair[0]).reduce(max)
elif kind == "blob":
    payload = os.urandom(8 << 20)
    lines.map(lambda line: len(payload))
else:
    lines.map({"function": write, "pyarrow": write_parquet}[kind])
env.execute()
"""


def small_disk(host: Host, directory: str = "/tmp/small") -> str:
    host.run(f"mkdir -p {directory} && mount -t tmpfs -o size=4m,mode=700 small {directory}")
    return directory


def running_job(cluster: HostCluster) -> Job:
    job = cluster.submit()
    job.output.progress()
    return job


def await_info(job: Job, text: str) -> str:
    """Wait until a failure contains `text`, and return the output of `flow info`."""
    await_condition(lambda: any(text in failure for failure in job.failures()), pause_s=0.2)
    return job.info()


def test_partition_and_kill_have_different_messages_and_hints() -> None:
    with HostCluster(heartbeat_timeout_s=3) as cluster:
        job, master = running_job(cluster), cluster.job_manager
        first, second = cluster.task_managers
        [control] = first.connections_to(master)
        with partition(first, master):
            info = await_info(job, "on tm1 was lost")
        assert re.search(r"on tm1 was lost: it was unreachable, silent for \d+ s", info)
        assert (
            f"control connection from tm1 ({first.address}:{control.port}) to the JobManager on "
            f"jm1 ({master.address}:6123)\nHint: check the network between tm1 and jm1"
        ) in info
        job.output.progress()
        assert f"connection from tm1 ({first.address}:{control.port}) to the" in cluster.log(first)

        second.processes(TASK_MANAGER)[0].kill()
        info = await_info(job, "on tm2 was lost")
        assert "Hint: the process was probably killed or has crashed" in info
        assert "memory" not in info
        # The first report of the loss can also be the broken data connection on the other host.
        restart = re.findall(r"job restarting .*", cluster.log(master))[-1]
        assert re.search(
            r"host=tm2 cause=TaskManagerLost|host=tm1 cause=DataConnectionError.* to tm2 ", restart
        )


@pytest.mark.extended
def test_web_ui_shows_the_host_and_the_hint_of_a_partition() -> None:
    require("chromium", "chromedriver")
    with HostCluster(
        heartbeat_timeout_s=5, options={"security.ssl.rest.enabled": "false"}
    ) as cluster:
        job, master = running_job(cluster), cluster.job_manager
        with partition(cluster.task_managers[0], master):
            await_info(job, "on tm1 was lost")
        url = re.findall(r"http://\S+", cluster.flow("web"))[0]
        with cluster.network.switch.entered(), chromium() as browser:
            browser.open(url.replace(master.name, master.address))
            browser.click("a", "endless")
            browser.click("a", "Exceptions")
            browser.find("p", "on tm1")
            browser.find("pre.trace", "Hint: check the network between tm1 and jm1")


@pytest.mark.extended
def test_reset_control_connection_is_not_reported_as_a_kill() -> None:
    with HostCluster() as cluster:
        job, worker = running_job(cluster), cluster.task_managers[0]
        with reset(*worker.connections_to(cluster.job_manager), both_ends=True):
            info = await_info(job, "on tm1 was lost: its connection to the JobManager broke")
        assert "a firewall that resets connections" in info and "killed" not in info


@pytest.mark.extended
def test_task_and_coordinator_failures_name_their_hosts() -> None:
    with HostCluster() as cluster:
        job, master = running_job(cluster), cluster.job_manager
        master.processes("zygote")[-1].kill()
        assert re.search(r"\d on jm1\nCoordinatorError: ", await_info(job, "CoordinatorError"))
        cluster.task_managers[1].run("touch /tmp/broken")
        assert re.search(r"in count.* on tm2.*\nOSError", await_info(job, "Input/output error"))


@pytest.mark.parametrize(
    "kind",
    [
        "sink",
        *(
            pytest.param(kind, marks=pytest.mark.extended)
            for kind in ("function", "pyarrow", "state", "blob")
        ),
    ],
)
def test_full_disk_names_the_host_and_the_directory(kind: str) -> None:
    with HostCluster(0) as cluster:
        worker = cluster.network.add("tm1")
        directory = small_disk(worker)
        cluster.task_managers.append(worker)
        cluster.start(worker, {"io.tmp.dirs": directory} if kind in ("state", "blob") else {})
        cluster.await_task_managers(1)
        program = cluster.directory / "writer.py"
        program.write_text(WRITER)
        flags = ["-Dstate.backend.type=rocksdb", "-Dexecution.checkpointing.interval=100ms"]
        flags = [*(flags if kind == "state" else ()), "-Drestart-strategy.type=none"]
        error = cluster.flow("run", *flags, program, kind, directory, check=False)
        info = cluster.flow("info", cluster.get("/jobs")["jobs"][0]["id"])
        for text in (error, info):
            assert re.search(rf" on tm1[:\n].*disk full in {directory}", text), text
            assert f"Hint: free space in {directory}" in text


@pytest.mark.extended
def test_full_checkpoint_directory_names_the_job_managers_host() -> None:
    with HostCluster(1) as cluster:
        master = cluster.job_manager
        directory = small_disk(master)
        job = cluster.submit(1, options={"execution.checkpointing.dir": directory})
        job.output.progress()
        master.run(f"cat /dev/zero > {directory}/filler", check=False)
        info = await_info(job, "disk full")
        assert re.search(rf"on jm1.*\nCheckpointError: .*disk full in {directory}", info)
        assert f"Hint: free space in {directory}" in info


@pytest.mark.extended
def test_full_log_directory_is_diagnosed_and_the_job_continues() -> None:
    with HostCluster(0) as cluster:
        worker = cluster.network.add("tm1")
        directory = small_disk(worker)
        cluster.task_managers.append(worker)
        cluster.start(worker, {"env.log.dir": directory})
        cluster.await_task_managers(1)
        job = cluster.submit(1)
        job.output.progress()
        worker.run(f"cat /dev/zero > {directory}/filler", check=False)
        await_condition(lambda: job.get()["diagnosis"], pause_s=0.2)
        assert f"The disk is full in {directory} on tm1" in job.info()
        job.output.progress()
        worker.run(f"rm {directory}/filler")
        await_condition(lambda: not job.get()["diagnosis"], pause_s=0.2)
