"""Main module of the child process that runs a user's program.

Commands such as `flow run` and `flow info` start this process, and so does the JobManager in
application mode.

The driver prints the same messages as Flink's client when a job is submitted and when it ends. It
reports exceptions as errors of the user's program, and fails if the program started no job. On
Ctrl-C, it cancels embedded (in-process) jobs. It cancels jobs on a cluster only with `-sae`, and
otherwise prints the commands for managing them.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Mapping
from typing import NoReturn

from flowyarn.client.listener import set_listener
from flowyarn.client.program import end_with_parent
from flowyarn.datastream.context import CONTEXT_VARIABLE, get_context
from flowyarn.deployment.program.interrupts import Interrupts
from flowyarn.deployment.program.runner import (
    REHEARSAL_SPEC_VARIABLE,
    PlanCaptured,
    ProgramRun,
    start_program,
)
from flowyarn.errors import FlowyarnError, JobError, ProgramError
from flowyarn.system.c_locale import restore_locale_variables
from flowyarn.system.error_text import add_program_location, describe, program_traceback
from flowyarn.system.read_only import enter_read_only_mode_if_requested, warn_about_blocked_effects
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.termination import Terminated
from flowyarn.system.uncaught import is_broken_stdout_pipe

#: The `execution.target` that starts a new YARN cluster for each job.
PER_JOB = "yarn-per-job"

#: The exit code that shells report for a process terminated by Ctrl-C.
EXIT_INTERRUPTED = 130


def main() -> int:
    """Run the program specified by FLOWYARN_PROGRAM and return the exit code."""
    command = end_with_parent()
    restore_locale_variables()
    enter_read_only_mode_if_requested()
    context = get_context()
    os.environ.pop(CONTEXT_VARIABLE, None)
    run = ProgramRun.from_environment(context)
    run.command = command
    set_listener(run)
    Interrupts().install()
    per_job = context.target == PER_JOB and run.plan_only is None
    reported: FlowyarnError | None = None
    try:
        # On the client, the parent process (`run_program`) starts this process with SIGINT blocked.
        # Unblock the signal now that Ctrl-C can be handled.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
        if per_job:
            _begin_early(context.configuration)
        start_program(run)
    except PlanCaptured as captured:
        return captured.exit_code
    except Terminated:
        run.interrupted(by_user=False)
        return EXIT_INTERRUPTED
    except KeyboardInterrupt:
        run.interrupted()
        return EXIT_INTERRUPTED
    except SystemExit as end:
        if end.code is not None:
            # The program called `sys.exit` with a code. Do not report that it started no job, even
            # for code 0, because it may only have printed its `--help`.
            return _exit_code(end)
    except FlowyarnError as error:
        reported = error
        if not isinstance(error, JobError):
            add_program_location(error)
        if not is_broken_stdout_pipe(error):
            print_to_stderr(describe(error, verbose=run.verbose))
        return error.exit_code
    # Catch every other exception and print it as an error in the user's program, not in flowyarn.
    except BaseException as error:
        if not is_broken_stdout_pipe(error):
            print_to_stderr(program_traceback(error))
        return 1
    finally:
        run.close()
        # Warn about writes to external systems that read-only mode blocked. `flow rehearse` (a dry
        # run) reports them itself.
        if REHEARSAL_SPEC_VARIABLE not in os.environ:
            warn_about_blocked_effects(reported)
        if per_job:
            _abandon()
    if not (run.job_ids or run.has_built):
        print_to_stderr(describe(_no_job(run)))
        return 1
    return 0


def _begin_early(configuration: Mapping[str, str]) -> None:
    """Start the slow parts of a YARN deployment in the background while the program runs.

    Errors are reported when the job is submitted.
    """
    from flowyarn.deployment.yarn.preparation import begin

    begin(configuration)


def _abandon() -> None:
    from flowyarn.deployment.yarn.preparation import abandon

    abandon()


def _exit_code(end: SystemExit) -> int:
    """Convert the argument of `sys.exit` to an exit code, as the interpreter does."""
    if isinstance(end.code, int):
        return end.code
    print_to_stderr(str(end.code))
    return 1


def _no_job(run: ProgramRun) -> ProgramError:
    rejection = run.context.refused
    if rejection is not None:
        return ProgramError(
            f"the program {run.target} started no job: it caught the error raised by execute()",
            detail=str(rejection),
        )
    detail = "no plan was created" if run.plan_only else "the program exited without starting a job"
    return ProgramError(
        f"the program {run.target} never called execute()",
        detail=detail,
        hint="end the program with env.execute(), execute_async() or execute_and_collect(); if "
        'the call is under `if __name__ == "__main__"`, run the program as a script',
    )


def _run() -> NoReturn:
    code = main()
    sys.stdout.flush()
    sys.exit(code)


if __name__ == "__main__":
    _run()
