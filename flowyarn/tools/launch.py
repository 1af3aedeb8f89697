"""What `flow run` and `flow info` share: from a command line to a program in a child process."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from flowyarn.client.packaging.requirements import install_requirements
from flowyarn.client.program import Program, check_interpreter, find_program, run_program
from flowyarn.errors import ProgramError, UsageError
from flowyarn.system.read_only import read_only_environment
from flowyarn.tools.options import DETACHED, ClusterOptions, ProgramOptions, YarnOptions
from flowyarn.tools.targets import (
    APPLICATIONS,
    KUBERNETES_APPLICATION,
    LOCAL,
    YARN_APPLICATION,
    YARN_PER_JOB,
    Target,
    find_target,
)

if TYPE_CHECKING:
    from flowyarn_engine.graph.job_graph_pb2 import JobGraph

#: The prefix of a program's path that exists where the cluster runs it, as in Flink.
IN_IMAGE = "local://"


def launch(
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    extra: Mapping[str, str] | None = None,
    *,
    plan_only: str | None = None,
    job_file: str | None = None,
    application: bool = False,
    allowed: Sequence[str] | None = None,
) -> int:
    """Run the program that the options name; its exit code.

    Args:
        program: what they say about it.
        cluster: what they say about where it runs.
        yarn: the options about YARN.
        extra: configuration that the command's other options stand for.
        plan_only: show what it would run, as "text" or "json", and run nothing.
        job_file: write the job there, and run nothing.
        application: main() runs on the cluster, too.
        allowed: Run the program in read-only mode, with these exempt targets. `plan_only` implies
            read-only mode.

    Raises:
        FlowyarnError: the options or the program are wrong.
    """
    if yarn.query:
        return _show_resources(cluster, yarn)
    if application and not cluster.target:
        cluster = replace(cluster, target=YARN_APPLICATION)
    where = find_target(cluster, yarn, extra)
    configuration = where.configuration
    attached = configuration.setdefault("execution.attached", "true").lower() != "false"
    _check(where, yarn, application)
    application = where.name in APPLICATIONS and plan_only is None
    found, arguments = _find_program(program, application)
    if where.name == LOCAL and not attached:
        raise _embedded_and_detached()
    if program.python_path:
        configuration["python.pythonpath"] = program.python_path
    # Configured requirements and files are handled as the command's options are, so that main()
    # gets them, too.
    named = program.requirements or configuration.pop("python.requirements", "")
    file, _, packages = named.partition("#")
    files = _split([*program.python_files, configuration.pop("python.files", "")])
    _refuse_missing("-pyfs", files)
    unpacked = _split([*program.archives, configuration.pop("python.archives", "")])
    archives = [_with_directory(one) for one in unpacked]
    _refuse_missing("-pyarch", [path for path, _ in archives])
    client = program.client_executable or configuration.get("python.client.executable")
    if client:
        check_interpreter(client)
    installed = []
    if file:
        installed = [str(install_requirements(file, packages or None, interpreter=client))]
    context_json = _context(
        configuration,
        where.name,
        parallelism=program.parallelism,
        attached=attached,
        python_files=[*files, *found.ship],
        archives=archives,
        # An embedded job uses the requirements that are installed for the program itself.
        requirements=(file, packages or None) if file and where.name != LOCAL else None,
        executable=program.executable,
    )
    imports = [*files, *installed]
    if application:
        return _run_application(where.name, found, arguments, context_json, imports, configuration)
    is_read_only = allowed is not None or plan_only is not None
    return run_program(
        found,
        arguments,
        context_json=context_json,
        interpreter=client,
        python_files=imports,
        environment=read_only_environment(allowed or ()) if is_read_only else None,
        verbose=cluster.verbose,
        plan_only=plan_only,
        job_file=job_file,
    )


def _show_resources(cluster: ClusterOptions, yarn: YarnOptions) -> int:
    from flowyarn.config.file import load_configuration
    from flowyarn.deployment.yarn.query import describe_resources

    values = load_configuration(cluster.config_dir, {**cluster.properties, **yarn.properties})
    print(describe_resources(values.to_dict()))
    return 0


def _find_program(said: ProgramOptions, application: bool) -> tuple[Program, Sequence[str]]:
    """The program that options name, and its arguments."""
    named, arguments = _program_and_arguments(said)
    if application and named and named.startswith(IN_IMAGE) and not said.entry:
        found = Program(kind="file", target=named)
    else:
        found = find_program(named, entry=said.entry, module=said.module)
    if application and str(Path(found.target).parent) in ("/dev", "/dev/fd"):
        raise UsageError(
            "a program that runs on the cluster must be a file",
            detail=f"it travels there with its neighbours, and {found.target} has none",
        )
    return found, (*said.first_arguments, *arguments)


def _run_application(
    target: str,
    found: Program,
    arguments: Sequence[str],
    context_json: str,
    imports: Sequence[str],
    configuration: Mapping[str, str],
) -> int:
    """Have main() run on the cluster, and say where."""
    import json

    if target == KUBERNETES_APPLICATION:
        from flowyarn.deployment.kubernetes.application import run_application
    else:
        from flowyarn.deployment.yarn.application import run_application
    application_id, web = run_application(
        found, arguments, json.loads(context_json), imports, configuration
    )
    print(f"Application id: {application_id}\nJobManager Web Interface: {web}", flush=True)
    return 0


def _check(where: Target, yarn: YarnOptions, application: bool) -> None:
    """Refuse what makes no sense at that target."""
    if application and where.name not in APPLICATIONS:
        raise UsageError(
            f"main() cannot run on the cluster at the target {where.name}",
            hint=f"flow run-application -t {' or -t '.join(APPLICATIONS)}",
        )
    if yarn.given and where.name not in (YARN_PER_JOB, YARN_APPLICATION):
        raise UsageError(
            f"{', '.join(yarn.given)}: there is no new cluster on YARN to which they apply",
            hint="-m yarn-cluster brings one up for the job",
        )


def _embedded_and_detached() -> UsageError:
    return UsageError(
        "-d: an embedded job cannot be left alone",
        detail="no cluster is named, so the job would run in the process that submits it",
        hint="start a cluster with `flow cluster start`, or name one with -m host:port",
    )


def _program_and_arguments(said: ProgramOptions) -> tuple[str | None, Sequence[str]]:
    """With -py or -pym the program is named already: what looks like one is its first argument."""
    if said.python is not None and said.module is not None:
        raise UsageError("-py and -pym name two programs", hint="give one of them")
    if said.python is None and said.module is None:
        return said.program, said.arguments
    rest = said.arguments if said.program is None else (said.program, *said.arguments)
    return said.python, rest


def _context(
    configuration: dict[str, str],
    target: str,
    *,
    parallelism: int | None,
    attached: bool,
    python_files: Sequence[str],
    archives: Sequence[tuple[str, str | None]],
    requirements: tuple[str, str | None] | None,
    executable: str | None,
) -> str:
    import json

    # The fields of flowyarn.datastream.context.ContextEnvironment, whose import would take long.
    return json.dumps(
        {
            "target": target,
            "parallelism": parallelism,
            "configuration": configuration,
            "configuration_complete": True,
            "attached": attached,
            "python_files": list(python_files),
            "python_archives": archives,
            "python_requirements": requirements,
            "python_executable": executable,
        }
    )


def _refuse_missing(option: str, paths: Sequence[str]) -> None:
    """Say that a file is missing before the program fails for want of it."""
    for path in paths:
        local = path.removeprefix("file://")
        if "://" not in local and not Path(local).expanduser().exists():
            raise ProgramError(
                f"{option}: {path} does not exist", hint=f"paths are relative to {Path.cwd()}"
            )


def _with_directory(archive: str) -> tuple[str, str | None]:
    path, _, directory = archive.partition("#")
    return path, directory or None


def _split(values: Sequence[str]) -> list[str]:
    return [part.strip() for value in values for part in value.split(",") if part.strip()]


class Submission(Struct, frozen=True):
    """A job that can be submitted."""

    graph: JobGraph
    blobs: dict[str, bytes]


def build_submission(
    program: ProgramOptions,
    cluster: ClusterOptions,
    yarn: YarnOptions,
    path: Path,
    allowed: Sequence[str] | None = None,
) -> Submission:
    """Run a program for its job alone.

    Args:
        path: a file that is written on the way.
        allowed: The targets that are exempt from read-only mode. None turns the mode off.

    Raises:
        ProgramError: the program has given none.
    """
    from flowyarn_engine.graph.job_file import read_job

    cluster = replace(cluster, properties={**cluster.properties, **DETACHED})
    code = launch(program, cluster, yarn, job_file=str(path), allowed=allowed)
    if code or not path.exists():
        raise ProgramError("the program has given no job", detail="its own error stands above")
    return Submission(*read_job(path))
