"""The result that `execute()` returns for a job."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from flowyarn.common.job_id import JobID
from flowyarn.errors import JobError

__all__ = ["JobExecutionResult"]


class JobExecutionResult:
    """The result of a job execution, with the job's ID and runtime.

    Args:
        job_id: The ID of the job.
        net_runtime_ms: The runtime in milliseconds, or None if the job was submitted in detached
            mode (`flow run -d`).
        accumulators: The final accumulator values by name. Empty for every executed job, because
            flowyarn has no user accumulators.
    """

    def __init__(
        self,
        job_id: JobID,
        net_runtime_ms: int | None = None,
        accumulators: Mapping[str, Any] | None = None,
    ) -> None:
        self._job_id = job_id
        self._net_runtime_ms = net_runtime_ms
        self._accumulators = dict(accumulators or {})

    def get_job_id(self) -> JobID:
        """Return the ID of the job."""
        return self._job_id

    def is_job_execution_result(self) -> bool:
        """Return whether the job ran to completion, so its runtime and accumulators are known."""
        return self._net_runtime_ms is not None

    def get_net_runtime(self) -> int:
        """Return the runtime of the job in milliseconds.

        Raises:
            JobError: If the job was submitted in detached mode.
        """
        if self._net_runtime_ms is None:
            raise JobError(
                f"job {self._job_id} was submitted detached, so its runtime is not available",
                hint="run the job attached (without -d), or query the cluster with flow list -a",
            )
        return self._net_runtime_ms

    def get_accumulator_result(self, accumulator_name: str) -> Any:
        """Return the final value of an accumulator, or None if it does not exist.

        flowyarn has no user accumulators, so the result is None for every executed job.

        Args:
            accumulator_name: The name of the accumulator.

        Raises:
            JobError: If the job was submitted in detached mode.
        """
        return self.get_all_accumulator_results().get(accumulator_name)

    def get_all_accumulator_results(self) -> dict[str, Any]:
        """Return the final values of all accumulators, by name.

        flowyarn has no user accumulators, so the result is empty for every executed job.

        Raises:
            JobError: If the job was submitted in detached mode.
        """
        self.get_net_runtime()
        return dict(self._accumulators)

    def __str__(self) -> str:
        if self._net_runtime_ms is None:
            return f"Job has been submitted with JobID {self._job_id}"
        lines = [
            "Program execution finished",
            f"Job with JobID {self._job_id} has finished.",
            f"Job Runtime: {self._net_runtime_ms} ms",
        ]
        if self._accumulators:
            lines.append("Accumulator Results: ")
            lines += [f"- {name}: {value}" for name, value in sorted(self._accumulators.items())]
        return "\n".join(lines) + "\n"
