"""A wrapper around the official Kubernetes client, which only this module imports.

Objects are dicts in the format of `kubectl get -o json`.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError, ClusterUnreachableError, ConfigurationError
from flowyarn.system.extras import install_hint

if TYPE_CHECKING:
    from kubernetes.client import ApiClient

#: The timeout for one response, in seconds.
RESPONSE_TIMEOUT_S: Final = 30.0
#: The duration of one Kubernetes watch, in seconds. Watches are restarted periodically because
#: their connections may fail silently.
WATCH_S: Final = 300

_TIMEOUT: Final = (RESPONSE_TIMEOUT_S, RESPONSE_TIMEOUT_S)  # connect and read timeouts

Object = dict[str, Any]


class KubernetesError(ClusterError):
    """Kubernetes rejected a request. `status` is the HTTP status code."""

    status: int = 0


class KubernetesApi:
    """A blocking client for the objects in one Kubernetes namespace.

    Args:
        client: An API client from the official library.
        namespace: The namespace of the objects.

    Raises:
        KubernetesError: From any method, if the request is rejected.
        ClusterUnreachableError: From any method, if the API server does not respond.
    """

    def __init__(self, client: ApiClient, namespace: str) -> None:
        from kubernetes.client import AppsV1Api, CoordinationV1Api, CoreV1Api

        core = CoreV1Api(client)
        self.namespace = namespace
        self._configuration = client.configuration
        self._apis: dict[str, Any] = {
            "pod": core,
            "secret": core,
            "service": core,
            "event": core,
            "deployment": AppsV1Api(client),
            "lease": CoordinationV1Api(client),
        }

    @classmethod
    def of(cls, values: Mapping[str, str]) -> KubernetesApi:
        """Create a client from kubeconfig, falling back to the in-cluster configuration.

        Raises:
            ConfigurationError: If no cluster is configured or the client library is not installed.
        """
        configuration = Configuration(values)
        try:
            from kubernetes import client, config
        except ImportError as error:
            raise ConfigurationError(
                "the Kubernetes client library is not installed",
                detail=str(error),
                hint=install_hint("kubernetes"),
            ) from error
        settings = client.Configuration()
        file = configuration.get(options.KUBERNETES_CONFIG_FILE)
        context = configuration.get(options.KUBERNETES_CONTEXT)
        try:
            config.load_kube_config(file, context=context, client_configuration=settings)
        except (config.ConfigException, OSError) as problem:
            try:
                if file or context:
                    raise config.ConfigException(str(problem))
                config.load_incluster_config(client_configuration=settings)
            except config.ConfigException as error:
                raise ConfigurationError(
                    "no Kubernetes cluster is configured",
                    detail=str(problem),
                    hint="check that `kubectl cluster-info` works; set KUBECONFIG or "
                    f"{options.KUBERNETES_CONFIG_FILE.key} to use a file other than "
                    "~/.kube/config",
                ) from error
        settings.retries = False  # callers decide whether to retry
        return cls(client.ApiClient(settings), configuration.get(options.KUBERNETES_NAMESPACE))

    def get(self, kind: str, name: str) -> Object | None:
        """Return the named object, or None if it does not exist."""
        try:
            return self._request("read", kind, name, self.namespace)
        except KubernetesError as error:
            if error.status == 404:
                return None
            raise

    def create(self, kind: str, body: Object) -> Object:
        """Create an object and return it with the fields that the server filled in."""
        return self._request("create", kind, self.namespace, body)

    def replace(self, kind: str, body: Object) -> Object:
        """Replace an object. Fails with status 409 if it has changed since `body` was read."""
        return self._request("replace", kind, body["metadata"]["name"], self.namespace, body)

    def delete(self, kind: str, name: str) -> None:
        """Delete an object and its dependents, ignoring an object that does not exist."""
        try:
            self._request("delete", kind, name, self.namespace, propagation_policy="Background")
        except KubernetesError as error:
            if error.status != 404:
                raise

    def list(self, kind: str, selector: str) -> list[Object]:
        """Return the objects that match a label selector such as "app=x,component=y"."""
        return list(self._list(kind, selector)["items"])

    def watch(self, kind: str, selector: str) -> Iterator[tuple[str, Object]]:
        """Watch the objects that match a label selector.

        The first item is ("LIST", a list object with all current objects in "items"). Each later
        item is ("ADDED" | "MODIFIED" | "DELETED", object). The iterator ends after a few minutes,
        or when the server reports that the resource version has expired. The caller must then start
        a new watch.
        """
        from kubernetes.client.exceptions import ApiException
        from kubernetes.watch import Watch
        from urllib3.exceptions import HTTPError

        listed = self._list(kind, selector)
        yield "LIST", listed
        events = Watch(return_type="object").stream(
            getattr(self._apis[kind], f"list_namespaced_{kind}"),
            self.namespace,
            label_selector=selector,
            resource_version=listed["metadata"]["resourceVersion"],
            timeout_seconds=WATCH_S,
            _request_timeout=(RESPONSE_TIMEOUT_S, WATCH_S + RESPONSE_TIMEOUT_S),
        )
        try:
            for event in events:
                if event["type"] != "BOOKMARK":
                    yield event["type"], event["raw_object"]
        except ApiException as error:
            # 410 means that the resource version is too old. The caller starts a new watch.
            if error.status != 410:
                raise _request_error(error.status, str(error.reason)) from error
        except (HTTPError, OSError) as error:
            raise _unreachable(error) from error

    def connect(self, pod: str, port: int) -> socket.socket:
        """Open a connection to a port of a pod, like `kubectl port-forward`."""
        from kubernetes.client import ApiClient, CoreV1Api
        from kubernetes.client.exceptions import ApiException
        from kubernetes.stream import portforward

        # Use a separate `ApiClient`. While a client sets up port forwarding, other threads cannot
        # send requests through it.
        core = CoreV1Api(ApiClient(self._configuration))
        try:
            forward = portforward(
                core.connect_get_namespaced_pod_portforward,
                pod,
                self.namespace,
                ports=str(port),
            )
        except ApiException as error:
            raise _request_error(error.status, str(error.reason)) from error
        except OSError as error:
            raise _unreachable(error) from error
        connected: socket.socket = forward.socket(port)
        return connected

    def _list(self, kind: str, selector: str) -> Object:
        return self._request("list", kind, self.namespace, label_selector=selector)

    def _request(self, verb: str, kind: str, *arguments: Any, **more: Any) -> Object:
        from kubernetes.client.exceptions import ApiException
        from urllib3.exceptions import HTTPError

        method = getattr(self._apis[kind], f"{verb}_namespaced_{kind}")
        try:
            response = method(*arguments, _preload_content=False, _request_timeout=_TIMEOUT, **more)
            status, text = response.status, response.data
        except ApiException as error:
            status, text = error.status, error.body or str(error.reason)
        except (HTTPError, OSError) as error:
            raise _unreachable(error) from error
        if status >= 400:
            raise _request_error(status, text)
        result: Object = json.loads(text)
        return result


def _request_error(status: int | None, text: str | bytes) -> KubernetesError:
    """Create an error from the server's message, with a hint if a remedy is known."""
    if isinstance(text, bytes):
        text = text.decode(errors="replace")
    try:
        text = str(json.loads(text)["message"])
    except (ValueError, KeyError, TypeError):
        pass
    hint = None
    if status == 401:
        hint = "log in to the cluster and check that `kubectl get pods` works"
    elif status == 403 and "quota" not in text:
        hint = "ask the cluster administrator for the permissions in examples/kubernetes/rbac.yaml"
    error = KubernetesError(f"Kubernetes rejected the request: {text}", hint=hint)
    error.status = status or 0
    return error


def _unreachable(error: Exception) -> ClusterUnreachableError:
    return ClusterUnreachableError(
        "the Kubernetes API server is not responding",
        detail=str(error),
        hint="run `kubectl cluster-info` to check its address",
    )
