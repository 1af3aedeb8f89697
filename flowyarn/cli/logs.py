"""`flow logs`: show the merged logs of all processes of a cluster."""

from __future__ import annotations

import json
import re
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from flowyarn.cli.completion import jobs_of_cluster
from flowyarn.cli.options import FlowCommand, configuration_options, json_option
from flowyarn.cli.yarn_options import application_options
from flowyarn.errors import ClusterError, UsageError
from flowyarn.system.ids import SHORT_ID_HEX_DIGITS, is_id_prefix
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.text import printable
from flowyarn.tools.options import ClusterOptions, YarnOptions
from flowyarn.tools.targets import (
    KUBERNETES_APPLICATION,
    KUBERNETES_SESSION,
    LOCAL,
    REMOTE,
    YARN_CLUSTER,
    cluster_client,
)

if TYPE_CHECKING:
    from flowyarn.client.logs.lines import LogLine
    from flowyarn.client.logs.source import LogProcess, LogSource
    from flowyarn.client.rest_client import RestClient

_COLORS = ("cyan", "yellow", "green", "magenta", "blue", "bright_cyan", "bright_yellow")


@click.command(
    "logs",
    cls=FlowCommand,
    examples={
        "Follow the logs of a job": "flow logs -f fd72014d",
        "Search the last two hours of a YARN application's logs": (
            "flow logs --since 2h --grep 'WARN|ERROR' application_1700000000000_0042"
        ),
        "Show the last 20 lines that jobs printed": "flow logs --file .out -n 20",
    },
)
@click.argument("target_id", required=False, metavar="[ID]", shell_complete=jobs_of_cluster)
@click.option(
    "-f", "--follow", is_flag=True, help="Keep printing new lines until the cluster shuts down."
)
@click.option(
    "--jobmanager", "only_jobmanager", is_flag=True, help="Show only the JobManager's logs."
)
@click.option("--taskmanager", metavar="ID", help="Show only this TaskManager's logs.")
@click.option(
    "--container", metavar="ID", help="Show only this container's logs, e.g. 000003 or tm-3."
)
@click.option(
    "--file",
    metavar="NAME",
    help='Show only matching files, e.g. taskmanager.out, .out or "jobm*".',
)
@click.option(
    "-n",
    "--lines",
    "last",
    type=click.IntRange(min=0),
    metavar="LINES",
    help="Show only the last LINES lines.",
)
@click.option(
    "--since",
    metavar="WHEN",
    help="Show only messages from a recent period, such as 10m or 2h, or since a time, such as "
    "2026-11-23T10:00.",
)
@click.option(
    "--grep", metavar="REGEX", help="Show only messages that match this regular expression."
)
@json_option
@click.option(
    "-m",
    "jobmanager",
    metavar="HOST:PORT",
    help="The JobManager's address, with its REST or RPC port.",
)
@click.option(
    "-t", "--target", metavar="TARGET", help='The deployment target: "remote" or "yarn-session".'
)
@click.option("-e", "--executor", hidden=True, help="Legacy alias of -t.")
@application_options
@configuration_options
def logs(
    target_id: str | None,
    follow: bool,
    last: int | None,
    since: str | None,
    grep: str | None,
    file: str | None,
    as_json: bool,
    only_jobmanager: bool,
    taskmanager: str | None,
    container: str | None,
    yarn: YarnOptions,
    **of_cluster: Any,
) -> None:
    """Shows the logs of a cluster's JobManager and TaskManagers, merged by time.

    The logs include the standard output of jobs, such as the output of print(). Pass `--file .out`
    to show only the standard output. The optional ID is a job ID or a YARN application ID. A job ID
    shows only that job's messages. An application ID shows the logs of that application, even if it
    has terminated.
    """
    from flowyarn.client.logs.lines import parse_since
    from flowyarn.client.logs.processes import Processes, process_of_task_manager
    from flowyarn.client.logs.view import LogFilter, LogView
    from flowyarn.system.clock import SystemClock

    if sum((only_jobmanager, taskmanager is not None, container is not None)) > 1:
        raise UsageError("--jobmanager, --taskmanager and --container are mutually exclusive")
    # Log messages may refer to a job by a prefix of its ID.
    job = target_id[:SHORT_ID_HEX_DIGITS].lower() if target_id and is_id_prefix(target_id) else None
    if target_id and not job:
        if yarn.application_id:
            raise UsageError("the application is specified twice, as an argument and with -yid")
        yarn = replace(yarn, application_id=target_id)
    cluster = ClusterOptions(**of_cluster)
    now = SystemClock().now_ms() / 1000
    log_filter = LogFilter(
        files=file,
        since=None if since is None else parse_since(since, now),
        grep=tuple(_pattern(expression) for expression in (grep, job) if expression),
        last=last,
    )
    if taskmanager is not None:
        container = process_of_task_manager(_source(lambda _: True, cluster, yarn), taskmanager)
    processes = Processes(only_jobmanager, container)
    source = _source(processes, cluster, yarn)
    view = LogView(source, log_filter, _warn, time.sleep)
    out = sys.stdout
    write = _json if as_json else _Plain(coloured=out.isatty())
    if follow:
        _print(view.follow(out.flush), write)
    else:
        _print(view.lines(), write)
        processes.check(_warn)


def _source(
    process_filter: Callable[[LogProcess], bool], cluster: ClusterOptions, yarn: YarnOptions
) -> LogSource:
    """Return the log source, which is a YARN application or a cluster's REST server."""
    if cluster.jobmanager not in (None, YARN_CLUSTER) and yarn.application_id:
        raise UsageError("-m and -yid specify different clusters")
    application_id = yarn.application_id or _application_id(cluster)
    if application_id is None:
        from flowyarn.client.logs.rest_source import RestLogs

        return RestLogs(cluster_client(cluster), _warn, process_filter)
    from flowyarn.config.file import load_configuration
    from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
    from flowyarn.deployment.yarn.logs.source import YarnLogs
    from flowyarn.deployment.yarn.yarn_cluster import YarnCluster, check_application_id

    check_application_id(application_id)
    values = load_configuration(cluster.config_dir, cluster.properties).to_dict()
    hadoop = HadoopConfiguration.load(configuration=values)

    def rest() -> RestClient:
        return YarnCluster(values, application_id, hadoop=hadoop).read_only_rest()

    return YarnLogs(hadoop, application_id, _warn, process_filter, rest)


def _application_id(cluster: ClusterOptions) -> str | None:
    """Return the ID of the selected YARN application, or None if the cluster is not on YARN.

    The ID comes from `-m`, from `yarn.application.id`, or from the properties file that records the
    last YARN session started from this machine.
    """
    from flowyarn.config.file import load_configuration
    from flowyarn.deployment.yarn.properties_file import properties_file, read_properties

    jobmanager = cluster.jobmanager
    if jobmanager not in (None, YARN_CLUSTER):
        return jobmanager if jobmanager.startswith("application_") else None
    values = load_configuration(cluster.config_dir, cluster.properties).to_dict()
    specified = jobmanager or cluster.target or cluster.executor
    chosen = specified or values.get("execution.target")
    if chosen in (LOCAL, REMOTE, KUBERNETES_SESSION, KUBERNETES_APPLICATION):
        return None
    if application_id := values.get("yarn.application.id"):
        return application_id
    if chosen is None and values.get("rest.address"):
        return None
    path = properties_file(values)
    if session := read_properties(path):
        print_to_stderr(f"Found the YARN session {session.application_id} in {path}")
        return session.application_id
    if chosen is not None:
        raise ClusterError(
            "no YARN application is specified, and no session was started from this machine",
            hint="specify one with -yid ID; `yarn application -list` shows the running "
            "applications",
        )
    return None


def _print(lines: Iterable[LogLine], write: Callable[[LogLine], str]) -> None:
    out = sys.stdout
    for line in lines:
        out.write(write(line))
    out.flush()


def _json(line: LogLine) -> str:
    process = line.file.process
    entry = {
        "container": process.id,
        "host": process.host,
        "role": process.role,
        "file": line.file.name,
        "offset": line.offset,
        "line": line.text,
    }
    return json.dumps(entry) + "\n"


class _Plain:
    """A log line formatter that prefixes each line with the process that wrote it.

    The prefix also names the file, unless the line is from the process's main `.log` file.
    """

    def __init__(self, *, coloured: bool) -> None:
        self._coloured = coloured
        self._prefixes: dict[tuple[str, str], str] = {}

    def __call__(self, line: LogLine) -> str:
        key = line.file.process.id, line.file.name
        prefix = self._prefixes.get(key)
        if prefix is None:
            prefix = self._prefixes[key] = self._prefix(line)
        return f"{prefix} {printable(line.text)}\n"

    def _prefix(self, line: LogLine) -> str:
        process = line.file.process
        # Most lines are from the main `.log` file, so only lines from other files show a file name.
        # The name is shortened by the process's role: `taskmanager.out` becomes `.out`.
        name = line.file.name.removeprefix(process.role)
        text = printable(f"{process.short}@{process.host}{f' {name}' if name != '.log' else ''} |")
        if not self._coloured:
            return text
        number = sum(process.short.encode())
        return click.style(text, fg=_COLORS[number % len(_COLORS)])


def _pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise UsageError(f"--grep {text}: invalid regular expression", detail=str(error)) from error


def _warn(text: str) -> None:
    print_to_stderr(f"warning: {text}")
