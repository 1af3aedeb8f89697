"""One-line summaries of pod status. Pods are dicts as in `kubectl get -o json`."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from copy import deepcopy
from typing import Any

#: The values of a container's `state.waiting.reason` that indicate a problem that the user must
#: fix.
_STUCK = frozenset(
    {
        "ErrImagePull",
        "ImagePullBackOff",
        "ErrImageNeverPull",
        "InvalidImageName",
        "CreateContainerConfigError",
        "CreateContainerError",
        "RunContainerError",
        "CrashLoopBackOff",
    }
)
#: Descriptions of the reasons in the condition `DisruptionTarget`. Other reasons are evictions.
_DISRUPTIONS = {
    "PreemptionByScheduler": "preempted by Kubernetes",
    "PreemptionByKubeScheduler": "preempted by Kubernetes",
    "DeletionByPodGC": "its Kubernetes node was lost",
}
_KILLED = 137  # the exit code of a killed process: 128 + SIGKILL


def end_reason(pod: Mapping[str, Any]) -> str:
    """Return why a pod ended or can never run, or "" if it is running or may still run."""
    status = pod.get("status") or {}
    if status.get("reason"):  # such as "Evicted" or "NodeLost"
        return _joined(status["reason"], status.get("message"))
    for container in _containers(pod):
        state = container.get("state") or {}
        ended = state.get("terminated") or {}
        waiting = state.get("waiting") or {}
        if waiting.get("reason") in _STUCK:
            ended = (container.get("lastState") or {}).get("terminated") or {}
            if not ended:
                return _joined(waiting["reason"], waiting.get("message"))
        if ended:
            deleted = "deletionTimestamp" in pod["metadata"]
            return deletion_reason(pod) if deleted else _describe_termination(ended, pod)
    return "the pod has terminated" if status.get("phase") in ("Succeeded", "Failed") else ""


def deletion_reason(pod: Mapping[str, Any]) -> str:
    """Return why a pod was deleted, as far as Kubernetes has recorded it in the pod."""
    for condition in (pod.get("status") or {}).get("conditions") or ():
        if condition["type"] == "DisruptionTarget" and condition["status"] == "True":
            summary = _DISRUPTIONS.get(condition.get("reason"), "evicted by Kubernetes")
            return _joined(summary, condition.get("message"))
    return "the pod was deleted"


def waiting_reason(pod: Mapping[str, Any]) -> str:
    """Return the reason why a pod is not ready yet, or "" if it is running and ready."""
    status = pod.get("status") or {}
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            # Show only the first sentence of the scheduler's message, which states the reason. The
            # rest is about pods that could be evicted.
            message = str(condition.get("message") or condition.get("reason") or "")
            return f"cannot schedule the pod: {_one_line(message.partition('. ')[0])}"
    if status.get("phase") == "Running" and is_ready(pod):
        return ""
    node = node_of(pod)
    if not node:
        return "waiting for the pod to be scheduled"
    if any((container.get("state") or {}).get("running") for container in _containers(pod)):
        return f"the process is starting on {node}"
    return f"{node} is pulling the image or creating the container"


def node_of(pod: Mapping[str, Any]) -> str:
    """Return the name of the pod's node, or "" if the pod is not scheduled yet."""
    return str((pod.get("spec") or {}).get("nodeName") or "")


def avoiding_nodes(
    spec: Mapping[str, Any], nodes: Collection[str], *, is_required: bool
) -> dict[str, Any]:
    """Return a copy of a pod's spec whose node affinity also rules out, or disfavors, `nodes`."""
    result = deepcopy(dict(spec))
    # The label kubernetes.io/hostname can differ from the node's name. A field takes one value.
    fields = [
        {"key": "metadata.name", "operator": "NotIn", "values": [node]} for node in sorted(nodes)
    ]
    affinity = result["affinity"] = result.get("affinity") or {}
    rules = affinity["nodeAffinity"] = affinity.get("nodeAffinity") or {}
    if is_required:
        key = "requiredDuringSchedulingIgnoredDuringExecution"
        # A node has to match only one term, so each of the pod template's terms is narrowed.
        terms = (rules.get(key) or {}).get("nodeSelectorTerms") or [{}]
        narrowed = [
            {**term, "matchFields": [*(term.get("matchFields") or ()), *fields]} for term in terms
        ]
        rules[key] = {"nodeSelectorTerms": narrowed}
    else:
        key = "preferredDuringSchedulingIgnoredDuringExecution"
        preference = {"weight": 100, "preference": {"matchFields": fields}}
        rules[key] = [*(rules.get(key) or ()), preference]
    return result


def is_ready(pod: Mapping[str, Any]) -> bool:
    """Return whether a pod is ready and is not being deleted."""
    return (
        any(
            condition["type"] == "Ready" and condition["status"] == "True"
            for condition in (pod.get("status") or {}).get("conditions") or ()
        )
        and "deletionTimestamp" not in pod["metadata"]
    )


def _containers(pod: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield a pod's container statuses, with init containers first.

    Init containers that have succeeded are skipped.
    """
    status = pod.get("status") or {}
    for key in ("initContainerStatuses", "containerStatuses"):
        for container in status.get(key) or ():
            ended = (container.get("state") or {}).get("terminated") or {}
            if key == "containerStatuses" or ended.get("exitCode") != 0:
                yield container


def _describe_termination(ended: Mapping[str, Any], pod: Mapping[str, Any]) -> str:
    """Describe how a container terminated."""
    if ended.get("reason") == "OOMKilled":
        limits = [
            (container.get("resources") or {}).get("limits", {}).get("memory")
            for container in pod["spec"]["containers"]
        ]
        limit = next(filter(None, limits), "its limit")
        role = pod["metadata"].get("labels", {}).get("component", "taskmanager")
        return f"out of memory: the pod exceeded {limit} ({role}.memory.process.size)"
    code = ended.get("exitCode")
    summary = "killed" if code == _KILLED else f"ended with exit code {code}"
    return _joined(summary, _last_error(str(ended.get("message") or "")))


def _last_error(text: str) -> str:
    """Return the last error line of a termination message, or else its last line."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    errors = [line for line in lines if line.startswith("error: ")]
    return (errors or lines or [""])[-1]


def _joined(summary: str, detail: str | None) -> str:
    return f"{summary}: {_one_line(detail)}" if detail else summary


def _one_line(text: str) -> str:
    return " ".join(text.split())[:500]
