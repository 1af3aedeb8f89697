"""One run of a user's program: starts its code, and watches the jobs that it submits."""

from __future__ import annotations

import json
import os
import pkgutil
import runpy
import sys
import types
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from flowyarn.client.listener import say_how_it_goes_on
from flowyarn.client.program import PROGRAM_VARIABLE, without_savepoint
from flowyarn.deployment.program.attached_job import ReportedJobClient
from flowyarn.deployment.program.entry_point import check_module, find_entry
from flowyarn.errors import FlowyarnError
from flowyarn.pyflink_names import stand_in_for_pyflink
from flowyarn.system.protected_libraries import load_own_libraries
from flowyarn.system.read_only import reject_write
from flowyarn.system.standard_streams import say
from flowyarn.system.text import printable

if TYPE_CHECKING:
    from flowyarn.common.job_client import JobClient
    from flowyarn.datastream.context import ContextEnvironment
    from flowyarn.datastream.executor import Pipeline

#: How long Ctrl-C waits for a cluster to accept the cancellation (s).
CANCEL_TIMEOUT_S = 5.0

_DASHES = "-" * 62


#: The environment variable with a `Trial`, as JSON.
REHEARSAL_SPEC_VARIABLE: Final = "FLOWYARN_REHEARSAL_SPEC"

# The tools are in a higher layer, so they are loaded by name, as executors are.
_DEBUG_HANDLER: Final = "flowyarn.tools.debug.process:debug_pipeline"
_REHEARSAL_HANDLER: Final = "flowyarn.tools.rehearse.process:rehearse_pipeline"


class PlanCaptured(BaseException):
    """Ends a program of `flow info`, `flow debug` or `flow rehearse`: its job is known.

    Args:
        exit_code: what the process ends with.
    """

    def __init__(self, exit_code: int = 0) -> None:
        super().__init__()
        self.exit_code = exit_code


@dataclass
class ProgramRun:
    """What is run and what became of it.

    Attributes:
        kind, target, search_paths, arguments: see client.program.Program.
        verbose: show our own tracebacks too.
        plan_only: show the plan of the first job instead of running it ("text" or "json").
        job_file: write the job there instead of running it.
        command: what stood behind `flow run`.
    """

    context: ContextEnvironment
    kind: str
    target: str
    search_paths: tuple[str, ...]
    arguments: tuple[str, ...]
    verbose: bool = False
    plan_only: str | None = None
    job_file: str | None = None
    command: tuple[str, ...] = ()
    clients: list[ReportedJobClient] = field(default_factory=list)
    job_ids: list[str] = field(default_factory=list)

    @classmethod
    def from_environment(cls, context: ContextEnvironment) -> ProgramRun:
        """The run that FLOWYARN_PROGRAM, or the file that it names, describes, with this process's
        own arguments behind."""
        text = os.environ.pop(PROGRAM_VARIABLE)
        if application_id := os.environ.pop("FLOWYARN_APPLICATION", ""):
            from flowyarn.client.job import number_jobs

            number_jobs(application_id)
        said = json.loads(text if text.startswith("{") else Path(text).read_text())
        return cls(
            context=context,
            kind=said["kind"],
            target=said["target"],
            search_paths=tuple(said["search_paths"]),
            arguments=(*said["arguments"], *sys.argv[1:]),
            verbose=bool(said.get("verbose")),
            plan_only=said.get("plan_only"),
            job_file=said.get("job_file"),
        )

    @property
    def cancel_on_exit(self) -> bool:
        """`-sae`: who interrupts the client wants the job gone too."""
        key = "execution.shutdown-on-attached-exit"
        return self.context.configuration.get(key, "false").lower() == "true"

    @property
    def has_built(self) -> bool:
        """Whether the job is in `job_file`, for somebody who submits it."""
        return self.job_file is not None and Path(self.job_file).exists()

    # ------------------------------------------------------------------- as a JobListener

    def before(self, pipeline: Pipeline) -> None:
        """`flow info`, `flow debug` and `flow rehearse` have seen enough now."""
        if failed_call := os.environ.pop("FLOWYARN_FAILED_CALL", ""):
            debug_pipeline = pkgutil.resolve_name(_DEBUG_HANDLER)
            raise PlanCaptured(0 if debug_pipeline(Path(failed_call), pipeline) else 1)
        if REHEARSAL_SPEC_VARIABLE in os.environ:
            pkgutil.resolve_name(_REHEARSAL_HANDLER)(pipeline)
            raise PlanCaptured
        if self.plan_only:
            if sys.stdout is sys.stderr:
                sys.stdout = sys.__stdout__
            show_plan(pipeline, as_json=self.plan_only == "json")
            raise PlanCaptured
        reject_write("run a job in an explicitly local or remote environment")

    def submitted(self, job_id: str, *cluster: str) -> None:
        """Say what scripts wait for."""
        self.job_ids.append(job_id)
        lines = (f"Job has been submitted with JobID {job_id}", *cluster)
        print(printable("\n".join(lines), lines=True), flush=True)

    def follow(self, client: JobClient, *, attached: bool, embedded: bool) -> JobClient:
        """Report how it goes."""
        reported = ReportedJobClient(client, attached=attached, embedded=embedded)
        self.clients.append(reported)
        return reported

    def suspended(self, job_id: str, directory: str) -> None:
        """Say which command goes on with the job."""
        self.close()
        command = without_savepoint(self.command, self.arguments) if self.command else ["..."]
        say_how_it_goes_on(job_id, directory, command)

    # --------------------------------------------------------------------------- its end

    def wait_for_embedded(self) -> None:
        """Let embedded jobs of `execute_async` end: their cluster dies with this process."""
        for client in self.clients:
            if client.embedded and not (client.over or client.is_collected):
                client.get_job_execution_result().result()

    def interrupted(self, wished: bool = True) -> None:
        """End what the person wants ended, and say what goes on.

        Args:
            wished: it was Ctrl-C. Else embedded jobs are suspended when this process ends, and the
                cluster suspends those that are to end with it, for want of its heartbeats.
        """
        for client in self.clients:
            if client.over:
                continue
            client.close()
            if client.embedded and not wished:
                continue
            job_id = client.get_job_id()
            if not (client.embedded or (self.cancel_on_exit and wished)):
                where = f" {client.cluster}" if client.cluster else ""
                say(
                    f"job {job_id} goes on: `flow list{where}` shows it, "
                    f"`flow cancel{where} {job_id}` ends it"
                )
                continue
            try:
                if not client.embedded:
                    say(f"Cancelling job {job_id}.")
                client.cancel().result(CANCEL_TIMEOUT_S)
                if not client.embedded:
                    say(f"Cancelled job {job_id}.")
            except (FlowyarnError, TimeoutError) as error:
                say(f"error: job {job_id} could not be cancelled\n{error}")

    def close(self) -> None:
        """Take progress lines away."""
        for client in self.clients:
            client.close()


def start_program(run: ProgramRun) -> None:
    """Run the program's own code in this process, as Python itself would start it."""
    load_own_libraries()
    stand_in_for_pyflink(announces=True)
    if run.plan_only == "json" or run.job_file:
        sys.stdout = sys.stderr  # what the program prints would spoil what the command tells
    if run.job_file:
        from flowyarn.deployment.program.job_file import JobFileExecutor

        run.context.executor = JobFileExecutor(Path(run.job_file), run.context.target or "remote")
    sys.path[:0] = run.search_paths
    if run.kind == "file":
        sys.argv = [run.target, *run.arguments]
        _run_script(run.target)
    elif run.kind == "sql":
        from flowyarn.deployment.program.sql_program import run_sql_file

        run_sql_file(run.target)
    elif run.kind == "directory":
        sys.argv = [run.target, *run.arguments]
        runpy.run_path(run.target, run_name="__main__")
    elif run.kind == "module":
        sys.argv = [run.target, *run.arguments]
        check_module(run.target)
        runpy.run_module(run.target, run_name="__main__", alter_sys=True)
    else:
        assert run.kind == "entry", run.kind
        sys.argv = [run.target, *run.arguments]
        find_entry(run.target)()
    run.wait_for_embedded()


def _run_script(path: str) -> None:
    """Run a file as `python FILE` does: it is the real `__main__`, also after it has ended."""
    module = types.ModuleType("__main__")
    module.__dict__.update(__file__=path, __builtins__=__builtins__)
    sys.modules["__main__"] = module
    sys.path.insert(0, os.path.dirname(path))
    with open(path, "rb") as file:
        source = file.read()
    exec(compile(source, path, "exec", dont_inherit=True), module.__dict__)


def show_plan(pipeline: Pipeline, *, as_json: bool) -> None:
    """Print a job's plan as `flow info` does: a drawing, and Flink's JSON below it."""
    from flowyarn_engine.graph import build_stream_graph, describe_functions, draw

    graph = build_stream_graph(pipeline)
    if as_json:
        print(graph.plan_json(), flush=True)
        return
    print(printable(draw(graph), lines=True))
    if functions := describe_functions(graph):
        print("\nFunctions:", *map(printable, functions), sep="\n    ")
    print("\n----------------------- Execution Plan -----------------------")
    print(graph.plan_json())
    print(f"{_DASHES}\n\nNo description provided.", flush=True)
