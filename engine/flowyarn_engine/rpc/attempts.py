"""IDs of task execution attempts, which sort in the order of a job's runs.

A job begins a new run each time it starts or restarts. The IDs appear in the names of the files
that tasks write. A former leader JobManager may still be cleaning up the files of earlier runs
minutes after it lost leadership. The IDs let it distinguish those files from the files that the
next leader's tasks are writing.

An ID consists of 6 hex digits for the job, 4 for the leader, 6 for the run, and 16 that distinguish
the attempts within the run.
"""

from __future__ import annotations

from typing import Final

#: The number of digits that all attempt ids of one run of a job have in common.
RUN_DIGITS: Final = 16
_JOB_DIGITS: Final = 6


def run_prefix(job_id: str, epoch: str, attempt_number: int) -> str:
    """Return the attempt ID prefix of a job's run. The prefix increases with each run.

    Args:
        job_id: The job ID.
        epoch: The leader epoch. If jobs can fail over to another leader, the epoch starts with a
            number, as in `3-...`.
        attempt_number: The attempt number shared by all attempts of the run.
    """
    number, dash, _ = epoch.partition("-")
    leader = int(number) if dash and number.isdecimal() else 0
    return f"{job_id[:_JOB_DIGITS]:0>6}{leader & 0xFFFF:04x}{attempt_number & 0xFFFFFF:06x}"


def last_run_of_leader(run: str) -> str:
    """Return the highest prefix that the leader of `run` can give to an attempt of the job."""
    return run[:-6] + "f" * 6


def is_later(attempt_id: str, run: str) -> bool:
    """Return whether an attempt belongs to a later run of the same job.

    Args:
        attempt_id: The attempt ID, or any string that starts with its first 16 digits.
        run: A prefix returned by `run_prefix`.
    """
    return attempt_id[:_JOB_DIGITS] == run[:_JOB_DIGITS] and attempt_id[:RUN_DIGITS] > run


def is_earlier(attempt_id: str, run: str) -> bool:
    """Return whether an attempt belongs to an earlier run of the same job. See `is_later`."""
    return attempt_id[:_JOB_DIGITS] == run[:_JOB_DIGITS] and attempt_id[:RUN_DIGITS] < run


def is_first(run: str) -> bool:
    """Return whether a job has neither restarted nor changed its leader before this run."""
    return run in (run_prefix(run, "", 0), run_prefix(run, "1-", 0))
