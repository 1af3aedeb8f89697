"""The child process of `flow debug`: makes a failed call again, with the deployed program.

What is to be called stands in a file. With a program as it is now, the child is that of `flow run`,
and `ProgramRun` calls `debug_call` when the program's job is known.
"""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from flowyarn.client.job import build_job
from flowyarn.errors import FlowyarnError
from flowyarn.records.failed_call import FailedCall
from flowyarn.records.literals import read_literals
from flowyarn.system.error_text import describe
from flowyarn.system.read_only import enter_read_only_mode_if_requested, warn_about_blocked_effects
from flowyarn.system.standard_streams import say
from flowyarn.testing.failed_call_replay import FailedCallReplay, call_again
from flowyarn.tools.debug.post_mortem import call_and_debug
from flowyarn.tools.debug.single_record import SingleRecordRequest, SingleRecordRun
from flowyarn.tools.deployed_program import DeployedProgram
from flowyarn_engine.graph.job_graph_pb2 import JobGraph

if TYPE_CHECKING:
    from flowyarn.datastream.executor import Pipeline

#: The environment variable with the file of a failed call, for the child of `flow run`.
CALL_VARIABLE = "FLOWYARN_FAILED_CALL"
#: The environment variable that is set if nobody will debug the call.
ALONE_VARIABLE = "FLOWYARN_CALL_ALONE"
#: The environment variable that is set if the call comes from the job, not from a case file.
TRUSTED_VARIABLE = "FLOWYARN_CALL_TRUSTED"
#: The suffix of the file with the result of a function, beside the file of its call.
RESULT_SUFFIX = ".result"


def debug_call(
    path: Path, graph: JobGraph, blob: Callable[[str], bytes], files: Mapping[str, str]
) -> bool:
    """Make the call of a file again, in a job; whether it went well.

    Args:
        path: the file: a failed call, or a `SingleRecordRequest`. What the call gives is written
            beside it.
        graph, blob, files: see `call_again`.

    Raises:
        FlowyarnError: the job has no such function, or the file is no failed call.
    """
    said = read_literals(path.read_text())
    call: FailedCallReplay | SingleRecordRun
    if (
        "error" in said
    ):  # every failed call has one, so a stranger's case is never a `SingleRecordRequest`
        may_import = TRUSTED_VARIABLE in os.environ
        call = call_again(FailedCall(said), graph, blob, files, may_import=may_import)
    else:
        call = SingleRecordRun(SingleRecordRequest(**said), graph, blob, files)
    went_well, result = call_and_debug(call, debugs=ALONE_VARIABLE not in os.environ)
    if went_well:
        path.with_name(path.name + RESULT_SUFFIX).write_text(repr(result))
    return went_well


def debug_pipeline(path: Path, pipeline: Pipeline) -> bool:
    """The same with a job that the program has just described; nothing of it runs.

    Raises:
        FlowyarnError: see `debug_call`, or the program cannot become a job.
    """
    built = build_job(pipeline, embedded=True)
    files = {file.name: file.path for file in built.graph.cached_files}
    return debug_call(path, built.graph, built.blobs.__getitem__, files)


def main() -> int:
    """Call what the first argument names, with the program in the second; the exit code."""
    path, directory = map(Path, sys.argv[1:])
    enter_read_only_mode_if_requested()
    with tempfile.TemporaryDirectory(prefix="flowyarn-debug-") as work_dir:
        try:
            program = DeployedProgram(directory)
            files = program.enter(Path(work_dir))
            debug_call(path, program.graph, program.blob, files)
        except FlowyarnError as error:
            say(describe(error, verbose=False))
            return error.exit_code
        finally:
            warn_about_blocked_effects()
    return 0


if __name__ == "__main__":
    sys.exit(main())
