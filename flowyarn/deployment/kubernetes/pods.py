"""The pods of a cluster, from its configuration and the user's templates.

A JobManager gets the finished pod of TaskManagers, to which it only adds a name, an owner and where
it is itself (`jobmanager/drivers/kubernetes.py`).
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

#: The name of the container in which flowyarn runs, and the names by which pod templates may refer
#: to it: Flink's is accepted, too.
MAIN_CONTAINER: Final = "flow-main-container"
_MAIN_CONTAINERS: Final = (MAIN_CONTAINER, "flink-main-container")


# The log is written to a file, for `flow logs` and the web page, and to the container's output. So
# is standard output; standard error goes to the container directly, so that the last words of a
# process are never lost.
_SCRIPT: Final = """\
mkdir -m 700 -p {work}/log && cd {work} && touch log/{role}.log
tail -q -n +1 -F log/{role}.log >&2 2>/dev/null &
exec python3 -m flowyarn_engine.entrypoint.kubernetes_{role} --configDir {configuration} \\
    > >(exec tee -a log/{role}.out)
"""

Object = dict[str, Any]


class _Role(NamedTuple):
    """What is configured for one of the two kinds of pods.

    Attributes:
        name: "jobmanager" or "taskmanager".
        cpu, memory: what the pod requests: cores, and bytes.
        cpu_limit, memory_limit: its limits, as multiples of that.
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
        tolerations=_objects(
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
        tolerations=_objects(
            options.KUBERNETES_TASKMANAGER_TOLERATIONS,
            get(options.KUBERNETES_TASKMANAGER_TOLERATIONS),
        ),
        template=get(options.KUBERNETES_TASKMANAGER_TEMPLATE),
        account=get(options.KUBERNETES_TASKMANAGER_ACCOUNT),
    )


def job_manager_pod(cluster_id: str, configuration: Configuration) -> Object:
    """The JobManager's pod, as its Deployment's template.

    Raises:
        ConfigurationError: a template or an option cannot be understood.
    """
    pod = _pod(_job_manager(configuration), cluster_id, configuration)
    scheme = "HTTP" if configuration.get(options.SSL_REST) is False else "HTTPS"
    page: Object = {
        "httpGet": {"path": "/", "port": REST_PORT, "scheme": scheme},
        "timeoutSeconds": 5,
    }
    # Kubernetes has no client certificate for probes over TLS.
    if configuration.get(options.SSL_REST_AUTHENTICATION):
        page = {"tcpSocket": {"port": REST_PORT}}
    if pod["spec"].get("hostNetwork"):
        raise ConfigurationError(
            "the JobManager's pod cannot have hostNetwork",
            detail="every process of the node could run code in the cluster",
        )
    container = _main_container(pod)
    container["ports"] = [
        {"name": "rest", "containerPort": REST_PORT},
        {"name": "jobmanager-rpc", "containerPort": RPC_PORT},
    ]
    # With several JobManagers, only the leading one answers the probe.
    if configuration.get(options.HA_TYPE) == "kubernetes":
        container["readinessProbe"] = {**page, "periodSeconds": 1, "failureThreshold": 3}
    else:  # before it answers, a single JobManager may take over jobs for a long time
        container["startupProbe"] = {**page, "periodSeconds": 1, "failureThreshold": 600}
        container["livenessProbe"] = {**page, "periodSeconds": 15, "failureThreshold": 4}
    return pod


def task_manager_pod(cluster_id: str, configuration: Configuration) -> Object:
    """A TaskManager's pod, without its name.

    Raises:
        ConfigurationError: see `job_manager_pod`.
    """
    role = _task_manager(configuration)
    pod = _pod(role, cluster_id, configuration)
    spec = pod["spec"]
    spec["restartPolicy"] = "Never"  # the JobManager decides whether to replace a TaskManager
    # The code of jobs runs in these pods. It gets no access to Kubernetes unless a service account
    # is configured.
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
    pull_secrets = [{"name": one} for one in get(options.KUBERNETES_PULL_SECRETS) or ()]
    spec["imagePullSecrets"] = [*spec.get("imagePullSecrets", ()), *pull_secrets]

    container = _main_container(pod)
    image = get(options.KUBERNETES_IMAGE) or container.get("image") or f"flowyarn:{__version__}"
    container["image"] = image
    container["imagePullPolicy"] = get(options.KUBERNETES_PULL_POLICY)
    script = _SCRIPT.format(
        role=role.name, configuration=CONFIGURATION_DIRECTORY, work=WORK_DIRECTORY
    )
    container["command"] = ["bash", "-c", script]
    container["terminationMessagePolicy"] = "FallbackToLogsOnError"
    # A template may also ask for other resources, such as GPUs.
    given = container.get("resources") or {}
    container["resources"] = {
        kind: {**(given.get(kind) or {}), **amounts} for kind, amounts in _resources(role).items()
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
    """What the process learns of its pod, and the user's secrets."""

    def field(name: str, path: str) -> Object:
        return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}

    option = options.KUBERNETES_ENV_SECRETS
    secrets = _objects(option, configuration.get(options.KUBERNETES_ENV_SECRETS))
    try:
        given = [
            {
                "name": secret["env"],
                "valueFrom": {"secretKeyRef": {"name": secret["secret"], "key": secret["key"]}},
            }
            for secret in secrets
        ]
    except KeyError as error:
        raise ConfigurationError(
            f"{option.key}: {error.args[0]} is missing",
            hint="write env:VARIABLE,secret:NAME,key:KEY",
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
        *given,
        field("FLOW_POD_NAME", "metadata.name"),
        field("FLOW_POD_IP", "status.podIP"),
        {"name": "FLOW_LOG_FILE", "value": f"{WORK_DIRECTORY}/log/{role.name}.log"},
        {"name": "HADOOP_CONF_DIR", "value": CONFIGURATION_DIRECTORY},
        {"name": "PYTHONUNBUFFERED", "value": "1"},
    ]


def _objects(option: ConfigOption[Any], texts: list[str] | None) -> list[dict[str, str]]:
    """Each `key:value,key:value` of an option's value as a dict."""
    objects = []
    for text in texts or ():
        pairs = [part.partition(":") for part in text.split(",")]
        if not all(separator for _, separator, _ in pairs):
            raise ConfigurationError(
                f"{option.key}: {text!r} is not allowed", hint="write key:value,key:value;..."
            )
        objects.append({key.strip(): value.strip() for key, _, value in pairs})
    return objects


def _template(path: str | None) -> Object:
    """The user's pod, or an empty one; its main container comes first, by our name."""
    pod: Object = {}
    if path is not None:
        import yaml

        try:
            pod = yaml.safe_load(Path(path).expanduser().read_text(encoding="utf-8"))
            if not isinstance(pod, dict) or not isinstance(pod.get("spec", {}), dict):
                raise ValueError("it is no pod")
        except (OSError, ValueError, yaml.YAMLError) as error:
            raise ConfigurationError(
                f"the pod template {path} cannot be used", detail=str(error)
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
