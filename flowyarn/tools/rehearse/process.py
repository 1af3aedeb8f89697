"""The child process that rehearses (dry-runs) one version of a job.

`flow rehearse` and `flow debug --replay` start this process. It replaces the job's sinks
(`graph_rewrite.py`), which requires importing the program's classes. It then either runs the job
itself or writes it to a file for submission to a cluster.

To rehearse the current program locally, these commands start the child process of `flow run`
instead, which calls `rehearse_pipeline`.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from flowyarn.client.job import build_job
from flowyarn.common.configuration import Configuration
from flowyarn.errors import ConfigurationError, FlowyarnError, ProgramError
from flowyarn.system.error_text import describe
from flowyarn.system.read_only import enter_read_only_mode
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.tools.deployed_program import DeployedProgram
from flowyarn.tools.rehearse.graph_rewrite import RehearsedJob
from flowyarn.tools.rehearse.spec import RehearsalSpec
from flowyarn_engine.graph.job_file import write_job
from flowyarn_engine.graph.job_graph_pb2 import JobGraph

if TYPE_CHECKING:
    from flowyarn.datastream.executor import Pipeline


def rehearse_pipeline(pipeline: Pipeline) -> None:
    """Dry-run the job that a program has just defined, with its sinks disabled.

    Raises:
        FlowyarnError: If the job does not support a dry run, or fails.
    """
    built = build_job(pipeline, embedded=True)
    _rehearse(RehearsalSpec.from_environment(), built.graph, built.blobs.__getitem__)


def _rehearse(spec: RehearsalSpec, graph: JobGraph, load_blob: Callable[[str], bytes]) -> None:
    from flowyarn_engine.entrypoint.kafka_login import install_kafka_login
    from flowyarn_engine.entrypoint.minicluster import MiniCluster

    if graph.environment.archives and not spec.job_file:
        raise ProgramError(
            "a job with archives (-pyarch) cannot be rehearsed locally",
            hint="use `flow rehearse --on-cluster`",
        )
    ends_file = Path(spec.ends_file)
    ends = json.loads(ends_file.read_text()) if ends_file.exists() else {}
    # This process asks Kafka for the end offsets. Without the keytab, it uses the ticket cache.
    with suppress(ConfigurationError):
        install_kafka_login(Configuration(dict(graph.configuration)))
    built = RehearsedJob(spec, graph, load_blob, ends).job()
    ends_file.write_text(json.dumps(ends))
    if spec.job_file:
        write_job(Path(spec.job_file), built.graph, built.blobs)
        return
    if spec.run_dir:
        os.environ["FLOW_RUN_DIR"] = spec.run_dir
    cluster = MiniCluster(dict(graph.configuration))
    cluster.submit(built, attached=True).get_job_execution_result().result()


def main() -> int:
    """Dry-run the deployed program in the directory `sys.argv[1]` and return the exit code."""
    spec = (
        RehearsalSpec.from_environment()
    )  # read this first, because `program.enter` replaces the environment variables
    enter_read_only_mode(spec.allowed)
    with tempfile.TemporaryDirectory(prefix="flowyarn-rehearsal-") as work_dir:
        try:
            program = DeployedProgram(Path(sys.argv[1]))
            program.enter(Path(work_dir))
            _rehearse(spec, program.graph, program.blob)
        except FlowyarnError as error:
            print_to_stderr(describe(error, verbose=False))
            return error.exit_code
    return 0


if __name__ == "__main__":
    sys.exit(main())
