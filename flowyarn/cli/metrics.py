"""`flow metrics`: one Prometheus target for all of the user's YARN applications."""

from __future__ import annotations

from collections.abc import Mapping

import click

from flowyarn.cli.options import FlowCommand, cluster_options
from flowyarn.errors import ClusterError, FlowyarnError, UsageError
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.tools.options import ClusterOptions


@click.command(
    "metrics",
    cls=FlowCommand,
    examples={
        "Print the metrics once": "flow metrics",
        "Serve the metrics to Prometheus on 127.0.0.1": "flow metrics --serve 9249",
    },
)
@click.option(
    "--serve",
    "address",
    metavar="[HOST:]PORT",
    help="Serve the metrics at /metrics, without authentication. The default host is 127.0.0.1.",
)
@cluster_options
def metrics(address: str | None, cluster: ClusterOptions) -> None:
    """Prints or serves the Prometheus metrics of all your YARN applications.

    The metrics also report jobs that were still running when their YARN application ended. The
    command covers all your applications at once, so it rejects the options -m and -t, which select
    a single cluster.
    """
    from flowyarn.config.file import load_configuration
    from flowyarn.deployment.yarn.metrics import scrape

    if cluster.jobmanager or cluster.target or cluster.executor:
        raise UsageError(
            "`flow metrics` covers all YARN applications and takes no -m or -t",
            hint="scrape /metrics of the JobManager for any other cluster",
        )
    configuration = load_configuration(cluster.config_dir, cluster.properties).to_dict()
    if address is None:
        click.echo(scrape(configuration), nl=False)
        return
    host, _, port = address.rpartition(":")
    if not (port.isascii() and port.isdecimal() and len(port) <= 5 and int(port) < 1 << 16):
        raise UsageError(f"--serve must be PORT or HOST:PORT, got {address!r}")
    scrape(configuration)  # fail early if Hadoop or a Kerberos ticket is missing
    _serve(host or "127.0.0.1", int(port), configuration)


def _serve(host: str, port: int, configuration: Mapping[str, str]) -> None:
    from http import HTTPStatus
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
    from threading import Lock

    from flowyarn.deployment.yarn.metrics import CONTENT_TYPE, scrape

    scraping = Lock()

    class Handler(BaseHTTPRequestHandler):
        timeout = 30

        def do_GET(self) -> None:
            """Respond to a Prometheus scrape of `/metrics`."""
            if self.path.partition("?")[0] != "/metrics":
                self.send_error(HTTPStatus.NOT_FOUND)
                return
            try:
                with scraping:
                    body = scrape(configuration).encode()
            except FlowyarnError as error:
                print_to_stderr(f"Cannot collect the metrics: {error}")
                self.send_error(HTTPStatus.SERVICE_UNAVAILABLE)
                return
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", CONTENT_TYPE)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *arguments: object) -> None:
            """Suppress the default logging of each HTTP request."""

    try:
        server = ThreadingHTTPServer((host, port), Handler)
    except OSError as error:
        raise ClusterError(
            f"cannot listen on {host}:{port}", detail=error.strerror, hint="choose another address"
        ) from error
    with server:
        click.echo(f"Serving metrics at http://{host}:{server.server_port}/metrics")
        server.serve_forever()
