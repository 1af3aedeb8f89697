"""Generation of a new cluster's flow-conf.yaml from the client's configuration."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

from flowyarn.common.configuration import Configuration

#: Options that apply only to the client's machine or to one submission. They are omitted from the
#: cluster's flow-conf.yaml.
_LOCAL = frozenset(
    {
        "jobmanager.rpc.address",
        "jobmanager.rpc.port",
        "jobmanager.bind-host",
        "taskmanager.bind-host",
        "taskmanager.host",
        "rest.address",
        "rest.port",
        "rest.bind-address",
        "env.log.dir",
        "io.tmp.dirs",
        "security.internal.secret-file",
        "execution.target",
        "execution.attached",
        "execution.shutdown-on-attached-exit",
        "kubernetes.config.file",
        "kubernetes.context",
        "kubernetes.pod-template-file.default",
        "kubernetes.pod-template-file.jobmanager",
        "kubernetes.pod-template-file.taskmanager",
        "yarn.application.id",
        "yarn.properties-file.location",
        "python.client.executable",
        "security.kerberos.login.keytab",
        "security.kerberos.krb5-conf.path",
    }
)

_PLAIN = re.compile(r"[\w./+-]+(?:[ :][\w./+-]+)*")


def cluster_configuration(configuration: Configuration, overrides: Mapping[str, str]) -> str:
    """Return the contents of the cluster's flow-conf.yaml.

    Args:
        configuration: The client's configuration. Client-specific options are omitted.
        overrides: Cluster options that override or extend the client's configuration.
    """
    values = {key: value for key, value in configuration.to_dict().items() if key not in _LOCAL}
    values |= overrides
    return "".join(f"{key}: {_yaml(value)}\n" for key, value in sorted(values.items()))


def _yaml(value: str) -> str:
    """Format a string as a YAML scalar, unquoted if possible because that parses faster."""
    return value if _PLAIN.fullmatch(value) else json.dumps(value)
