"""Launching of a program in a child process, for commands such as `flow run`."""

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

#: The URL scheme that marks a program file as already present on the cluster, as in Flink.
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
    """Run the program that the options specify and return its exit code.

    Args:
        program: The program options.
        cluster: The options that select the cluster.
        yarn: The YARN options.
        extra: Configuration derived from the command's other options.
        plan_only: If set, print the plan in this format ("text" or "json") instead of running the
            job. Implies read-only mode.
        job_file: If set, write the job to this file instead of running it.
        application: Whether to use application mode, in which main() runs on the cluster.
        allowed: If set, run the program in read-only mode, which blocks changes to external
            systems. The listed hosts, programs, paths and plug-ins are exempt.

    Raises:
        FlowyarnError: If the options or the program are invalid.
    """
    if yarn.query:
        return _show_resources(cluster, yarn)
    if application and not cluster.target:
        cluster = replace(cluster, target=YARN_APPLICATION)
    target = find_target(cluster, yarn, extra)
    configuration = target.configuration
    attached = configuration.setdefault("execution.attached", "true").lower() != "false"
    _check(target, yarn, application)
    application = target.name in APPLICATIONS and plan_only is None
    resolved_program, arguments = _find_program(program, application)
    if target.name == LOCAL and not attached:
        raise _embedded_and_detached()
    if program.python_path:
        configuration["python.pythonpath"] = program.python_path
    # Treat `python.requirements` and `python.files` from the configuration like -pyreq and -pyfs.
    # The program's main() can then import those packages and files too.
    requirements = program.requirements or configuration.pop("python.requirements", "")
    file, _, packages = requirements.partition("#")
    files = _split([*program.python_files, configuration.pop("python.files", "")])
    _check_paths_exist("-pyfs", files)
    unpacked = _split([*program.archives, configuration.pop("python.archives", "")])
    archives = [_with_directory(archive) for archive in unpacked]
    _check_paths_exist("-pyarch", [path for path, _ in archives])
    client = program.client_executable or configuration.get("python.client.executable")
    if client:
        check_interpreter(client)
    installed = []
    if file:
        installed = [str(install_requirements(file, packages or None, interpreter=client))]
    context_json = _context(
        configuration,
        target.name,
        parallelism=program.parallelism,
        attached=attached,
        python_files=[*files, *resolved_program.ship],
        archives=archives,
        # An embedded job runs in the program's own process, where the requirements are already
        # available.
        requirements=(file, packages or None) if file and target.name != LOCAL else None,
        executable=program.executable,
    )
    imports = [*files, *installed]
    if application:
        return _run_application(
            target.name, resolved_program, arguments, context_json, imports, configuration
        )
    is_read_only = allowed is not None or plan_only is not None
    return run_program(
        resolved_program,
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


def _find_program(options: ProgramOptions, application: bool) -> tuple[Program, Sequence[str]]:
    """Return the program that the options specify, and its arguments."""
    program_name, arguments = _program_and_arguments(options)
    if application and program_name and program_name.startswith(IN_IMAGE) and not options.entry:
        program = Program(kind="file", target=program_name)
    else:
        program = find_program(program_name, entry=options.entry, module=options.module)
    if application and str(Path(program.target).parent) in ("/dev", "/dev/fd"):
        raise UsageError(
            "a program that runs on the cluster must be a file",
            detail="the program is shipped with the other files in its directory, but "
            f"{program.target} is not a regular file",
        )
    return program, (*options.first_arguments, *arguments)


def _run_application(
    target: str,
    program: Program,
    arguments: Sequence[str],
    context_json: str,
    imports: Sequence[str],
    configuration: Mapping[str, str],
) -> int:
    """Run main() on the cluster and print the application ID and the web UI address."""
    import json

    if target == KUBERNETES_APPLICATION:
        from flowyarn.deployment.kubernetes.application import run_application
    else:
        from flowyarn.deployment.yarn.application import run_application
    application_id, web = run_application(
        program, arguments, json.loads(context_json), imports, configuration
    )
    print(f"Application id: {application_id}\nJobManager Web Interface: {web}", flush=True)
    return 0


def _check(target: Target, yarn: YarnOptions, application: bool) -> None:
    """Reject options that do not apply to the target."""
    if application and target.name not in APPLICATIONS:
        raise UsageError(
            f"target {target.name} does not support running main() on the cluster",
            hint=f"flow run-application -t {' or -t '.join(APPLICATIONS)}",
        )
    if yarn.new_cluster_flags and target.name not in (YARN_PER_JOB, YARN_APPLICATION):
        raise UsageError(
            f"{', '.join(yarn.new_cluster_flags)}: only valid when starting a new YARN cluster",
            hint="pass -m yarn-cluster to start a cluster for the job",
        )


def _embedded_and_detached() -> UsageError:
    return UsageError(
        "-d: an embedded job cannot run detached",
        detail="no cluster is specified, so the job would run in the submitting process",
        hint="start a cluster with `flow cluster start`, or specify one with -m host:port",
    )


def _program_and_arguments(options: ProgramOptions) -> tuple[str | None, Sequence[str]]:
    """Return the program file and its arguments.

    If -py or -pym specifies the program, the positional PROGRAM value is treated as the program's
    first argument.
    """
    if options.python is not None and options.module is not None:
        raise UsageError("-py and -pym are mutually exclusive", hint="pass only one of them")
    if options.python is None and options.module is None:
        return options.program, options.arguments
    rest = options.arguments if options.program is None else (options.program, *options.arguments)
    return options.python, rest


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

    # The keys below are the fields of `flowyarn.datastream.context.ContextEnvironment`. A plain
    # dict is used because importing that class is slow.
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


def _check_paths_exist(option: str, paths: Sequence[str]) -> None:
    """Report a missing local file early, before the program fails because of it."""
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
    """Run a program to build its job without submitting it.

    Args:
        path: The intermediate file that the job is written to.
        allowed: The hosts, programs, paths and plug-ins that are exempt from read-only mode, which
            blocks changes to external systems. None turns the mode off.

    Raises:
        ProgramError: If the program fails or does not produce a job.
    """
    from flowyarn_engine.graph.job_file import read_job

    cluster = replace(cluster, properties={**cluster.properties, **DETACHED})
    code = launch(program, cluster, yarn, job_file=str(path), allowed=allowed)
    if code or not path.exists():
        raise ProgramError(
            "the program did not produce a job", detail="see the program's error above"
        )
    return Submission(*read_job(path))
