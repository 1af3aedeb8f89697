"""The `flow sql` command, which runs SQL from a shell, files or the command line."""

from __future__ import annotations

from functools import partial

import click

from flowyarn.cli.options import FlowCommand, resnapshot_option, target_options
from flowyarn.tools.options import ClusterOptions


@click.command(
    "sql",
    cls=FlowCommand,
    epilog="Without -e or -f, the command starts an interactive shell. Statements end with a "
    "semicolon and may span several lines. Ctrl-C cancels a query, and Ctrl-D exits the shell.",
    examples={
        "Start an interactive shell": "flow sql",
        "Create tables, then run a query": (
            'flow sql -i tables.sql -e "SELECT * FROM orders LIMIT 10"'
        ),
        "Run a script with parallelism 4": "flow sql -p 4 -f pipeline.sql",
    },
)
@click.option(
    "-e",
    "--execute",
    "statements",
    multiple=True,
    metavar="SQL",
    help="Execute SQL statements and exit. Can be repeated.",
)
@click.option(
    "-f",
    "--file",
    "files",
    multiple=True,
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, allow_dash=True),
    help="Execute the statements in a file and exit. Use `-` for standard input.",
)
@click.option(
    "-i",
    "--init",
    "init_files",
    multiple=True,
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False),
    help="Execute the statements in this file first, for example to create tables and set options.",
)
@click.option("--json", "as_json", is_flag=True, help="Print rows as JSON, one per line.")
@click.option(
    "-p",
    "--parallelism",
    type=click.IntRange(min=1),
    metavar="N",
    help="The default parallelism of the jobs.",
)
@resnapshot_option
@target_options
def sql(
    *,
    statements: tuple[str, ...],
    files: tuple[str, ...],
    init_files: tuple[str, ...],
    as_json: bool,
    parallelism: int | None,
    resnapshot: bool,
    cluster: ClusterOptions,
) -> int:
    """Executes SQL queries, INSERTs and other statements."""
    from flowyarn.client.listener import set_listener
    from flowyarn.datastream.context import ContextEnvironment, set_context
    from flowyarn.system.termination import Terminated, graceful_termination
    from flowyarn.tools.sql.shell import Shell
    from flowyarn.tools.targets import LOCAL, cluster_client, find_target

    target = find_target(cluster)
    extra = {"execution.resnapshot": "true"} if resnapshot else {}
    context = ContextEnvironment(
        target=target.name,
        parallelism=parallelism,
        configuration={**target.configuration, **extra},
        configuration_complete=True,
    )
    set_context(context)
    shell = Shell(
        is_embedded=target.name == LOCAL,
        as_json=as_json,
        verbose=cluster.verbose,
        cluster=partial(cluster_client, cluster, read_only=True),
    )
    set_listener(shell.listener)
    with graceful_termination():
        try:
            for path in (*init_files, *files):
                shell.run_file(path)
            for statement in statements:
                shell.run(statement)
            return shell.wait() if files or statements else shell.interact()
        except Terminated as termination:
            # Exit normally, because the exit handlers suspend all embedded jobs.
            return 128 + int(termination.args[0])
        finally:
            set_listener(None)
