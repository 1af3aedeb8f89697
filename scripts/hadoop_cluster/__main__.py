"""The command-line interface of scripts/hadoop."""

from __future__ import annotations

import argparse
import json
import os
import shlex
import sys
from pathlib import Path

from hadoop_cluster import distribution
from hadoop_cluster.cluster import Cluster
from hadoop_cluster.errors import HadoopError
from hadoop_cluster.home import USUAL_PORTS, Home
from hadoop_cluster.secured import RPC, WEB

# The exit code that init scripts use for a service that is not running.
_NOT_RUNNING = 3


def main(arguments: list[str]) -> int:
    """Run the command and return the exit code."""
    options = _parser().parse_args(arguments)
    try:
        return _run(options)
    except HadoopError as error:
        print(f"error: {error}", file=sys.stderr)
        if error.hint:
            print(f"Hint: {error.hint}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return 130


def _run(options: argparse.Namespace) -> int:
    if options.command == "install":
        release = options.release or distribution.RELEASE
        java, jars = distribution.java_home(), distribution.jars(release)
        distribution.additions(release)
        print(f"Hadoop {release} in {jars}, Java in {java}")
        return 0
    cluster = Cluster(Home(options.home))
    if options.command == "start":
        started = cluster.start(
            nodes=options.nodes,
            first_port=options.ports_from,
            node_memory_mib=options.node_memory,
            hidden=tuple(options.hide) if options.hide is not None else None,
            ha=options.ha,
            kerberos={"off": ""}.get(options.kerberos, options.kerberos),
            token_life_s=options.token_life,
            https=options.https,
            release=options.release,
        )
        print(started)
    elif options.command == "stop":
        print("stopped" if cluster.stop() else "nothing was running")
    elif options.command == "env":
        for name, value in cluster.environment().items():
            print(f"export {name}={shlex.quote(value)}{':$PATH' if name == 'PATH' else ''}")
    else:
        return _status(cluster, options.json)
    return 0


def _status(cluster: Cluster, as_json: bool) -> int:
    status = cluster.status()
    if as_json:
        print(json.dumps(status, indent=2))
    else:
        print(f"{status['home']}: {'running' if status['running'] else 'not running'}")
        for name, daemon in status["daemons"].items():
            details = f"pid {daemon['pid']}, {daemon['resident-mib']} MiB" if daemon["pid"] else "-"
            print(f"  {name:<16} {details}")
    return 0 if status["running"] else _NOT_RUNNING


def _parser() -> argparse.ArgumentParser:
    data = Path(os.environ.get("XDG_DATA_HOME") or "~/.local/share")
    parser = argparse.ArgumentParser(
        prog="scripts/hadoop",
        description="A real Hadoop on this machine: HDFS, and YARN with two or more nodes.",
        epilog='Then: eval "$(scripts/hadoop env)" puts yarn, hdfs and hadoop on the PATH.',
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    text = "fetch Hadoop's jars into ~/.cache (start does so, too)"
    _add_release(commands.add_parser("install", help=text, description=text))
    for name, text in (
        ("start", "install on first use, start what does not run, wait until all serves"),
        ("stop", "stop what was started, containers too; data stay"),
        ("status", "what runs (exit code 3: not all of it)"),
        ("env", "print shell exports: HADOOP_CONF_DIR, PATH with yarn, hdfs, hadoop"),
    ):
        command = commands.add_parser(name, help=text, description=text)
        command.add_argument(
            "--home",
            type=Path,
            default=Path(os.environ.get("FLOWYARN_HADOOP_HOME") or data / "flowyarn" / "hadoop"),
            help="the cluster's directory; one cluster each "
            "(default: $FLOWYARN_HADOOP_HOME, else %(default)s)",
        )
        if name == "status":
            command.add_argument("--json", action="store_true", help="print JSON")
        if name == "start":
            _add_start_options(command)
    return parser


def _add_release(command: argparse.ArgumentParser) -> None:
    text = f"of Hadoop, e.g. 3.3.6 (default: {distribution.RELEASE})"
    command.add_argument("--release", metavar="VERSION", help=text)


def _add_start_options(command: argparse.ArgumentParser) -> None:
    _add_release(command)
    command.add_argument(
        "--https",
        action=argparse.BooleanOptionalAction,
        help="web pages by HTTPS only, with certificates of an authority of the cluster's own",
    )
    command.add_argument(
        "--kerberos",
        nargs="?",
        choices=(WEB, RPC, "off"),
        const=WEB,
        help="users prove who they are by Kerberos: `echo alice | kinit alice` (bob is another "
        "one); with `rpc` web pages are open all the same",
    )
    command.add_argument(
        "--ha",
        action=argparse.BooleanOptionalAction,
        help="two NameNodes and two ResourceManagers, each pair with one that serves",
    )
    command.add_argument(
        "--token-life",
        type=int,
        metavar="SECONDS",
        help="how long delegation tokens of HDFS live, with Kerberos (default: a week)",
    )
    command.add_argument("--nodes", type=int, metavar="N", help="NodeManagers (default: 2)")
    command.add_argument(
        "--ports-from",
        type=int,
        metavar="PORT",
        help=f"the first of {len(USUAL_PORTS)} ports (default: Hadoop's usual ones, or free ones "
        "if any is taken)",
    )
    command.add_argument(
        "--node-memory",
        type=int,
        metavar="MIB",
        help="what a NodeManager offers to containers, in MiB (default: 6144)",
    )
    command.add_argument(
        "--hide",
        type=Path,
        action="append",
        metavar="DIR",
        help="a directory that containers shall not see; may be repeated (always: this checkout, "
        "the "
        "home directory, virtual environments, /tmp)",
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
