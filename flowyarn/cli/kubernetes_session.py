"""The `kubernetes-session` command: start a session cluster on Kubernetes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import click

from flowyarn.cli.main import run_command
from flowyarn.cli.options import FlowCommand, configuration_options
from flowyarn.errors import UsageError


@click.command(
    "kubernetes-session",
    cls=FlowCommand,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog="Configure the session with -D. The main options are kubernetes.cluster-id, "
    "kubernetes.namespace and kubernetes.container.image.ref.",
    examples={
        "Start a session named analytics": (
            "kubernetes-session -Dkubernetes.cluster-id=analytics \\\n"
            "  -Dkubernetes.container.image.ref=registry.example.com/flowyarn"
        ),
    },
)
@configuration_options
def cli(properties: Mapping[str, str], config_dir: str | None, verbose: bool) -> int:
    """Starts a session cluster on Kubernetes and waits until it is ready."""
    from flowyarn.config.file import load_configuration
    from flowyarn.deployment.kubernetes.cluster import KubernetesCluster
    from flowyarn.deployment.program.interrupts import interruptible

    values = load_configuration(config_dir, properties).to_dict()
    if values.get("execution.attached", "false").lower() == "true":
        raise UsageError(
            "execution.attached is not supported for a Kubernetes session",
            hint="the session runs detached; stop it with `kubectl delete deployment NAME`",
        )
    with interruptible():
        cluster = KubernetesCluster(values)
        cluster.deploy()
    click.echo(
        f"The session {cluster.id} is up.\nJobManager Web Interface: {cluster.web_interface}\nTo "
        f"submit a program:\n$ flow run {cluster.options} job.py\nTo stop the session:\n$ kubectl "
        f"delete deployment -n {cluster.namespace} {cluster.id}"
    )
    return 0


def kubernetes_session(arguments: Sequence[str] | None = None) -> int:
    """Run the command with `arguments` (default: `sys.argv`) and return the exit code."""
    return run_command(cli, "kubernetes-session", arguments)
