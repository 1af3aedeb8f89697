"""flowyarn works from a default install on each Hadoop version, with that version's defaults.

docs/deployment/tested-platforms.md lists these combinations. Each test runs its own cluster.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from company import Company, application_of, running_company, succeeded
from hadoop import Hadoop, User, run_tool, running_cluster, wait_until
from ledger import JVM, SUPERVISOR, Ledger
from run_directory import scratch_directory
from yarn_logs import Lines, by_file, of_flow, yarn_logs

pytestmark = pytest.mark.extended

StartCluster = Callable[..., User]

SESSION = ("-n", 2, "-s", 2, "-jm", 1024, "-tm", 1024, "-nm", "test", "-d")
TOTALS = """
SET 'execution.runtime-mode' = 'batch';
SET 'table.dml-sync' = 'true';
CREATE TABLE numbers (n INT) WITH ('connector' = 'filesystem', 'path' = '{0}/in', 'format' = 'csv');
CREATE TABLE totals (k INT, total INT)
    WITH ('connector' = 'filesystem', 'path' = '{0}/out', 'format' = 'csv');
INSERT INTO totals SELECT MOD(n, 7), SUM(n) FROM numbers GROUP BY MOD(n, 7);
"""
INDEXED_LOGS = (
    "--property=yarn.log-aggregation.file-formats=IFile",
    "--property=yarn.log-aggregation.file-controller.IFile.class=org.apache.hadoop.yarn."
    "logaggregation.filecontroller.ifile.LogAggregationIndexedFileController",
)


@pytest.fixture(scope="module")
def client(default_client: Path) -> Path:
    """A default install, next to the cache of its packed environment."""
    if shutil.which("micromamba") is None:
        pytest.skip("needs micromamba")
    return default_client


@pytest.fixture
def start_cluster(client: Path) -> Iterator[StartCluster]:
    """A function that starts a release with options of `scripts/hadoop`, and returns a user."""
    directory = scratch_directory()
    home = directory / "hadoop"

    def start(release: str, *options: str) -> User:
        stack.enter_context(running_cluster(home, "--release", release, "--stock", *options))
        cache = client.parent / "cache"
        hadoop = Hadoop(home / "conf", home / "bin", directory / "users", cache, client)
        # The tests read and write HDFS itself, even if flowyarn sees it through ViewFS.
        status = json.loads(run_tool("status", "--json", "--home", home).stdout)
        hadoop.default_fs = status["default-fs"]
        assert hadoop.get("info")["clusterInfo"]["hadoopVersion"] == release
        return hadoop.user()

    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        yield start


@pytest.mark.parametrize(
    "platform",
    [
        "2.10.2 --glibc=2.17",
        "3.1.4 --glibc=2.17",
        "3.3.6",
        "3.4.2",
    ],
)
def test_session_per_job_cluster_recovery_and_logs(
    start_cluster: StartCluster, platform: str
) -> None:
    user = start_cluster(*platform.split())
    resources = succeeded(user.yarn_session("-q"))
    assert "NodeManagers in the cluster: 2" in resources
    assert re.search(r"^default +RUNNING +0 +12288 ", resources, re.MULTILINE), resources

    session = application_of(succeeded(user.yarn_session(*SESSION)))
    report = user.hadoop.application(session)
    assert (report["name"], report["runningContainers"]) == ("test", 3)
    run_sql(user, session, user.new_url())
    live = flow_logs(user, session)
    assert len(user.hadoop.attempts(session)) == 1
    succeeded(user.yarn_session("-id", session, stdin="stop\n"))
    assert user.hadoop.wait_for_state(session)["finalStatus"] == "SUCCEEDED"

    ledger = Ledger(user, sizes=())
    ledger.run()
    ledger.make_progress()
    # The ApplicationMaster's argument is the application's directory if skein's JVM has submitted.
    is_rest = not platform.startswith("2.")
    argument = ledger.process(JVM).cmdline()[-1]
    assert argument.endswith(ledger.application_id + ("/unused" if is_rest else "")), argument
    ledger.survive(JVM)
    assert len(user.hadoop.attempts(ledger.application_id)) == 2
    ledger.finish()

    check_logs(user, session, live)
    assert not user.hadoop.clean([session, ledger.application_id])


@pytest.mark.parametrize("release", ["2.10.2", "3.3.6"])
def test_application_mode_and_logs_without_aggregation(
    start_cluster: StartCluster, release: str
) -> None:
    """By default, Hadoop does not aggregate logs. They remain on the nodes for three hours."""
    user = start_cluster(release, "--property=yarn.log-aggregation-enable=false")
    ledger = Ledger(user, ("run-application", "-t", "yarn-application"), sizes=())
    ledger.run()
    ledger.check()
    application_id = ledger.application_id
    succeeded(user.run("yarn", "application", "-kill", application_id))
    ledger.wait_until_gone()

    on_nodes = user.hadoop.conf_dir.parent.glob(f"data/node*/logs/{application_id}/*/*")
    expected = {(path.parent.name, path.name): path.read_text().splitlines() for path in on_nodes}
    assert flow_logs(user, application_id) == {
        key: lines for key, lines in of_flow(expected).items() if lines
    }
    assert {"jobmanager.log", "taskmanager.log"} <= {name for _, name in expected}


def test_viewfs_as_default_file_system_and_indexed_logs(start_cluster: StartCluster) -> None:
    user = start_cluster("3.1.4", "--viewfs", *INDEXED_LOGS)
    hdfs = user.hadoop.default_fs
    checkpoints = "-Dexecution.checkpointing.dir=viewfs:///scratch/checkpoints"
    session = application_of(succeeded(user.yarn_session(*SESSION)))
    run_sql(user, session, f"{hdfs}/tmp/totals", "viewfs://Flow/scratch/totals")
    for path in ("/elsewhere", "/local"):
        rejected = user.yarn_session("-d", f"-Dyarn.staging-directory={path}")
        assert "is not below a ViewFS mount point" in rejected.stderr

    ledger = Ledger(user)
    ledger.arguments[0] = ledger.arguments[0].replace(hdfs, "viewfs://Flow")
    succeeded(user.flow("run", "-d", "-yid", session, checkpoints, "ledger.py", *ledger.arguments))
    ledger.application_id = session
    ledger.make_progress()
    assert user.hadoop.filesystem.glob("/tmp/checkpoints/*/chk-*")
    ledger.survive(JVM)
    ledger.check()
    live = flow_logs(user, session)
    succeeded(user.yarn_session("-id", session, stdin="stop\n"))
    check_logs(user, session, live)
    assert user.hadoop.filesystem.exists(f"/tmp/logs/alice/logs-ifile/{session}")
    assert "tm-2" in user.flow("logs", "-yid", session, "--container", "tm-99").stderr
    assert not user.hadoop.clean([session])


def test_kerberos_in_application_mode_with_a_ticket(client: Path) -> None:
    """The containers have only the tokens that the client has requested."""
    with kerberized(client, "--kerberos") as company:
        alice, out = company.alice, company.new_directory()
        started = alice.flow("run-application", "-t", "yarn-application", "counting.py", out, 40)
        application_id = application_of(succeeded(started))
        live = flow_logs(alice, application_id)
        assert "JobManager is up" in str(live)
        succeeded(alice.flow("logs", "-f", "-yid", application_id))  # until the application ends
        assert company.written(out) == list(range(1, 41))
        assert flow_logs(alice, application_id) == of_flow(yarn_logs(alice, application_id))
        assert company.user("bob").flow("logs", "-yid", application_id).returncode == 1


def test_kerberos_with_viewfs_and_a_keytab(client: Path) -> None:
    """The JobManager requests new tokens from each HDFS in the mount table."""
    with kerberized(client, "--kerberos=rpc", "--viewfs") as company:
        alice, out = company.alice, "viewfs://Flow/scratch/numbers"
        keytab = f"-Dsecurity.kerberos.login.keytab={company.home}/kerberos/alice.keytab"
        output = succeeded(alice.flow("run", "-m", "yarn-cluster", keytab, "counting.py", out, 40))
        assert company.written("/tmp/numbers") == list(range(1, 41))
        wait_until(
            lambda: "status=SUCCEEDED" in alice.flow("logs", "-yid", application_of(output)).stdout,
            "the aggregated logs",
        )


def test_replaced_application_master_leaves_the_files_of_its_successor(
    start_cluster: StartCluster,
) -> None:
    """skein's JVM submits on this version, and tells the ApplicationMaster to delete its files."""
    user = start_cluster("2.10.2")
    ledger = Ledger(user)
    ledger.run()
    ledger.make_progress()
    [attempt] = user.hadoop.attempts(ledger.application_id)
    zombie = ledger.process(JVM)
    log = Path(zombie.environ()["LOG_DIRS"], "application.master.log")
    # Either of these would kill the old ApplicationMaster before it can exit by itself.
    node_manager = next(parent for parent in zombie.parents() if parent.name() == "java")
    killers = [node_manager, ledger.process(SUPERVISOR)]
    for process in killers:
        process.suspend()
    try:
        succeeded(user.run("yarn", "applicationattempt", "-fail", attempt["appAttemptId"]))
        wait_until(lambda: not zombie.is_running(), "the old ApplicationMaster exits")
    finally:
        for process in killers:
            process.resume()
    assert user.hadoop.filesystem.exists(f"/user/alice/.skein/{ledger.application_id}")
    assert "Failed to delete application directory" in log.read_text()
    ledger.finish()
    assert not user.hadoop.clean([ledger.application_id])


@contextmanager
def kerberized(client: Path, *options: str) -> Iterator[Company]:
    """Run Hadoop 3.1 with Kerberos."""
    with running_company(client, "--release=3.1.4", "--stock", *options) as company:
        company.alice.environ["XDG_CACHE_HOME"] = str(client.parent / "cache")
        yield company


def run_sql(user: User, session: str, directory: str, url: str = "") -> None:
    """Run a SQL job in the user's latest session. The job knows the HDFS `directory` as `url`."""
    files = user.hadoop.filesystem
    files.pipe_file(f"{directory}/in/numbers", "".join(f"{n}\n" for n in range(1000)).encode())
    files.client.set_owner(files._strip_protocol(directory), user.name)
    succeeded(user.flow("sql", "-p", 4, "-e", TOTALS.format(url or directory)))
    rows = b"".join(map(files.cat_file, files.glob(f"{directory}/out/part-*"))).decode().split()
    assert sorted(rows) == [f"{key},{sum(range(key, 1000, 7))}" for key in range(7)]
    # Without a session, `flow sql` would have run the job in its own process.
    assert "FINISHED" in succeeded(user.flow("list", "-a", "-yid", session))


def flow_logs(user: User, application_id: str) -> Lines:
    output = succeeded(user.flow("logs", "--json", "-yid", application_id))
    return by_file([json.loads(line) for line in output.splitlines()])


def check_logs(user: User, application_id: str, live: Lines) -> None:
    """Assert that `flow logs` agrees with `yarn logs`, now and when it printed `live`."""
    aggregated = flow_logs(user, application_id)
    assert user.hadoop.application(application_id)["logAggregationStatus"] == "SUCCEEDED"
    assert aggregated == of_flow(yarn_logs(user, application_id))
    for key, lines in aggregated.items():
        assert lines[: len(live.get(key, ()))] == live.get(key, [])
        assert key in live or key[1] not in ("jobmanager.log", "taskmanager.log")
