"""Operators: a program's job, and a directory of jobs."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

from airflow.exceptions import AirflowException
from airflow.sdk import BaseOperator, BaseOperatorLink

from flowyarn_airflow.commands import OVER, Job, call, submitted
from flowyarn_airflow.triggers import JobTrigger

#: Targets whose cluster ends with its job: nobody could be asked for its result afterwards.
_OF_ONE_JOB = ("yarn-cluster", "yarn-per-job")


class JobLink(BaseOperatorLink):
    """Leads from a task to the web page of its job's cluster."""

    name = "flowyarn"

    def get_link(self, operator: Any, *, ti_key: Any) -> str:
        """See BaseOperatorLink."""
        from airflow.sdk.execution_time.xcom import XCom

        job = XCom.get_value(ti_key=ti_key, key="job")
        return f"{job['page']}/#/jobs/{job['job_id']}" if job and job["page"] else ""


class FlowRunOperator(BaseOperator):
    """Runs a program, and waits for its job: `flow run [options] program [arguments]`.

    Args:
        program: a .py or .sql file, a directory, a wheel; on the worker.
        arguments: the program's own.
        options: of `flow run`: the cluster, parallelism, requirements ...
        flow: the command, where it is not on the PATH.
        env: variables for it, beside the worker's own.
        wait: False: the task is done when the job is submitted.
        deferrable: wait without a worker. (For a cluster of one job, `-m yarn-cluster`, a worker
            waits.)
        poll_interval: between two questions (s).
        stop_on_kill: stop the job with a savepoint when a user ends the task.
    """

    template_fields = ("program", "arguments", "options", "env")
    operator_extra_links = (JobLink(),)

    def __init__(
        self,
        *,
        program: str,
        arguments: Sequence[str] = (),
        options: Sequence[str] = (),
        flow: str = "flow",
        env: Mapping[str, str] | None = None,
        wait: bool = True,
        deferrable: bool = True,
        poll_interval: float = 10.0,
        stop_on_kill: bool = True,
        **kwargs: Any,
    ) -> None:
        super().__init__(**kwargs)
        self.program = program
        self.arguments = list(arguments)
        self.options = list(options)
        self.flow = flow
        self.env = dict(env or {})
        self.wait = wait
        self.deferrable = deferrable
        self.poll_interval = poll_interval
        self.stop_on_kill = stop_on_kill
        self._job: Job | None = None

    def execute(self, context: Any) -> str:
        """Submit the job, and wait for it; its id."""
        is_alone = not set(self.options).isdisjoint(_OF_ONE_JOB)
        detached = [] if is_alone and self.wait else ["-d"]
        command = [self.flow, "run", *detached, *self.options, self.program, *self.arguments]
        output = call(command, self.env)
        self.log.info("%s", output)
        self._job = job = submitted(self.flow, output, self.env)
        told = {**asdict(job), "cluster": list(job.cluster)}
        # Whoever may look at Airflow sees this, and variables may be secrets.
        shown = {name: value for name, value in told.items() if name != "env"}
        context["ti"].xcom_push(key="job", value=shown)
        if not self.wait or is_alone:
            return job.job_id
        if self.deferrable:
            trigger = JobTrigger(told, self.poll_interval, stops=self.stop_on_kill)
            self.defer(trigger=trigger, method_name="ended")
        while (state := job.state()) not in OVER:
            time.sleep(self.poll_interval)
        return self.ended(context, {"job_id": job.job_id, "state": state, "why": job.why()})

    def ended(self, context: Any, event: Mapping[str, str]) -> str:
        """The job is over: fail as it did, with the user's own traceback."""
        if event["state"] != "FINISHED":
            raise AirflowException(f"job {event['job_id']} is {event['state']}\n{event['why']}")
        return event["job_id"]

    def on_kill(self) -> None:
        """Stop the job with a savepoint while a worker waits for it."""
        if self._job is not None and self.stop_on_kill:
            self.log.info("%s", self._job.stop())


class FlowApplyOperator(BaseOperator):
    """Has a cluster run the jobs of a directory: `flow apply [options] directory`.

    Args:
        directory: with its jobs.yaml; on the worker.
        options: of `flow apply`: the cluster, `--prune` ...
        flow, env: see FlowRunOperator.
    """

    template_fields = ("directory", "options", "env")

    def __init__(
        self,
        *,
        directory: str,
        options: Sequence[str] = (),
        flow: str = "flow",
        env: Mapping[str, str] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(**kwargs)
        self.directory = directory
        self.options = list(options)
        self.flow = flow
        self.env = dict(env or {})

    def execute(self, context: Any) -> str:
        """Apply the directory; what the command says."""
        command = [self.flow, "apply", *self.options, self.directory]
        output = call(command, self.env)
        self.log.info("%s", output)
        return output
