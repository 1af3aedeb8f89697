"""The child process in which `flow debug` reruns a user function call that raised.

The recorded call is read from a file and runs against the program as it was deployed.

To debug the current version of the program, `flow debug` starts the child process of `flow run`
instead of this one. There, `ProgramRun` calls `debug_pipeline` once the program has defined its
job.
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
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.testing.failed_call_replay import FailedCallReplay, create_replay
from flowyarn.tools.debug.post_mortem import call_and_debug
from flowyarn.tools.debug.single_record import SingleRecordRequest, SingleRecordRun
from flowyarn.tools.deployed_program import DeployedProgram
from flowyarn_engine.graph.job_graph_pb2 import JobGraph

if TYPE_CHECKING:
    from flowyarn.datastream.executor import Pipeline

#: The environment variable with the path of the recorded function call to debug. `flow debug` sets
#: it when it starts the child process of `flow run`.
CALL_VARIABLE = "FLOWYARN_FAILED_CALL"
#: If this environment variable is set, the recorded function call is rerun without a debugger.
ALONE_VARIABLE = "FLOWYARN_CALL_ALONE"
#: This environment variable is set if the recorded function call was fetched from the job, so its
#: classes may be imported. It is not set for a `--case` file, which is untrusted.
TRUSTED_VARIABLE = "FLOWYARN_CALL_TRUSTED"
#: The result of a rerun function call is written to the path of the call's file plus this suffix.
RESULT_SUFFIX = ".result"


def debug_call(
    path: Path, graph: JobGraph, blob: Callable[[str], bytes], files: Mapping[str, str]
) -> bool:
    """Rerun the user function call that is stored in a file, and return whether it succeeded.

    Args:
        path: A file with either a failed call (the recorded arguments of a function that raised) or
            a `SingleRecordRequest`. The result is written next to this file.
        graph, blob, files: See `create_replay`.

    Raises:
        FlowyarnError: If the job has no such function or the file does not contain a failed call.
    """
    fields = read_literals(path.read_text())
    call: FailedCallReplay | SingleRecordRun
    if (
        "error" in fields
    ):  # every `FailedCall` has this key, so an untrusted `--case` file is never run as a request
        may_import = TRUSTED_VARIABLE in os.environ
        call = create_replay(FailedCall(fields), graph, blob, files, may_import=may_import)
    else:
        call = SingleRecordRun(SingleRecordRequest(**fields), graph, blob, files)
    succeeded, result = call_and_debug(call, interactive=ALONE_VARIABLE not in os.environ)
    if succeeded:
        path.with_name(path.name + RESULT_SUFFIX).write_text(repr(result))
    return succeeded


def debug_pipeline(path: Path, pipeline: Pipeline) -> bool:
    """Build the job that the program has just defined and pass it to `debug_call`.

    The job itself is not run.

    Raises:
        FlowyarnError: If the job cannot be built or `debug_call` raises.
    """
    built = build_job(pipeline, embedded=True)
    files = {file.name: file.path for file in built.graph.cached_files}
    return debug_call(path, built.graph, built.blobs.__getitem__, files)


def main() -> int:
    """Rerun a recorded function call and return the exit code.

    `argv[1]` is the file with the call. `argv[2]` is the directory of the deployed program.
    """
    path, directory = map(Path, sys.argv[1:])
    enter_read_only_mode_if_requested()
    with tempfile.TemporaryDirectory(prefix="flowyarn-debug-") as work_dir:
        try:
            program = DeployedProgram(directory)
            files = program.enter(Path(work_dir))
            debug_call(path, program.graph, program.blob, files)
        except FlowyarnError as error:
            print_to_stderr(describe(error, verbose=False))
            return error.exit_code
        finally:
            warn_about_blocked_effects()
    return 0


if __name__ == "__main__":
    sys.exit(main())
