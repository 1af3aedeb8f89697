"""Selection of the cluster that a `flow` command connects to.

The first of these that applies is used:

1. The command-line options -m, -t and -yid.
2. The configuration (`execution.target`, `rest.address`).
3. The user's most recent YARN session.
4. The leading JobManager in ZooKeeper, if configured.
5. The user's standalone cluster on this machine.

If none applies, `flow run` runs the job embedded, in the program's own process.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from flowyarn.errors import (
    ClusterError,
    ConfigurationError,
    FlowyarnError,
    UsageError,
)
from flowyarn.system.ids import is_id
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.tools.options import ClusterOptions, YarnOptions

if TYPE_CHECKING:
    from flowyarn.client.rest_client import RestClient
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster

LOCAL, REMOTE = "local", "remote"
YARN_SESSION, YARN_PER_JOB, YARN_APPLICATION = "yarn-session", "yarn-per-job", "yarn-application"
KUBERNETES_SESSION, KUBERNETES_APPLICATION = "kubernetes-session", "kubernetes-application"
#: The application-mode targets, where main() runs on the cluster.
APPLICATIONS = (YARN_APPLICATION, KUBERNETES_APPLICATION)
_TARGETS = (
    *(LOCAL, REMOTE, YARN_SESSION, YARN_PER_JOB, YARN_APPLICATION),
    *(KUBERNETES_SESSION, KUBERNETES_APPLICATION),
)

#: The value of `-m` that selects YARN.
YARN_CLUSTER = "yarn-cluster"


@dataclass(frozen=True)
class Target:
    """The resolved target of a command.

    Attributes:
        name: The value of `execution.target`.
        configuration: The merged file and command-line configuration, including the cluster's
            address.
    """

    name: str
    configuration: dict[str, str]


def find_target(
    cluster: ClusterOptions,
    yarn: YarnOptions | None = None,
    extra: Mapping[str, str] | None = None,
) -> Target:
    """Resolve the target from the command-line options and the configuration.

    Args:
        cluster: The cluster options.
        yarn: The YARN options.
        extra: Configuration derived from the command's other options. It overrides -D.

    Raises:
        UsageError, ConfigurationError: If the options or the configuration are invalid or
            unsupported.
    """
    from flowyarn.config.file import load_configuration

    yarn = yarn or YarnOptions()
    jobmanager, target_name = cluster.jobmanager, cluster.target or cluster.executor
    if target_name not in (None, YARN_CLUSTER, *_TARGETS):
        raise UsageError(
            f"unknown target {target_name!r}",
            hint=f"use one of {', '.join(_TARGETS)}, or specify a cluster with -m host:port",
        )
    if jobmanager and target_name == LOCAL:
        raise UsageError("-m cannot be combined with -t local")
    overrides = {**cluster.properties, **yarn.properties, **(extra or {})}
    if yarn.application_id:
        overrides[_APPLICATION_ID] = yarn.application_id
    values = load_configuration(cluster.config_dir, overrides).to_dict()
    values |= yarn.minimum_slots(values)
    if YARN_CLUSTER in (jobmanager, target_name):
        jobmanager, target_name = None, YARN_SESSION if yarn.application_id else YARN_PER_JOB
    if jobmanager:
        return _remote(values, jobmanager)
    chosen = target_name or values.get("execution.target")
    if yarn.application_id:
        chosen = YARN_SESSION
    return _target_from_configuration(values, chosen, overrides)


_APPLICATION_ID = "yarn.application.id"


def _target_from_configuration(
    values: dict[str, str], chosen: str | None, overrides: Mapping[str, str]
) -> Target:
    """Resolve the target when the command line specifies no address.

    Args:
        values: The complete configuration.
        chosen: The requested `execution.target`, if any.
        overrides: The part of the configuration that was set on the command line.
    """
    if chosen in (LOCAL, YARN_PER_JOB, YARN_APPLICATION):
        return Target(chosen, values)
    if chosen in (KUBERNETES_SESSION, KUBERNETES_APPLICATION):
        return Target(chosen, {**values, "execution.target": chosen})
    if chosen == YARN_SESSION or (chosen is None and values.get(_APPLICATION_ID)):
        return _session(values, overrides)
    if values.get("rest.address"):
        return Target(REMOTE, values)
    if chosen is None and (target := _last_session(values, overrides)):
        return target
    # The address of the leading JobManager is looked up in ZooKeeper.
    if values.get("high-availability.type") == "zookeeper":
        return Target(REMOTE, values)
    from flowyarn.client.discovery import Stale, find_standalone

    standalone = find_standalone()
    if isinstance(standalone, Stale):
        print_to_stderr(f"warning: {standalone.path} is ignored: {standalone.reason}")
    elif standalone is not None:
        return _remote(values, standalone.rest)
    return Target(REMOTE if chosen == REMOTE else LOCAL, values)


def _session(values: dict[str, str], overrides: Mapping[str, str]) -> Target:
    """Return the target for `yarn.application.id`, or else for the most recent YARN session."""
    if values.get(_APPLICATION_ID):
        return Target(YARN_SESSION, values)
    if target := _last_session(values, overrides):
        return target
    raise ClusterError(
        "no YARN session is specified, and none was started on this machine",
        hint=f"start one with `yarn-session -d`, or specify one with -yid or -D {_APPLICATION_ID}",
    )


def _last_session(values: dict[str, str], overrides: Mapping[str, str]) -> Target | None:
    """Return the most recently started YARN session, or None.

    The session's properties override the configuration file, and the command line overrides both.

    Raises:
        ClusterError: If the session has ended or its properties file cannot be trusted.
    """
    from flowyarn.config.check import check
    from flowyarn.deployment.yarn.properties_file import properties_file, read_properties

    path = properties_file(values)
    session = read_properties(path)
    if session is None:
        return None
    application_id = session.application_id
    values = {
        **values,
        **session.properties,
        **check(overrides)[0],
        _APPLICATION_ID: application_id,
    }
    from flowyarn.deployment.yarn.yarn_cluster import ApplicationGoneError, YarnCluster

    print_to_stderr(f"Found the YARN session {application_id} in {path}")
    try:
        YarnCluster(values, application_id).running()
    except ApplicationGoneError as error:
        raise ClusterError(
            f"{path} is stale: {error.message}",
            detail="\n".join(filter(None, [error.detail, error.recovery])),
            hint=f"delete the file (rm {path}), start a session (yarn-session -d), or select a "
            "cluster with -m or -t",
        ) from error
    except FlowyarnError as error:
        # The YARN session may still be running despite this error. Suggest selecting another
        # cluster, but not deleting the session's properties file.
        error.detail = "\n".join(filter(None, [error.detail, f"{path} points to that cluster"]))
        error.hint = f"{error.hint or 'try again'}; or select another cluster with -m or -t"
        raise
    return Target(YARN_SESSION, values)


def _remote(values: dict[str, str], address: str) -> Target:
    """Return a remote target, storing its address in `values`."""
    from urllib.parse import urlsplit

    from flowyarn.client.rest_client import parse_address

    url = parse_address(address)
    parts = urlsplit(url)
    values["rest.address"] = url if "://" in address else parts.hostname or ""
    values["rest.port"] = str(parts.port)
    return Target(REMOTE, values)


def resolve_job_id(client: RestClient, job_id: str) -> str:
    """Expand a job ID prefix, as shown in logs and the web UI, to the full ID.

    Raises:
        UsageError: If no job or more than one job matches.
    """
    if is_id(job_id):
        return job_id
    ids = [str(job["jid"]) for job in client.get("/jobs/overview")["jobs"]]
    matching = [candidate for candidate in ids if candidate.startswith(job_id)]
    if len(matching) == 1:
        return matching[0]
    raise UsageError(
        f"{len(matching) or 'no'} jobs on the cluster have an ID that starts with {job_id}",
        detail="\n".join(matching),
        hint="run `flow list -a` to show the job IDs",
    )


def cluster_client(
    cluster: ClusterOptions, yarn: YarnOptions | None = None, *, read_only: bool = False
) -> RestClient:
    """Return a REST client for the cluster of a command such as `flow list` or `flow cancel`.

    Args:
        cluster: The options that select the cluster.
        yarn: The options that select the YARN application.
        read_only: Whether YARN's web proxy may replace a direct connection. All requests except GET
            then fail.

    Raises:
        ClusterError: If no cluster is specified and none is running on this machine.
    """
    target = find_target(cluster, yarn)
    if target.name in (YARN_SESSION, YARN_PER_JOB, YARN_APPLICATION):
        values = _session(target.configuration, cluster.properties).configuration
        return _yarn_client(values, read_only)
    if target.name == LOCAL:
        if cluster.target or cluster.executor:
            raise ConfigurationError(
                "embedded jobs cannot be reached from another process",
                detail="with -t local, a job runs in the process that started it",
                hint="press Ctrl-C in that process to stop the job",
            )
        raise ClusterError(
            "no cluster is specified, and none is running on this machine",
            hint="start one with `flow cluster start`, or specify one with -m host:port",
        )
    from flowyarn.client.connect import connect

    return connect(target.configuration)


def yarn_cluster(cluster: ClusterOptions, yarn: YarnOptions) -> YarnCluster | None:
    """Return the YARN application that `cluster_client` connects to, or None for other targets."""
    target = find_target(cluster, yarn)
    if target.name not in (YARN_SESSION, YARN_PER_JOB, YARN_APPLICATION):
        return None
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster

    values = _session(target.configuration, cluster.properties).configuration
    return YarnCluster(values, values[_APPLICATION_ID])


def _yarn_client(values: Mapping[str, str], read_only: bool) -> RestClient:
    from flowyarn.deployment.yarn.web_proxy import ProxiedRestClient
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster

    cluster = YarnCluster(values, values[_APPLICATION_ID])
    client = cluster.read_only_rest() if read_only else cluster.rest()
    if isinstance(client, ProxiedRestClient):
        print_to_stderr(f"warning: {client.problem}; using YARN's web proxy")
    return client
