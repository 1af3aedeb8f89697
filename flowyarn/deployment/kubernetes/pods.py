"""Kubernetes pod manifests, built from the configuration and the user's pod templates.

The client builds the TaskManager manifest too and passes it to the JobManager. To start a
TaskManager, the JobManager adds a pod name, an owner reference, and environment variables for the
TaskManager's ID and the JobManager's address (see
`flowyarn_engine/jobmanager/drivers/kubernetes.py`).
"""

from __future__ import annotations

import copy
from pathlib import Path
from typing import Any, Final, NamedTuple

from flowyarn.common.config_options import ConfigOption
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.containers import container_variables
from flowyarn.config.memory import MIB, kubernetes_job_manager_bytes, task_manager_bytes
from flowyarn.errors import ConfigurationError
from flowyarn.kubernetes.layout import (
    CONFIGURATION_DIRECTORY,
    REST_PORT,
    RPC_PORT,
    WORK_DIRECTORY,
    labels_of,
)
from flowyarn.version import __version__

#: The name of the container that runs flowyarn. A pod template may also call this container
#: `flink-main-container`, as in Flink.
MAIN_CONTAINER: Final = "flow-main-container"
_MAIN_CONTAINERS: Final = (MAIN_CONTAINER, "flink-main-container")


# The container's startup script. The log and standard output are written both to the container's
# output and to files, which `flow logs` and the web UI read. Standard error is written directly to
# the container's output, so that the final messages of a process are never lost.
_SCRIPT: Final = """\
mkdir -m 700 -p {work}/log && cd {work} && touch log/{role}.log
tail -q -n +1 -F log/{role}.log >&2 2>/dev/null &
exec python3 -m flowyarn_engine.entrypoint.kubernetes.{module} --configDir {configuration} \\
    > >(exec tee -a log/{role}.out)
"""

Object = dict[str, Any]


class _Role(NamedTuple):
    """The pod settings for either the JobManager or the TaskManagers.

    Attributes:
        name: "jobmanager" or "taskmanager".
        cpu: The CPU request in cores.
        memory: The memory request in bytes.
        cpu_limit: The CPU limit as a multiple of `cpu`.
        memory_limit: The memory limit as a multiple of `memory`.
    """

    name: str
    cpu: float
    memory: int
    cpu_limit: float
    memory_limit: float
    labels: dict[str, str] | None
    annotations: dict[str, str] | None
    nodes: dict[str, str] | None
    tolerations: list[dict[str, str]]
    template: str | None
    account: str | None


def _job_manager(configuration: Configuration) -> _Role:
    get = configuration.get
    return _Role(
        name="jobmanager",
        cpu=get(options.KUBERNETES_JOBMANAGER_CPU),
        memory=kubernetes_job_manager_bytes(configuration),
        cpu_limit=get(options.KUBERNETES_JOBMANAGER_CPU_LIMIT),
        memory_limit=get(options.KUBERNETES_JOBMANAGER_MEMORY_LIMIT),
        labels=get(options.KUBERNETES_JOBMANAGER_LABELS),
        annotations=get(options.KUBERNETES_JOBMANAGER_ANNOTATIONS),
        nodes=get(options.KUBERNETES_JOBMANAGER_NODES),
        tolerations=_parse_entries(
            options.KUBERNETES_JOBMANAGER_TOLERATIONS,
            get(options.KUBERNETES_JOBMANAGER_TOLERATIONS),
        ),
        template=get(options.KUBERNETES_JOBMANAGER_TEMPLATE),
        account=get(options.KUBERNETES_JOBMANAGER_ACCOUNT),
    )


def _task_manager(configuration: Configuration) -> _Role:
    get = configuration.get
    return _Role(
        name="taskmanager",
        cpu=get(options.KUBERNETES_TASKMANAGER_CPU) or get(options.TASK_SLOTS),
        memory=task_manager_bytes(configuration),
        cpu_limit=get(options.KUBERNETES_TASKMANAGER_CPU_LIMIT),
        memory_limit=get(options.KUBERNETES_TASKMANAGER_MEMORY_LIMIT),
        labels=get(options.KUBERNETES_TASKMANAGER_LABELS),
        annotations=get(options.KUBERNETES_TASKMANAGER_ANNOTATIONS),
        nodes=get(options.KUBERNETES_TASKMANAGER_NODES),
        tolerations=_parse_entries(
            options.KUBERNETES_TASKMANAGER_TOLERATIONS,
            get(options.KUBERNETES_TASKMANAGER_TOLERATIONS),
        ),
        template=get(options.KUBERNETES_TASKMANAGER_TEMPLATE),
        account=get(options.KUBERNETES_TASKMANAGER_ACCOUNT),
    )


def job_manager_pod(cluster_id: str, configuration: Configuration) -> Object:
    """Return the JobManager pod manifest, which is the template of the Deployment.

    Raises:
        ConfigurationError: If the pod template or an option is invalid.
    """
    pod = _pod(_job_manager(configuration), cluster_id, configuration)
    scheme = "HTTP" if configuration.get(options.SSL_REST) is False else "HTTPS"
    probe: Object = {
        "httpGet": {"path": "/", "port": REST_PORT, "scheme": scheme},
        "timeoutSeconds": 5,
    }
    # The REST server requires a client certificate, which Kubernetes' HTTP probes cannot present.
    # Use a TCP probe instead.
    if configuration.get(options.SSL_REST_AUTHENTICATION):
        probe = {"tcpSocket": {"port": REST_PORT}}
    if pod["spec"].get("hostNetwork"):
        raise ConfigurationError(
            "the JobManager pod must not use hostNetwork",
            detail="any process on the node would be able to run code in the cluster",
        )
    container = _main_container(pod)
    container["ports"] = [
        {"name": "rest", "containerPort": REST_PORT},
        {"name": "jobmanager-rpc", "containerPort": RPC_PORT},
    ]
    # With multiple JobManagers, only the leader responds to the probe.
    is_elected = configuration.get(options.HA_TYPE) == "kubernetes"
    if is_elected:
        container["readinessProbe"] = {**probe, "periodSeconds": 1, "failureThreshold": 3}
    # Without a standby, only a liveness probe replaces a hung JobManager.
    if not is_elected or configuration.get(options.KUBERNETES_JOBMANAGER_REPLICAS) == 1:
        # The JobManager may spend a long time recovering jobs before it responds.
        container["startupProbe"] = {**probe, "periodSeconds": 1, "failureThreshold": 600}
        container["livenessProbe"] = {**probe, "periodSeconds": 15, "failureThreshold": 4}
    return pod


def task_manager_pod(cluster_id: str, configuration: Configuration) -> Object:
    """Return the TaskManager pod manifest, without a pod name.

    Raises:
        ConfigurationError: If the pod template or an option is invalid.
    """
    role = _task_manager(configuration)
    pod = _pod(role, cluster_id, configuration)
    spec = pod["spec"]
    spec["restartPolicy"] = "Never"  # the JobManager decides whether to replace a TaskManager
    # These pods run user code, so they get no Kubernetes API token unless a service account is
    # configured specifically for TaskManagers.
    if role.account is None:
        spec["automountServiceAccountToken"] = False
    return pod


def _pod(role: _Role, cluster_id: str, configuration: Configuration) -> Object:
    get = configuration.get
    pod = _template(role.template or get(options.KUBERNETES_TEMPLATE))
    metadata, spec = pod["metadata"], pod["spec"]
    metadata["labels"] = {
        **metadata.get("labels", {}),
        **(role.labels or {}),
        **labels_of(cluster_id, role.name),
    }
    metadata["annotations"] = {**metadata.get("annotations", {}), **(role.annotations or {})}
    spec["serviceAccountName"] = role.account or get(options.KUBERNETES_SERVICE_ACCOUNT)
    if role.nodes:
        spec["nodeSelector"] = {**spec.get("nodeSelector", {}), **role.nodes}
    spec["tolerations"] = [*spec.get("tolerations", ()), *role.tolerations]
    pull_secrets = [
        {"name": secret_name} for secret_name in get(options.KUBERNETES_PULL_SECRETS) or ()
    ]
    spec["imagePullSecrets"] = [*spec.get("imagePullSecrets", ()), *pull_secrets]

    container = _main_container(pod)
    image = get(options.KUBERNETES_IMAGE) or container.get("image") or f"flowyarn:{__version__}"
    container["image"] = image
    container["imagePullPolicy"] = get(options.KUBERNETES_PULL_POLICY)
    script = _SCRIPT.format(
        role=role.name,
        module=role.name.replace("manager", "_manager"),
        configuration=CONFIGURATION_DIRECTORY,
        work=WORK_DIRECTORY,
    )
    container["command"] = ["bash", "-c", script]
    container["terminationMessagePolicy"] = "FallbackToLogsOnError"
    # Keep the other resources that the user's pod template requests, such as GPUs. Only CPU and
    # memory are overridden.
    template_resources = container.get("resources") or {}
    container["resources"] = {
        kind: {**(template_resources.get(kind) or {}), **amounts}
        for kind, amounts in _resources(role).items()
    }
    container["env"] = [*container.get("env", ()), *_environ(role, configuration)]
    volumes: list[tuple[str, str, Object]] = [
        ("flowyarn-configuration", CONFIGURATION_DIRECTORY, {"secret": {"secretName": cluster_id}}),
        *(
            (f"flowyarn-secret-{number}", path, {"secret": {"secretName": name}})
            for number, (name, path) in enumerate(
                (get(options.KUBERNETES_SECRETS) or {}).items(), start=1
            )
        ),
    ]
    spec["volumes"] = [
        *spec.get("volumes", ()),
        *({"name": name, **source} for name, _, source in volumes),
    ]
    container["volumeMounts"] = [
        *container.get("volumeMounts", ()),
        *({"name": name, "mountPath": path} for name, path, _ in volumes),
    ]
    return pod


def _resources(role: _Role) -> Object:
    limits = {
        "cpu": f"{role.cpu * role.cpu_limit:g}",
        "memory": f"{int(role.memory * role.memory_limit) // MIB}Mi",
    }
    requests = {"cpu": f"{role.cpu:g}", "memory": f"{role.memory // MIB}Mi"}
    return {"requests": requests, "limits": limits}


def _environ(role: _Role, configuration: Configuration) -> list[Object]:
    """Return the container's environment variables, including pod metadata and user secrets."""

    def field(name: str, path: str) -> Object:
        return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}

    option = options.KUBERNETES_ENV_SECRETS
    secrets = _parse_entries(option, configuration.get(options.KUBERNETES_ENV_SECRETS))
    try:
        secret_variables = [
            {
                "name": secret["env"],
                "valueFrom": {"secretKeyRef": {"name": secret["secret"], "key": secret["key"]}},
            }
            for secret in secrets
        ]
    except KeyError as error:
        raise ConfigurationError(
            f"{option.key}: {error.args[0]} is missing",
            hint="use the format env:VARIABLE,secret:NAME,key:KEY",
        ) from None
    if configuration.get(options.EXTERNAL_RESOURCES):
        raise ConfigurationError(
            f"{options.EXTERNAL_RESOURCES.key} is not supported on Kubernetes",
            hint="request the resource in the pod template",
        )
    prefix = options.MASTER_ENV if role.name == "jobmanager" else options.TASKMANAGER_ENV
    variables = container_variables(configuration, prefix)
    return [
        *({"name": name, "value": value} for name, value in variables.items()),
        *secret_variables,
        field("FLOW_POD_NAME", "metadata.name"),
        field("FLOW_POD_IP", "status.podIP"),
        field("FLOW_NODE_NAME", "spec.nodeName"),
        {"name": "FLOW_LOG_FILE", "value": f"{WORK_DIRECTORY}/log/{role.name}.log"},
        {"name": "HADOOP_CONF_DIR", "value": CONFIGURATION_DIRECTORY},
        {"name": "PYTHONUNBUFFERED", "value": "1"},
    ]


def _parse_entries(option: ConfigOption[Any], entries: list[str] | None) -> list[dict[str, str]]:
    """Parse each `key:value,key:value` entry of an option into a dict."""
    objects = []
    for text in entries or ():
        pairs = [part.partition(":") for part in text.split(",")]
        if not all(separator for _, separator, _ in pairs):
            raise ConfigurationError(
                f"{option.key}: invalid entry {text!r}",
                hint="use the format key:value,key:value;...",
            )
        objects.append({key.strip(): value.strip() for key, _, value in pairs})
    return objects


def _template(path: str | None) -> Object:
    """Load a pod template, or create an empty pod if `path` is None.

    The main container is moved to the front and renamed to `MAIN_CONTAINER`.
    """
    pod: Object = {}
    if path is not None:
        import yaml

        try:
            pod = yaml.safe_load(Path(path).expanduser().read_text(encoding="utf-8"))
            if not isinstance(pod, dict) or not isinstance(pod.get("spec", {}), dict):
                raise ValueError("the file is not a pod manifest")
        except (OSError, ValueError, yaml.YAMLError) as error:
            raise ConfigurationError(
                f"cannot load the pod template {path}", detail=str(error)
            ) from error
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": copy.deepcopy(pod.get("metadata") or {}),
        "spec": copy.deepcopy(pod.get("spec") or {}),
    }
    containers = pod["spec"].get("containers") or []
    main: Object = next(
        (container for container in containers if container.get("name") in _MAIN_CONTAINERS), {}
    )
    main["name"] = MAIN_CONTAINER
    pod["spec"]["containers"] = [
        main,
        *(container for container in containers if container is not main),
    ]
    return pod


def _main_container(pod: Object) -> Object:
    container: Object = pod["spec"]["containers"][0]
    return container
