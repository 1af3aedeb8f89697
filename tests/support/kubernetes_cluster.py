"""Helpers for flowyarn clusters on a local Kubernetes. See scripts/kubernetes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from deadline import DEADLINE_S

from flowyarn.kubernetes.pods import is_ready

#: The pods run this machine's programs (see scripts/kubernetes). CPU requests are small because
#: many pods share two cores.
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
    """Run kubectl, assert that it succeeds, and return its stdout."""
    done = subprocess.run(
        ["kubectl", *arguments], capture_output=True, text=True, check=False, timeout=DEADLINE_S
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@dataclass
class Kubernetes:
    """A runner for flowyarn commands that target one cluster.

    Attributes:
        cluster_id: The value of `kubernetes.cluster-id`.
        shared: A directory that has the same path on this machine and in all pods.
    """

    cluster_id: str
    shared: Path

    def flow(
        self, *arguments: str, target: str = "session", environ: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run `flow COMMAND ...` with the options that identify the cluster."""
        command, *rest = arguments
        names = ["-t", f"kubernetes-{target}", *self.options()]
        return self.run("flow", command, *names, *rest, environ=environ)

    def session(self, **more: str) -> subprocess.CompletedProcess[str]:
        """Run `kubernetes-session` with additional options, named as for `options`."""
        return self.run("kubernetes-session", *self.options(**more))

    def options(self, **more: str) -> list[str]:
        """Return the `-D` options. In the keys of `more`, `__` means `-` and `_` means `.`."""
        overrides = {key.replace("__", "-").replace("_", "."): value for key, value in more.items()}
        template = {"kubernetes.pod-template-file.default": os.environ["FLOW_POD_TEMPLATE"]}
        named = {"kubernetes.cluster-id": self.cluster_id}
        values = {**OPTIONS, **template, **named, **overrides}
        return [f"-D{key}={value}" for key, value in values.items()]

    def run(
        self, name: str, *arguments: str, environ: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run an executable of the current Python environment."""
        return subprocess.run(
            [str(Path(sys.executable).with_name(name)), *arguments],
            capture_output=True,
            text=True,
            check=False,
            timeout=240,
            env={**os.environ, **(environ or {})},
        )

    def pods(self, role: str, *, ready: bool = False) -> list[str]:
        """Return the names of a role's non-terminating pods, optionally only the ready pods."""
        labels = f"app={self.cluster_id},component={role}"
        pods = json.loads(kubectl("get", "pods", "-l", labels, "-o", "json"))["items"]
        return [
            pod["metadata"]["name"]
            for pod in pods
            if "deletionTimestamp" not in pod["metadata"] and (not ready or is_ready(pod))
        ]

    def left(self) -> str:
        """Return the names of the cluster's remaining Kubernetes resources."""
        kinds = "deployments,replicasets,secrets,services,pods"
        return kubectl("get", kinds, "-l", f"app={self.cluster_id}", "-o", "name")

    def delete(self) -> None:
        """Delete the cluster's deployment."""
        kubectl("delete", "deployment", self.cluster_id, "--ignore-not-found")
