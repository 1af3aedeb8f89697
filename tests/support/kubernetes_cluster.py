"""Clusters on a Kubernetes of this machine; see scripts/kubernetes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from deadline import DEADLINE_S

from flowyarn.kubernetes.pods import is_ready

#: The pods' programs are this machine's; see scripts/kubernetes. Two cores are for many pods.
OPTIONS = {
    "kubernetes.container.image.ref": "flowyarn.test/host:1",
    "kubernetes.jobmanager.service-account": "flowyarn",
    "kubernetes.jobmanager.cpu.amount": "0.05",
    "kubernetes.jobmanager.cpu.limit-factor": "40",
    "kubernetes.taskmanager.cpu.amount": "0.05",
    "kubernetes.taskmanager.cpu.limit-factor": "40",
    "taskmanager.memory.process.size": "512m",
}


def kubectl(*arguments: str) -> str:
    """What kubectl prints."""
    done = subprocess.run(
        ["kubectl", *arguments], capture_output=True, text=True, check=False, timeout=DEADLINE_S
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@dataclass
class Kubernetes:
    """Runs commands of flowyarn against one cluster.

    Attributes:
        cluster_id: of the cluster.
        shared: a directory that this machine and all pods see by the same name.
    """

    cluster_id: str
    shared: Path

    def flow(
        self, *arguments: str, target: str = "session", environ: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """`flow COMMAND ...` with the options that name the cluster."""
        command, *rest = arguments
        names = ["-t", f"kubernetes-{target}", *self.options()]
        return self.run("flow", command, *names, *rest, environ=environ)

    def session(self, **more: str) -> subprocess.CompletedProcess[str]:
        """`kubernetes-session`; underscores in further options stand for dots."""
        return self.run("kubernetes-session", *self.options(**more))

    def options(self, **more: str) -> list[str]:
        """-D options of the command line."""
        given = {key.replace("__", "-").replace("_", "."): value for key, value in more.items()}
        template = {"kubernetes.pod-template-file.default": os.environ["FLOW_POD_TEMPLATE"]}
        named = {"kubernetes.cluster-id": self.cluster_id}
        values = {**OPTIONS, **template, **named, **given}
        return [f"-D{key}={value}" for key, value in values.items()]

    def run(
        self, name: str, *arguments: str, environ: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """A command of this environment."""
        return subprocess.run(
            [str(Path(sys.executable).with_name(name)), *arguments],
            capture_output=True,
            text=True,
            check=False,
            timeout=240,
            env={**os.environ, **(environ or {})},
        )

    def pods(self, role: str, *, ready: bool = False) -> list[str]:
        """Names of the pods that are not about to go, or of those that answer."""
        labels = f"app={self.cluster_id},component={role}"
        found = json.loads(kubectl("get", "pods", "-l", labels, "-o", "json"))["items"]
        return [
            pod["metadata"]["name"]
            for pod in found
            if "deletionTimestamp" not in pod["metadata"] and (not ready or is_ready(pod))
        ]

    def left(self) -> str:
        """What there still is of the cluster, by name."""
        kinds = "deployments,replicasets,secrets,services,pods"
        return kubectl("get", kinds, "-l", f"app={self.cluster_id}", "-o", "name")

    def delete(self) -> None:
        """End the cluster."""
        kubectl("delete", "deployment", self.cluster_id, "--ignore-not-found")
