"""Clusters on real pods: job execution, pod failures, and user errors."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from kubernetes_cluster import Kubernetes, kubectl
from processes import await_condition

PROGRAM = """
import sys, time
from flowyarn.common import Types
from flowyarn.datastream import StreamExecutionEnvironment

def work(value):
    {work}
    return value

env = StreamExecutionEnvironment.get_execution_environment()
env.enable_checkpointing(300)
numbers = env.generate_sequence(0, {count} - 1).map(work, output_type=Types.LONG())
numbers.map(str, output_type=Types.STRING()).write_as_text({out!r})
env.execute("numbers")
"""


#: Without this option, a job with checkpointing is restarted after every failure.
NO_RESTART = "-Drestart-strategy.type=none"


def program(directory: Path, work: str = "pass", count: int = 100, out: str = "/tmp/out") -> str:
    """Write a program that runs `work` for each number and outputs it. Return the path."""
    path = directory / "count_numbers.py"
    path.write_text(PROGRAM.format(work=work, count=count, out=out))
    return str(path)


def written(out: Path) -> list[int]:
    """Return the sorted numbers in a file, or in all files of a directory."""
    files = [file for file in [out, *out.rglob("*")] if file.is_file()]
    return sorted(int(line) for file in files for line in file.read_text().splitlines())


def test_session_cluster_that_ran_jobs_leaves_no_kubernetes_resources_after_deletion(
    kubernetes: Kubernetes,
) -> None:
    up = kubernetes.session()
    assert up.returncode == 0 and f"The session {kubernetes.cluster_id} is up" in up.stdout
    twice = kubernetes.session()
    assert twice.returncode == 1 and "already" in twice.stderr

    out = kubernetes.shared / "out"
    done = kubernetes.flow("run", "-p", "2", program(kubernetes.shared, out=str(out)))
    assert done.returncode == 0, done.stderr
    assert written(out) == list(range(100))
    job = re.findall(r"JobID (\w+)", done.stdout)[0]
    jobs = json.loads(kubernetes.flow("list", "-a", "--json").stdout)
    assert [(job["id"], job["state"]) for job in jobs] == [(job, "FINISHED")]
    assert "JobManager is up" in kubernetes.flow("logs", "--jobmanager").stdout

    broken = kubernetes.flow("run", NO_RESTART, program(kubernetes.shared, "1 / (value - 50)"))
    assert broken.returncode == 1
    assert "ZeroDivisionError" in broken.stderr and "1 / (value - 50)" in broken.stderr
    kubernetes.delete()
    await_condition(lambda: not kubernetes.left())


def test_job_that_excludes_the_only_node_keeps_running_there(kubernetes: Kubernetes) -> None:
    def node_affinities(phase: str) -> list[str]:
        labels = f"app={kubernetes.cluster_id},component=taskmanager"
        pods = json.loads(kubectl("get", "pods", "-l", labels, "-o", "json"))["items"]
        specs = [pod["spec"] for pod in pods if pod["status"]["phase"] == phase]
        return [rule for spec in specs for rule in spec.get("affinity", {}).get("nodeAffinity", ())]

    broken, out = kubernetes.shared / "broken", kubernetes.shared / "out"
    broken.touch()
    work = f"assert not __import__('os').path.exists({str(broken)!r})"
    path = program(kubernetes.shared, work, out=str(out))
    assert kubernetes.session().returncode == 0
    strategy = [
        "-Drestart-strategy.type=fixed-delay",
        "-Drestart-strategy.fixed-delay.attempts=999",
    ]
    job = re.findall(r"JobID (\w+)", kubernetes.flow("run", "-d", *strategy, path).stdout)[0]
    required = ["requiredDuringSchedulingIgnoredDuringExecution"]
    await_condition(lambda: node_affinities("Pending") == required, pause_s=0.5)
    assert "Host node1 is excluded" in kubernetes.flow("info", job).stdout

    # The pod that waits for another node must not prevent the replacement of a lost pod.
    [task_manager] = kubernetes.pods("taskmanager", ready=True)
    kubectl("delete", "pod", task_manager)
    preferred = ["preferredDuringSchedulingIgnoredDuringExecution"]
    await_condition(lambda: node_affinities("Running") == preferred, pause_s=0.5)
    broken.unlink()
    await_condition(lambda: "FINISHED" in kubernetes.flow("list", "-a").stdout, pause_s=0.5)
    assert written(out) == list(range(100))
    await_condition(lambda: not node_affinities("Pending"), pause_s=0.5)


@pytest.mark.parametrize("replicas", [1, 2])
def test_no_records_are_lost_when_pods_are_deleted(kubernetes: Kubernetes, replicas: int) -> None:
    count = 4000
    directory = kubernetes.shared
    storage = {
        "high__availability_storageDir": str(directory / "jobs"),
        "execution_checkpointing_dir": str(directory / "checkpoints"),
    }
    if replicas > 1:
        storage["high__availability_type"] = "kubernetes"
        storage["kubernetes_jobmanager_replicas"] = str(replicas)
    assert kubernetes.session(**storage).returncode == 0
    out = directory / "out"
    path = program(directory, "time.sleep(0.005)", count, str(out))
    options = kubernetes.options()
    client = subprocess.Popen(
        [
            str(Path(sys.executable).with_name("flow")),
            *("run", "-t", "kubernetes-session", *options, path),
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    try:
        for role in ("taskmanager", "jobmanager"):
            await_condition(lambda: has_checkpoint(kubernetes))
            [victim] = kubernetes.pods(role, ready=True)
            kubectl("delete", "pod", victim, "--grace-period=0", "--force")
            await_condition(
                lambda old=victim, role=role: kubernetes.pods(role, ready=True) not in ([], [old]),
            )
        output, _ = client.communicate(timeout=200)
    finally:
        client.kill()
    assert client.returncode == 0, output
    assert output.count("restarted from checkpoint") >= 1, output
    assert written(out) == list(range(count))


def has_checkpoint(kubernetes: Kubernetes) -> bool:
    """Return whether the job is running and has completed a checkpoint since its last start."""
    listed = kubernetes.flow("list", "--json")
    if listed.returncode != 0:
        return False
    for job in json.loads(listed.stdout):
        if job["state"] == "RUNNING" and job["tasks"].get("running"):
            return bool(job["checkpoint"])
    return False


def test_application_cluster_shuts_down_when_program_ends(kubernetes: Kubernetes) -> None:
    out = kubernetes.shared / "out"
    path = program(kubernetes.shared, out=str(out))
    started = kubernetes.flow("run", f"local://{path}", target="application")
    assert started.returncode == 0, started.stderr
    await_condition(lambda: "ApplicationSucceeded" in events(kubernetes))
    await_condition(lambda: not kubernetes.left())
    assert written(out) == list(range(100))

    path = program(kubernetes.shared, work="1 / (value - 50)")
    done = kubernetes.flow("run-application", NO_RESTART, path, target="application")
    assert done.returncode == 0, done.stderr
    await_condition(lambda: "ZeroDivisionError" in events(kubernetes))


def events(kubernetes: Kubernetes) -> str:
    """Return the Kubernetes events of the Deployment."""
    name = f"involvedObject.name={kubernetes.cluster_id}"
    return kubectl("get", "events", "--field-selector", name)


def test_task_manager_out_of_memory_error_mentions_the_process_size_option(
    kubernetes: Kubernetes,
) -> None:
    assert kubernetes.session(taskmanager_memory_process_size="256m").returncode == 0
    path = program(kubernetes.shared, work="globals().setdefault('all', []).append(b'x' * 10**8)")
    done = kubernetes.flow("run", NO_RESTART, path)
    assert done.returncode == 1
    assert "taskmanager.memory.process.size" in done.stderr, done.stderr


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"kubernetes_container_image_ref": "localhost:1/none:1"}, "localhost:1/none:1"),
        ({"kubernetes_namespace": "nowhere"}, 'namespaces "nowhere" not found'),
        ({"kubernetes_jobmanager_service__account": "nobody"}, "nobody"),
        ({"kubernetes_jobmanager_service__account": "default"}, "cannot get resource"),
    ],
)
def test_failed_startup_reports_cause_and_leaves_no_resources(
    kubernetes: Kubernetes, options: dict[str, str], message: str
) -> None:
    done = kubernetes.session(**options)
    assert done.returncode == 1
    assert message in done.stderr and "Traceback" not in done.stderr
    await_condition(lambda: not kubernetes.left())


def test_exceeded_quota_is_reported(kubernetes: Kubernetes) -> None:
    kubectl("create", "namespace", kubernetes.cluster_id)
    try:
        kubectl("create", "quota", "few", "-n", kubernetes.cluster_id, "--hard=pods=0")
        done = kubernetes.session(
            kubernetes_namespace=kubernetes.cluster_id,
            kubernetes_jobmanager_service__account="default",
        )
        assert done.returncode == 1 and "exceeded quota" in done.stderr
    finally:
        kubectl("delete", "namespace", kubernetes.cluster_id, "--wait=false")


def test_missing_permission_is_reported(kubernetes: Kubernetes, tmp_path: Path) -> None:
    """The client uses a service account that has no permissions."""
    token = kubectl("create", "token", "default").strip()
    config = json.loads(kubectl("config", "view", "--raw", "-o", "json"))
    config["users"][0]["user"] = {"token": token}
    (tmp_path / "config").write_text(json.dumps(config))
    done = kubernetes.flow("list", environ={"KUBECONFIG": str(tmp_path / "config")})
    assert done.returncode == 1 and "cannot list resource" in done.stderr, done.stderr
