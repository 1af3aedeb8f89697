"""Deployment of a cluster on Kubernetes, with rollback on failure."""

from __future__ import annotations

import base64
import json
import re
import time
import uuid
from collections.abc import Mapping
from io import BytesIO
from pathlib import Path
from typing import Any, Final

from flowyarn.client.kubernetes import forwarded_page, token_of
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.file import LOGGING_FILE, find_config_dir
from flowyarn.config.memory import MIB, kubernetes_job_manager_bytes
from flowyarn.deployment.cluster_configuration import cluster_configuration
from flowyarn.deployment.kubernetes.pods import job_manager_pod, task_manager_pod
from flowyarn.deployment.status_line import StatusLine
from flowyarn.errors import ClusterError, ClusterUnreachableError, ConfigurationError
from flowyarn.hadoop.application_directory import APPLICATION_FILE, CONFIGURATION_FILE, SECRET_FILE
from flowyarn.io.filesystems import copy_all, join, write_durably
from flowyarn.kubernetes.api import KubernetesApi, KubernetesError
from flowyarn.kubernetes.layout import (
    OWNER_PORT,
    PROGRAM_FILE,
    PROGRAM_URL_FILE,
    REST_PORT,
    SESSION,
    TASK_MANAGER_FILE,
    labels_of,
    options_of,
    owner_of,
    selector_of,
)
from flowyarn.kubernetes.pods import end_reason, is_ready, waiting_reason
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn_engine.rpc.auth import new_secret, page_token

#: Pattern for valid cluster IDs. The ID prefixes the names of all the cluster's objects.
_CLUSTER_ID: Final = re.compile(r"[a-z]([a-z0-9-]{0,43}[a-z0-9])?")
#: The largest Secret that Kubernetes accepts.
_SECRET_BYTES_MAX: Final = 1 << 20
_POLL_S: Final = 0.2
#: The retry timeout in seconds. It applies while an old object with the same name is still being
#: deleted, and while the API server is unreachable during the wait for the JobManager.
RETRY_TIMEOUT_S: Final = 60.0


class KubernetesCluster:
    """A cluster on Kubernetes, identified by its cluster ID.

    Args:
        values: The client's configuration. If it has no cluster ID, a random ID is generated.

    Raises:
        ConfigurationError: If the cluster ID is invalid or access to Kubernetes is not configured.
    """

    def __init__(self, values: Mapping[str, str]) -> None:
        self._configuration = Configuration(values)
        configured_id = self._configuration.get(options.KUBERNETES_CLUSTER_ID)
        self.id = configured_id or f"flowyarn-cluster-{uuid.uuid4().hex[:8]}"
        if not _CLUSTER_ID.fullmatch(self.id):
            raise ConfigurationError(
                f"{options.KUBERNETES_CLUSTER_ID.key}: invalid cluster ID {self.id!r}",
                detail="the ID is used in the names of Kubernetes objects",
                hint="use up to 45 lowercase letters, digits and hyphens, starting with a letter",
            )
        self._api = KubernetesApi.of(values)

    def deploy(
        self,
        mode: str = SESSION,
        program: Mapping[str, Any] | None = None,
        archive: Path | None = None,
    ) -> None:
        """Create the cluster and wait until its JobManager is ready.

        Args:
            mode: `SESSION` or `APPLICATION`.
            program: In application mode, the program description returned by `package_program`.
            archive: In application mode, the path of the packaged program.

        Raises:
            ConfigurationError: If an option or pod template is invalid, or the program is too
                large.
            ClusterError: If Kubernetes rejects a request or the JobManager fails to start. Any
                objects that were already created are deleted.
        """
        configuration = Configuration(
            {**self._configuration.to_dict(), "kubernetes.cluster-id": self.id}
        )
        files = self._files(configuration, mode, program or {}, archive)
        deployment = self._deployment(configuration)
        try:
            created = self._api.create("deployment", deployment)
        except KubernetesError as error:
            if error.status == 409:
                raise ClusterError(
                    f"cluster {self.id} already exists in namespace {self.namespace}",
                    hint=f"choose another {options.KUBERNETES_CLUSTER_ID.key}, or delete the "
                    f"existing cluster: `kubectl delete deployment -n {self.namespace} "
                    f"{self.id}`",
                ) from error
            raise
        line = StatusLine()
        try:
            owner = owner_of(created)
            self._create("secret", self._owned(owner, self.id, type="Opaque", data=files))
            self._create("service", self._service(owner))
            self._wait(line, created["metadata"]["creationTimestamp"])
        except BaseException:  # includes Ctrl-C, which must not leave orphaned objects
            line.clear()
            self._roll_back()
            raise
        line.clear()

    def _create(self, kind: str, body: dict[str, Any]) -> None:
        """Create a Kubernetes object, retrying while its name is taken (HTTP 409).

        An object of a recently deleted cluster may still have the same name.
        """
        for _ in range(round(RETRY_TIMEOUT_S / _POLL_S)):
            try:
                self._api.create(kind, body)
                return
            except KubernetesError as error:
                if error.status != 409:
                    raise
            time.sleep(_POLL_S)
        self._api.create(kind, body)

    def _roll_back(self) -> None:
        try:
            self._api.delete("deployment", self.id)
        except ClusterError as error:
            print_to_stderr(f"warning: the cluster may still exist: {error.message}")
            print_to_stderr(
                f"to delete the cluster, run `kubectl delete deployment -n {self.namespace} "
                f"{self.id}`"
            )

    @property
    def namespace(self) -> str:
        """The Kubernetes namespace of the cluster."""
        return self._api.namespace

    @property
    def options(self) -> str:
        """The `flow` command-line options that direct a command to this cluster."""
        return options_of(self.id, self.namespace)

    @property
    def web_interface(self) -> str:
        """The URL of the web UI, followed by a port-forward command if one is needed."""
        service = self._api.get("service", f"{self.id}-rest") or {}
        scheme = "http" if self._configuration.get(options.SSL_REST) is False else "https"
        token = self._configuration.get(options.REST_TOKEN) or token_of(self._api, self.id)
        token_fragment = f"/#token={page_token(token)}" if token else ""
        balancer = (service.get("status") or {}).get("loadBalancer") or {}
        for ingress in balancer.get("ingress") or ():
            host = ingress.get("ip") or ingress.get("hostname")
            return f"{scheme}://{host}:{REST_PORT}{token_fragment}"
        forward = (
            f"kubectl port-forward -n {self.namespace} deployment/{self.id} "
            f"{REST_PORT}:{OWNER_PORT}"
        )
        return f"{forwarded_page()}{token_fragment}, after running `{forward}`"

    def _files(
        self,
        configuration: Configuration,
        mode: str,
        program: Mapping[str, Any],
        archive: Path | None,
    ) -> dict[str, str]:
        """Return the contents of the cluster's Secret, base64-encoded and keyed by file name.

        A program that is too large for the Secret is uploaded, and the Secret contains its URL
        instead.
        """
        if configuration.get(options.KERBEROS_KEYTAB):
            raise ConfigurationError(
                f"{options.KERBEROS_KEYTAB.key}: Kerberos login is not supported on Kubernetes",
                hint="remove the option; clusters on Kubernetes cannot access file systems that "
                "require Kerberos",
            )
        task_manager = task_manager_pod(self.id, configuration)
        memory = task_manager["spec"]["containers"][0]["resources"]["limits"]["memory"]
        sizes = {
            options.TASK_SLOTS.key: str(configuration.get(options.TASK_SLOTS)),
            options.TASKMANAGER_MEMORY.key: memory.removesuffix("i"),
            options.JOBMANAGER_MEMORY.key: f"{kubernetes_job_manager_bytes(configuration) // MIB}m",
        }
        # `io.tmp.dirs` is normally not passed to the cluster. Pass it here, because it may name
        # volumes that the user's pod template mounts.
        if directories := configuration.get(options.TMP_DIRS):
            sizes[options.TMP_DIRS.key] = directories
        application = {"mode": mode, "base-url": "", "name": self.id, "program": dict(program)}
        files = {
            CONFIGURATION_FILE: cluster_configuration(configuration, sizes).encode(),
            SECRET_FILE: new_secret().hex().encode(),
            APPLICATION_FILE: json.dumps(application).encode(),
            TASK_MANAGER_FILE: json.dumps(task_manager).encode(),
        }
        for path in _configuration_files():
            files[path.name] = path.read_bytes()
        if archive is not None:
            packed = archive.read_bytes()
            if len(packed) + sum(map(len, files.values())) < _SECRET_BYTES_MAX:
                files[PROGRAM_FILE] = packed
            else:
                files[PROGRAM_URL_FILE] = self._upload_program(packed).encode()
        return {name: base64.b64encode(content).decode() for name, content in files.items()}

    def _upload_program(self, packed: bytes) -> str:
        """Upload a program that is too large for a Secret and return its location."""
        directory = self._configuration.get(options.KUBERNETES_UPLOAD_TARGET)
        if directory is None:
            raise ConfigurationError(
                f"the program is {len(packed) / 1e6:.1f} MB, which exceeds the size limit of a "
                "Secret (1 MB)",
                hint=f"set {options.KUBERNETES_UPLOAD_TARGET.key} to a directory that the pods "
                "can also access (hdfs://, s3://), or include the program in the image and "
                "specify it as local:///path/job.py",
            )
        path = join(directory, f"{self.id}-{uuid.uuid4().hex}-{PROGRAM_FILE}")
        write_durably(path, lambda file: copy_all(BytesIO(packed), file))
        return path

    def _deployment(self, configuration: Configuration) -> dict[str, Any]:
        pod = job_manager_pod(self.id, configuration)
        return {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": self.id, "labels": labels_of(self.id)},
            "spec": {
                "replicas": self._replicas(),
                "strategy": {"type": "Recreate"},
                "selector": {"matchLabels": labels_of(self.id, "jobmanager")},
                "template": {"metadata": pod["metadata"], "spec": pod["spec"]},
            },
        }

    def _replicas(self) -> int:
        """Return the number of JobManager replicas.

        Raises:
            ConfigurationError: If multiple replicas are configured without Kubernetes high
                availability, or high availability has no storage directory.
        """
        get = self._configuration.get
        replicas = get(options.KUBERNETES_JOBMANAGER_REPLICAS)
        if get(options.HA_TYPE) == "kubernetes":
            if get(options.HA_STORAGE_DIR) is None:
                raise ConfigurationError(
                    f"{options.HA_STORAGE_DIR.key} is not set",
                    detail="a new JobManager needs this directory to recover the previous "
                    "leader's jobs",
                    hint="specify a directory that all pods can access: hdfs://..., s3://..., or "
                    "a mounted volume",
                )
        elif replicas > 1:
            raise ConfigurationError(
                f"{options.KUBERNETES_JOBMANAGER_REPLICAS.key}: {replicas} JobManagers require "
                "leader election",
                hint=f"set {options.HA_TYPE.key} to kubernetes and configure "
                f"{options.HA_STORAGE_DIR.key}",
            )
        return replicas

    def _owned(self, owner: Mapping[str, str], name: str, **content: Any) -> dict[str, Any]:
        """Return the manifest of a Kubernetes object that the cluster's Deployment owns.

        Kubernetes deletes the object when the Deployment is deleted.
        """
        metadata = {"name": name, "labels": labels_of(self.id), "ownerReferences": [owner]}
        return {"metadata": metadata, **content}

    def _service(self, owner: Mapping[str, str]) -> dict[str, Any]:
        """Return the Service that exposes the REST server to other pods and external clients."""
        service_type = self._configuration.get(options.KUBERNETES_SERVICE_TYPE)
        spec: dict[str, Any] = {
            "selector": labels_of(self.id, "jobmanager"),
            "ports": [{"name": "rest", "port": REST_PORT, "targetPort": REST_PORT}],
            "type": service_type,
        }
        if service_type == "Headless_ClusterIP":
            spec |= {"type": "ClusterIP", "clusterIP": "None"}
        service = self._owned(owner, f"{self.id}-rest", spec=spec)
        annotations = self._configuration.get(options.KUBERNETES_SERVICE_ANNOTATIONS)
        service["metadata"]["annotations"] = annotations or {}
        return service

    def _wait(self, line: StatusLine, since: str) -> None:
        """Wait until the JobManager is ready.

        Args:
            line: The status line that shows why the pod is not ready yet.
            since: The creation timestamp of the Deployment. Older pods belong to a previous cluster
                with the same ID.

        Raises:
            ClusterError: If the JobManager cannot start.
        """
        selector = selector_of(self.id, "jobmanager")
        last_response_s = time.monotonic()
        while True:
            try:
                listed_pods = self._api.list("pod", selector)
                last_response_s = time.monotonic()
            except ClusterUnreachableError:
                if time.monotonic() > last_response_s + RETRY_TIMEOUT_S:
                    raise
                time.sleep(_POLL_S)
                continue
            pods = [
                candidate
                for candidate in listed_pods
                if "deletionTimestamp" not in candidate["metadata"]
                and candidate["metadata"]["creationTimestamp"] >= since
            ]
            for pod in pods:
                if is_ready(pod):
                    return
                if reason := end_reason(pod):
                    raise ClusterError(
                        f"the JobManager of {self.id} failed to start", detail=reason
                    )
                line.print_line(waiting_reason(pod))
            if not pods:
                self._check_deployment()
            time.sleep(_POLL_S)

    def _check_deployment(self) -> None:
        """Raise `ClusterError` if the Deployment was deleted or cannot create its pod.

        A quota or missing permission to use a service account can prevent pod creation.
        """
        deployment = self._api.get("deployment", self.id)
        if deployment is None:
            raise ClusterError(f"the Deployment {self.id} was deleted")
        for condition in (deployment.get("status") or {}).get("conditions") or ():
            if condition["type"] == "ReplicaFailure" and condition["status"] == "True":
                raise ClusterError(
                    f"Kubernetes cannot create the JobManager pod of {self.id}",
                    detail=condition.get("message"),
                )


def _configuration_files() -> list[Path]:
    """Return the local logging and Hadoop configuration files to ship to the cluster."""
    import os

    files = []
    if (directory := find_config_dir(None)) is not None:
        files.append(directory / LOGGING_FILE)
    if hadoop := os.environ.get("HADOOP_CONF_DIR"):
        files += [Path(hadoop, name) for name in ("core-site.xml", "hdfs-site.xml")]
    return [path for path in files if path.is_file()]
