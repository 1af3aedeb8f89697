import threading

import pytest
from deadline import DEADLINE_S

from flowyarn.common.completable_future import CompletableFuture
from flowyarn.common.job_client import JobClient, JobProgress, Restart
from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_id import JobID
from flowyarn.common.job_status import JobStatus
from flowyarn.datastream import progress_line
from flowyarn.deployment.program.attached_job import ReportedJobClient
from flowyarn.errors import JobFailedError

JOB = JobID("0123456789abcdef" * 2)


class Job(JobClient):
    """A fake client of a job that has already finished, or has failed with `error`."""

    def __init__(self, error=None):
        self.error = error
        self.cancelled = 0

    def get_job_id(self):
        return JOB

    def get_job_status(self):
        return CompletableFuture.completed(JobStatus.RUNNING)

    def cancel(self):
        self.cancelled += 1
        return CompletableFuture.completed(None)

    def stop_with_savepoint(self, advance_to_end_of_event_time, savepoint_directory=None):
        return CompletableFuture.completed(f"stop {savepoint_directory}")

    def trigger_savepoint(self, savepoint_directory=None):
        return CompletableFuture.completed(f"savepoint {savepoint_directory}")

    def get_accumulators(self):
        return CompletableFuture.completed({"n": 1})

    def get_job_execution_result(self):
        future = CompletableFuture()
        if self.error is None:
            future.complete(JobExecutionResult(JOB, 12))
        else:
            future.complete_exceptionally(self.error)
        return future

    def collect(self, operator_id):
        yield operator_id

    def progress(self):
        return JobProgress(JobStatus.RUNNING, 5)


def reported(job, attached=True):
    return ReportedJobClient(job, attached=attached, embedded=True)


def test_attached_job_prints_flink_completion_message_once(capsys):
    client = reported(Job())
    future = client.get_job_execution_result()
    assert future.result().get_net_runtime() == 12
    future.result()
    assert client.get_job_execution_result().result() is not None
    assert capsys.readouterr().out == (
        f"Program execution finished\nJob with JobID {JOB} has finished.\nJob Runtime: 12 ms\n\n"
    )
    assert client.over


def test_detached_job_prints_no_completion_message(capsys):
    reported(Job(), attached=False).get_job_execution_result().result()
    assert capsys.readouterr().out == ""


def test_job_client_raises_the_job_failure_and_considers_the_job_ended(capsys):
    client = reported(Job(JobFailedError("no")))
    with pytest.raises(JobFailedError):
        client.get_job_execution_result().result()
    assert client.over and capsys.readouterr().out == ""


def test_progress_reporting_job_client_delegates_calls_to_the_wrapped_client():
    job = Job()
    client = reported(job)
    assert client.get_job_id() == JOB
    assert client.get_job_status().result() is JobStatus.RUNNING
    assert client.get_accumulators().result() == {"n": 1}
    assert client.stop_with_savepoint(False, "x").result() == "stop x"
    assert client.trigger_savepoint("x").result() == "savepoint x"
    assert client.progress().duration_ms == 5
    assert client.cluster is None
    future = client.get_job_execution_result()
    seen = []
    future.add_done_callback(seen.append)
    assert future.done() and not future.cancelled() and not future.cancel()
    assert future.exception() is None and len(seen) == 1
    assert not client.over
    assert list(client.collect("a")) == ["a"]
    assert client.over


def test_job_restarts_are_printed_while_results_are_being_collected(monkeypatch, capsys):
    monkeypatch.setattr(progress_line, "FIRST_DRAWN_S", 0.001)
    monkeypatch.setattr(progress_line, "INTERVAL_S", 0.001)
    polls = threading.Semaphore(0)

    class Restarted(Job):
        def progress(self):
            polls.release()
            return JobProgress(JobStatus.RUNNING, 5, (), "", 1, (Restart("ValueError", 0, 7),))

        def collect(self, operator_id):
            for _ in range(2):  # The second poll means that the first result was printed.
                assert polls.acquire(timeout=DEADLINE_S)
            yield operator_id

    assert list(reported(Restarted(), attached=False).collect("a")) == ["a"]
    assert capsys.readouterr().err == "restarted from checkpoint 7 (1st time): ValueError\n"


def test_job_client_considers_the_job_ended_after_canceling_it():
    job = Job()
    client = reported(job)
    client.cancel()
    assert client.over and job.cancelled == 1
