"""REST client that reaches a JobManager on Kubernetes through the API server.

The client forwards a port of the JobManager pod, like `kubectl port-forward`, so no service has to
be exposed. Any user who can read the cluster's Secret counts as the cluster's owner. The pod can be
replaced at any time.
"""

from __future__ import annotations

import base64
import secrets
import socket
from collections.abc import Iterator, Mapping
from functools import cached_property

from flowyarn.client.rest_client import RestClient, Route
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError, ClusterUnreachableError, ConfigurationError
from flowyarn.hadoop.application_directory import SECRET_FILE
from flowyarn.kubernetes.api import KubernetesApi
from flowyarn.kubernetes.layout import OWNER_PORT, REST_PORT, options_of, selector_of
from flowyarn.kubernetes.pods import end_reason, is_ready, waiting_reason
from flowyarn.system.http import HttpClient
from flowyarn_engine.rpc.auth import rest_token


class KubernetesRestClient(RestClient):
    """A RestClient that connects through a forwarded port of the JobManager pod.

    Args:
        values: The configuration, which contains the cluster ID.

    Raises:
        ConfigurationError: If no cluster ID or no Kubernetes API server is configured.
    """

    is_direct = False

    def __init__(self, values: Mapping[str, str]) -> None:
        configuration = Configuration(values)
        super().__init__(
            f"http://localhost:{OWNER_PORT}",
            timeout_s=configuration.get(options.CLIENT_TIMEOUT).to_seconds(),
        )
        self._cluster_id = configuration.get(options.KUBERNETES_CLUSTER_ID)
        if not self._cluster_id:
            raise ConfigurationError(
                "no Kubernetes cluster ID is configured",
                hint=f"add -D{options.KUBERNETES_CLUSTER_ID.key}=NAME; `kubectl get deployments "
                "-l type=flowyarn-native-kubernetes` lists the clusters",
            )
        self._api = KubernetesApi.of(values)
        self._configured_token = configuration.get(options.REST_TOKEN)
        self._pod = ""
        # The forwarded port is known to be the REST port. This flag makes `RestClient` treat a
        # truncated response as a dead server instead of looking for another port.
        self._resolved = True

    @property
    def options(self) -> str:
        assert self._cluster_id
        return options_of(self._cluster_id, self._api.namespace)

    def _routes(self) -> Iterator[Route]:
        client = HttpClient(self.url, self._timeout_s, open_socket=self._forward)
        yield Route(client, self._owners_token, authenticated=True)

    @cached_property
    def _owners_token(self) -> str | None:
        assert self._cluster_id
        return self._configured_token or token_of(self._api, self._cluster_id)

    @property
    def page(self) -> str:
        return forwarded_page()

    def _forward(self) -> socket.socket:
        """Return a socket that the API server forwards to the JobManager's pod."""
        if not self._pod:
            self._pod = self._find_pod()
        try:
            return self._api.connect(self._pod, OWNER_PORT)
        except ClusterError as error:
            self._pod = ""  # another pod may have replaced this one
            raise self._unreachable(error.detail or error.message) from error

    def _find_pod(self) -> str:
        """Return the name of the JobManager pod.

        Raises:
            ClusterUnreachableError: If no JobManager pod is ready.
        """
        assert self._cluster_id
        reason = f"there is no such cluster in namespace {self._api.namespace}"
        for pod in self._api.list("pod", selector_of(self._cluster_id, "jobmanager")):
            if is_ready(pod):
                return str(pod["metadata"]["name"])
            reason = end_reason(pod) or waiting_reason(pod) or "its pod is terminating"
        raise self._unreachable(reason)

    def _unreachable(self, reason: str, error: OSError | None = None) -> ClusterUnreachableError:
        self._pod = ""
        return ClusterUnreachableError(
            f"the JobManager of {self._cluster_id} on Kubernetes cannot be reached",
            detail=reason,
            hint=f"`kubectl get pods -n {self._api.namespace} -l app={self._cluster_id}` shows "
            "its pods; `kubernetes-session` starts a cluster",
        )


def forwarded_page() -> str:
    """Return a web UI URL for `kubectl port-forward`, with a unique random host name."""
    return f"http://{secrets.token_hex(8)}.localhost:{REST_PORT}"


def token_of(api: KubernetesApi, cluster_id: str) -> str | None:
    """Return a cluster's REST token, derived from the cluster's Kubernetes Secret.

    Return None if the Secret is missing or unreadable.
    """
    try:
        secret = api.get("secret", cluster_id)
        if not secret:
            return None
        return rest_token(base64.b64decode(secret["data"][SECRET_FILE]).strip())
    except (ClusterError, KeyError):
        return None
