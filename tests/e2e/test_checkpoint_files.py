"""Tests for checkpoint storage on a real HDFS, with a hung NameNode and killed writers."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from urllib.parse import urlsplit

import psutil
import pytest
from checkpoint_cases import *  # noqa: F403
from checkpoint_cases import Place
from checkpoint_job import *  # noqa: F403
from deadline import DEADLINE_S
from hadoop import Hadoop, wait_until

from flowyarn.errors import ClusterUnreachableError, FlowyarnError
from flowyarn.hadoop import hdfs, site_files
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint import hdfs_files, remote
from flowyarn_engine.checkpoint.hdfs_files import HdfsFiles

# A leader that publishes checkpoints continuously and always has a state file open.
LEADER = """
import sys
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.store import CheckpointStore

files = files_of(sys.argv[1])
checkpoints = CheckpointStore(files, sys.argv[1], 1)
checkpoints.submit()
for number in range(1, 1000):
    checkpoints.make_directory(number)
    state = files.open_new(join(checkpoints.path(number), "a.state"))
    state.write(b"state" * 1_000_000)
    checkpoints.publish(number, b"metadata %d" % number)
    print(number, flush=True)
"""


def run(program: str, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", program, *arguments], stdout=subprocess.PIPE, text=True
    )


def test_new_leader_takes_over_checkpoints_of_killed_leader(place: Place) -> None:
    with run(LEADER, place.path("job")) as leader:
        assert leader.stdout
        published = [leader.stdout.readline().strip() for _ in range(3)]
        leader.kill()
    assert published == ["1", "2", "3"]
    successor = place.store(epoch=2)
    successor.take_over()
    newest = max(
        checkpoint.checkpoint_id for checkpoint in successor.stored() if checkpoint.complete
    )
    assert successor.read(newest) == b"metadata %d" % newest
    # The writer is dead, but HDFS still considers the state file open. It cannot be written, but it
    # can be deleted.
    with pytest.raises(FlowyarnError, match="already exists"):
        place.files.open_new(join(successor.path(newest), "a.state"))
    place.take(successor, 9)
    successor.sweep(9)
    assert [checkpoint.checkpoint_id for checkpoint in successor.stored()] == [9]
    successor.remove_job()
    assert place.files.names(place.directory) == []


def is_stopped(pid: int) -> bool:
    """Return whether every thread of a process has stopped. SIGSTOP acts asynchronously."""
    try:
        threads = [psutil.Process(thread.id) for thread in psutil.Process(pid).threads()]
        return all(thread.status() == psutil.STATUS_STOPPED for thread in threads)
    except psutil.NoSuchProcess:  # a thread has just exited
        return False


def listener_of(address: str) -> int:
    """Return the ID of the process that listens on the port of an address."""
    port = int(address.rpartition(":")[2])
    listening = [socket for socket in psutil.net_connections("tcp") if socket.status == "LISTEN"]
    pid = next(socket.pid for socket in listening if socket.laddr.port == port)
    assert pid
    return pid


WRITES_WITH_SITE = """
import sys
from flowyarn.io import filesystems as fs
from flowyarn_engine.checkpoint.files import files_of

directory, files = sys.argv[1], files_of(sys.argv[1])
fs.create(f"{directory}/output/part").close()
for name, mode in (("private", 0o700), ("shared", 0o750), ("shared", 0o755)):
    files.make_directories(f"{directory}/{name}", mode)
for name in ("private", "shared"):
    files.make_directory(f"{directory}/{name}/chk")
    files.create(f"{directory}/{name}/chk/state", b"state")
"""


def run_with_site(
    hadoop: Hadoop, conf_dir: Path, changes: dict[str, str], program: str, place: Place
) -> subprocess.CompletedProcess[str]:
    """Run a program with the cluster's configuration and further settings."""
    site = {
        **site_files.read(hadoop.conf_dir / "core-site.xml"),
        **site_files.read(hadoop.conf_dir / "hdfs-site.xml"),
        **changes,
    }
    (conf_dir / "core-site.xml").write_bytes(site_files.content(site))
    return subprocess.run(
        [sys.executable, "-c", program, place.directory],
        env={**os.environ, "HADOOP_CONF_DIR": str(conf_dir)},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )


#: Settings that Hadoop's client accepts, but that hdfs-native rejects if it reads them itself.
UNUSUAL_SITE = {
    "company.umask": "027",
    "fs.permissions.umask-mode": "${company.umask}",
    "dfs.replication": "${env.NO_SUCH_NAME:-1}",
    "dfs.blocksize": "",
    "hadoop.rpc.protection": "privacy",
    "hadoop.security.authentication": "SIMPLE",
}

WRITES_DELTA = """
import sys, pyarrow as pa
from flowyarn.connectors.delta.log import open_or_create
print(open_or_create(sys.argv[1], pa.schema([("id", pa.int64())]), [], {}).version())
"""


def test_delta_accepts_the_settings_that_hadoop_accepts(
    place: Place, hadoop: Hadoop, tmp_path: Path
) -> None:
    result = run_with_site(hadoop, tmp_path, UNUSUAL_SITE, WRITES_DELTA, place)
    assert result.stdout == "0\n", result.stderr


def test_new_files_have_the_replication_and_block_size_of_the_client(
    place: Place, hadoop: Hadoop, tmp_path: Path
) -> None:
    site = {"dfs.replication": "2", "dfs.blocksize": "3m"}
    for program in (WRITES_WITH_SITE, WRITES_DELTA):
        result = run_with_site(hadoop, tmp_path, site, program, place)
        assert result.returncode == 0, result.stderr
    client = hdfs.filesystem(place.directory).client
    statuses = client.list_status(urlsplit(place.directory).path, True)
    files = [status for status in statuses if not status.isdir]
    assert [(file.replication, file.blocksize) for file in files] == [(2, 3 << 20)] * 4


def test_kerberos_client_needs_permission_to_use_an_unsecured_hdfs(
    place: Place, hadoop: Hadoop, tmp_path: Path
) -> None:
    key = "ipc.client.fallback-to-simple-auth-allowed"
    site = {"hadoop.security.authentication": "kerberos"}
    assert key in run_with_site(hadoop, tmp_path, site, WRITES_WITH_SITE, place).stderr
    result = run_with_site(hadoop, tmp_path, site | {key: "true"}, WRITES_WITH_SITE, place)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("umask", [0o077, 0o002])
def test_umask_applies_to_output_but_not_to_checkpoints(
    place: Place, hadoop: Hadoop, umask: int, tmp_path: Path
) -> None:
    (tmp_path / "mapred-site.xml").write_text("not XML")
    site = UNUSUAL_SITE | {"company.umask": f"{umask:03o}"}
    result = run_with_site(hadoop, tmp_path, site, WRITES_WITH_SITE, place)
    assert result.returncode == 0, result.stderr
    directory = urlsplit(place.directory).path
    statuses = hdfs.filesystem(place.directory).client.list_status(directory, True)
    assert {status.path.removeprefix(directory): status.permission for status in statuses} == {
        "/output": 0o777 & ~umask,
        "/output/part": 0o666 & ~umask,
        **dict.fromkeys(["/private", "/private/chk"], 0o700),
        "/private/chk/state": 0o600,
        **dict.fromkeys(["/shared", "/shared/chk"], 0o750),
        "/shared/chk/state": 0o640,
    }


def test_new_file_is_closed_without_the_retry_delay_of_hdfs_native(place: Place) -> None:
    durations_s = []
    for number in range(15):
        path, start_s = place.path(str(number)), time.monotonic()
        place.files.create(path, b"state" * 1000 ** (number % 3))
        durations_s.append(time.monotonic() - start_s)
        # The NameNode rejects an append to a file that is still open.
        hdfs.filesystem(path).client.append(urlsplit(path).path).close()
        assert place.files.read(path) == b"state" * 1000 ** (number % 3)
    assert median(durations_s) < 0.5


# Deleting the files makes the delayed requests of hdfs-native fail. They are still pending at the
# second exit, which is slow enough for them to return while Python shuts down.
CLOSES_AND_EXITS = """
import gc, os, signal, sys, threading, time
from flowyarn_engine.checkpoint.files import files_of

def write_and_delete():
    files = files_of(sys.argv[1])
    for number in range(5):
        files.create(f"{sys.argv[1]}/{number}", b"state")
        files.remove(f"{sys.argv[1]}/{number}")

class SlowExit:
    def __del__(self, sleep=time.sleep):
        sleep(1)

gc.disable()
write_and_delete()
for thread in threading.enumerate():
    if thread.name == "hdfs-close":
        thread.join()
if os.fork() == 0:
    signal.alarm(30)
    gc.collect()
    os._exit(0)
assert os.wait()[1] == 0
write_and_delete()
slow_exit = SlowExit()
"""


def test_process_can_fork_and_exit_after_closing_files(place: Place) -> None:
    command = [sys.executable, "-c", CLOSES_AND_EXITS, place.directory]
    subprocess.run(command, check=True, timeout=DEADLINE_S)


EXITS_WITH_OPEN_FILE = """
import sys
from flowyarn_engine.checkpoint.files import files_of

files, path = files_of(sys.argv[1]), sys.argv[1] + "/file"
if sys.argv[2] == "reader":
    files.create(path, b"state")
    file = files.open(path)
    file.read(1)
else:
    file = files.open_new(path)
    file.write(b"state" * 1_000_000)
    file.write(b"still in the buffer")
"""


@pytest.mark.parametrize("kind", ["reader", "writer"])
def test_process_can_exit_with_an_open_file(place: Place, kind: str) -> None:
    command = [sys.executable, "-c", EXITS_WITH_OPEN_FILE, place.directory, kind]
    subprocess.run(command, check=True, timeout=DEADLINE_S)


# The NameNode rejects the writes to a deleted file. The script collects garbage after it has read a
# line from stdin.
COLLECTS_FAILED_WRITER = """
import gc, sys
from contextlib import suppress
from flowyarn.errors import ClusterError
from flowyarn.hadoop.hdfs import filesystem
from flowyarn_engine.checkpoint.files import files_of

def fail(path, kind):
    file = files_of(path).open_new(path) if kind == "state" else filesystem(path).open(path, "wb")
    filesystem(path).rm(path)
    try:
        with file:
            file.write(b"state")
    except ClusterError:
        print("failed", flush=True)
    return file

gc.disable()
file = fail(*sys.argv[1:])
input()
with suppress(ClusterError):
    file.close()  # as the finalizer of a wrapper does
del file
gc.collect()
"""


@pytest.mark.parametrize("kind", ["state", "output"])
def test_garbage_collection_of_failed_writer_does_not_wait_for_name_node(
    place: Place, hadoop: Hadoop, kind: str
) -> None:
    name_node = listener_of(hadoop.default_fs)
    command = [sys.executable, "-c", COLLECTS_FAILED_WRITER, place.path("file"), kind]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe) as program:
        try:
            assert program.stdout and program.stdout.readline() == b"failed\n"
            os.kill(name_node, signal.SIGSTOP)
            wait_until(lambda: is_stopped(name_node), "all threads of the NameNode have stopped")
            _, stderr = program.communicate(b"\n", DEADLINE_S)
        finally:
            os.kill(name_node, signal.SIGCONT)
            program.kill()
    assert program.returncode == 0
    assert b"Exception ignored" not in stderr


def test_close_waits_for_hung_data_node_and_loses_nothing(place: Place, hadoop: Hadoop) -> None:
    site = site_files.read(hadoop.conf_dir / "hdfs-site.xml")
    data_node, path = listener_of(site["dfs.datanode.address"]), place.path("a.state")
    file = place.files.open_new(path)
    file.write(b"written")
    file.flush()
    os.kill(data_node, signal.SIGSTOP)
    with ThreadPoolExecutor(1) as threads:
        try:
            wait_until(lambda: is_stopped(data_node), "all threads of the DataNode have stopped")
            file.write(b" and buffered")
            closing = threads.submit(file.close)
            with pytest.raises(TimeoutError):
                closing.result(2 * sum(hdfs_files._CLOSE_CHECK_DELAYS_S))
        finally:
            os.kill(data_node, signal.SIGCONT)
        closing.result(DEADLINE_S)
    assert place.files.read(path) == b"written and buffered"


def test_calls_to_hung_name_node_time_out_but_may_complete_later(
    place: Place, hadoop: Hadoop
) -> None:
    name_node = listener_of(hadoop.default_fs)
    place.files.create(place.path("old"), b"")
    # Only the calls that must hang get the short timeout, which a busy NameNode can also exceed.
    impatient, path = HdfsFiles(timeout=0.5), place.path("a.state")
    file = remote.writer(path, place.files.open_new(path), timeout=0.5)
    file.write(b"state")
    os.kill(name_node, signal.SIGSTOP)
    try:
        wait_until(lambda: is_stopped(name_node), "all threads of the NameNode have stopped")
        for call in (lambda: impatient.rename(place.path("old"), place.path("new")), file.close):
            with pytest.raises(
                ClusterUnreachableError, match="request for hdfs://.* timed out after 0.5 s"
            ):
                call()
    finally:
        os.kill(name_node, signal.SIGCONT)
    for thread in threading.enumerate():
        if thread.name == "remote file system":  # the abandoned calls
            thread.join(DEADLINE_S)
    assert place.files.exists(place.path("new"))
    assert place.files.read(path) == b"state"


FORKS = """
import os, sys
from flowyarn_engine.checkpoint.files import files_of

files = files_of(sys.argv[1])
files.create(sys.argv[1] + "/parent", b"parent")
if os.fork() == 0:
    files.create(sys.argv[1] + "/child", files.read(sys.argv[1] + "/parent"))
    os._exit(0)
sys.exit(os.wait()[1])
"""


def test_forked_process_uses_its_own_hdfs_client(place: Place) -> None:
    with run(FORKS, place.directory) as program:
        assert program.wait(DEADLINE_S) == 0
    assert place.files.read(place.path("child")) == b"parent"


FORKS_AFTER_READS = """
import multiprocessing, sys
from concurrent.futures import ThreadPoolExecutor
from flowyarn.hadoop.hdfs import filesystem

def check(name):
    assert filesystem(sys.argv[1]).cat_file(f"{sys.argv[1]}/{name}") == name.encode() * 100_000

for name in "ab":
    filesystem(sys.argv[1]).pipe_file(f"{sys.argv[1]}/{name}", name.encode() * 100_000)
with ThreadPoolExecutor(4) as threads:  # leaves several connections in the cache
    list(threads.map(check, "a" * 20))
with multiprocessing.get_context("fork").Pool(2) as pool:
    children = pool.map_async(check, "b" * 20)
    while not children.ready():
        check("a")
    children.get()
check("a")
"""


def test_forked_process_does_not_share_data_node_connections(place: Place) -> None:
    with run(FORKS_AFTER_READS, place.directory) as program:
        try:
            assert program.wait(DEADLINE_S) == 0
        finally:
            program.kill()


INHERITS = """
import os, signal, sys
from flowyarn.errors import ClusterError
from flowyarn.hadoop.hdfs import filesystem

files, path = filesystem(sys.argv[1]), sys.argv[1] + "/file"
files.pipe_file(path, b"data")
reader, writer = files.open(path), files.open(path + "2", "wb")
if os.fork() == 0:
    signal.alarm(int(sys.argv[2]))
    for use in (lambda: files.info(path), reader.read):
        try:
            use()
        except ClusterError as error:
            print(error.message)
    sys.exit(0)  # unlike multiprocessing, this destroys the inherited objects
assert os.wait()[1] == 0
with writer:
    writer.write(reader.read())
"""


def test_forked_process_rejects_inherited_hdfs_objects_and_exits(place: Place) -> None:
    with run(INHERITS, place.directory, str(round(DEADLINE_S))) as program:
        assert program.communicate()[0].count("opened before a fork") == 2
    assert program.returncode == 0
    assert place.files.read(place.path("file2")) == b"data"
