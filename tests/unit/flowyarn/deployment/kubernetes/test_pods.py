"""Tests of the pod specifications that are built from a configuration."""

from __future__ import annotations

import importlib.util
import re
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.deployment.kubernetes.pods import job_manager_pod, task_manager_pod
from flowyarn.errors import ConfigurationError


def configuration(**values: str) -> Configuration:
    return Configuration({f"kubernetes.{key}": value for key, value in values.items()})


def test_pods_use_configured_memory_and_cpu() -> None:
    values = Configuration(
        {
            "taskmanager.numberOfTaskSlots": "3",
            "taskmanager.memory.process.size": "2g",
            "kubernetes.taskmanager.memory.limit-factor": "1.5",
            "kubernetes.jobmanager.cpu.amount": "0.5",
            "kubernetes.jobmanager.cpu.limit-factor": "4",
        }
    )
    worker = task_manager_pod("mine", values)["spec"]["containers"][0]
    assert worker["resources"] == {
        "requests": {"cpu": "3", "memory": "2048Mi"},
        "limits": {"cpu": "3", "memory": "3072Mi"},
    }
    master = job_manager_pod("mine", values)["spec"]["containers"][0]
    assert master["resources"] == {
        "requests": {"cpu": "0.5", "memory": "512Mi"},
        "limits": {"cpu": "2", "memory": "512Mi"},
    }


@pytest.mark.parametrize(
    ("ha_type", "replicas"), [("NONE", 1), ("kubernetes", 1), ("kubernetes", 2)]
)
def test_job_manager_has_a_liveness_probe_unless_it_may_be_on_standby(
    ha_type: str, replicas: int
) -> None:
    values = {"high-availability.type": ha_type, "kubernetes.jobmanager.replicas": str(replicas)}
    [container] = job_manager_pod("mine", Configuration(values))["spec"]["containers"]
    assert ("livenessProbe" in container) == (replicas == 1)


def test_pod_commands_refer_to_python_modules_that_exist() -> None:
    for pod in (
        job_manager_pod("mine", configuration()),
        task_manager_pod("mine", configuration()),
    ):
        (module,) = re.findall(r"python3 -m (\S+)", pod["spec"]["containers"][0]["command"][-1])
        assert importlib.util.find_spec(module), module


def test_task_manager_has_no_service_account_token_by_default() -> None:
    plain = task_manager_pod("mine", configuration())["spec"]
    assert plain["automountServiceAccountToken"] is False
    options = configuration(**{"taskmanager.service-account": "reader"})
    spec = task_manager_pod("mine", options)["spec"]
    assert "automountServiceAccountToken" not in spec
    assert spec["serviceAccountName"] == "reader"


def test_pod_template_is_merged_with_required_settings(tmp_path: Path) -> None:
    template = tmp_path / "pod.yaml"
    template.write_text(
        """
metadata: {labels: {team: data, app: stolen}}
spec:
  priorityClassName: high
  volumes: [{name: scratch, emptyDir: {}}]
  containers:
  - {name: proxy, image: proxy:1}
  - name: flink-main-container
    image: mine:2
    env: [{name: REGION, value: north}]
    volumeMounts: [{name: scratch, mountPath: /scratch}]
"""
    )
    pod = job_manager_pod(
        "mine", configuration(**{"pod-template-file.default": str(template), "secrets": "db:/db"})
    )
    spec = pod["spec"]
    main, sidecar = spec["containers"]
    assert (main["name"], main["image"], sidecar["name"]) == (
        "flow-main-container",
        "mine:2",
        "proxy",
    )
    assert pod["metadata"]["labels"]["team"] == "data"
    assert pod["metadata"]["labels"]["app"] == "mine"
    assert spec["priorityClassName"] == "high"
    assert [volume["name"] for volume in spec["volumes"]][0] == "scratch"
    assert {mount["mountPath"] for mount in main["volumeMounts"]} >= {"/scratch", "/db"}
    assert {"name": "REGION", "value": "north"} in main["env"]


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("env.secretKeyRef", "env:PASSWORD,secret:db", "key is missing"),
        ("taskmanager.tolerations", "gpu", "invalid entry"),
        ("pod-template-file.taskmanager", "/there/is/none.yaml", "cannot load the pod template"),
    ],
)
def test_invalid_kubernetes_options_are_rejected_when_building_a_pod_spec(
    key: str, value: str, message: str
) -> None:
    with pytest.raises(ConfigurationError, match=message):
        task_manager_pod("mine", configuration(**{key: value}))
