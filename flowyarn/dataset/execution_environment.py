"""ExecutionEnvironment: where a program in batch words begins."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from flowyarn.dataset.data_set import DataSet
from flowyarn.datastream.execution_mode import RuntimeExecutionMode
from flowyarn.datastream.stream_execution_environment import StreamExecutionEnvironment

if TYPE_CHECKING:
    from flowyarn.common.configuration import Configuration
    from flowyarn.common.job_client import JobClient
    from flowyarn.common.job_execution_result import JobExecutionResult
    from flowyarn.common.typeinfo import TypeInformation
    from flowyarn.config.execution_config import ExecutionConfig
    from flowyarn.io.base import Source

#: The name of jobs to which the program gives none.
DEFAULT_JOB_NAME = "Flink Batch Job"


class ExecutionEnvironment:
    """Makes data sets of sources and executes what is made of them, as one batch job.

    `stream_environment` is the environment behind it: whatever has no word here is said there.
    """

    def __init__(self, stream_environment: StreamExecutionEnvironment) -> None:
        stream_environment.set_runtime_mode(RuntimeExecutionMode.BATCH)
        self.stream_environment = stream_environment

    @staticmethod
    def get_execution_environment(
        configuration: Configuration | None = None,
    ) -> ExecutionEnvironment:
        """The environment that the program is meant to run in, by context."""
        return ExecutionEnvironment(
            StreamExecutionEnvironment.get_execution_environment(configuration)
        )

    @staticmethod
    def create_local_environment(parallelism: int | None = None) -> ExecutionEnvironment:
        """An environment that runs jobs inside this process."""
        return ExecutionEnvironment(
            StreamExecutionEnvironment.create_local_environment(parallelism)
        )

    @staticmethod
    def create_remote_environment(host: str, port: int, *bundles: str) -> ExecutionEnvironment:
        """An environment that runs jobs on a cluster; `bundles` are Python files it needs."""
        return ExecutionEnvironment(
            StreamExecutionEnvironment.create_remote_environment(host, port, *bundles)
        )

    # ------------------------------------------------------------------- settings

    def set_parallelism(self, parallelism: int) -> ExecutionEnvironment:
        """Set the parallelism of steps that say none themselves."""
        self.stream_environment.set_parallelism(parallelism)
        return self

    def get_parallelism(self) -> int:
        """The parallelism of steps that say none themselves."""
        return self.stream_environment.get_parallelism()

    def get_config(self) -> ExecutionConfig:
        """The settings that functions can see."""
        return self.stream_environment.get_config()

    # ------------------------------------------------------------------- sources

    def from_elements(self, *elements: Any, type_info: TypeInformation | None = None) -> DataSet:
        """The given elements."""
        return self._data_set(self.stream_environment.from_elements(*elements, type_info=type_info))

    def from_collection(
        self, collection: Iterable[Any], type_info: TypeInformation | None = None
    ) -> DataSet:
        """The elements of a collection."""
        return self._data_set(self.stream_environment.from_collection(collection, type_info))

    def generate_sequence(self, start: int, end: int) -> DataSet:
        """The numbers from `start` to `end`, both included."""
        return self._data_set(self.stream_environment.generate_sequence(start, end))

    def read_text_file(self, file_path: str, charset_name: str = "UTF-8") -> DataSet:
        """The lines of a text file, or of all files of a directory."""
        return self._data_set(self.stream_environment.read_text_file(file_path, charset_name))

    def read_csv_file(
        self,
        file_path: str,
        types: Iterable[TypeInformation],
        field_delimiter: str = ",",
        ignore_first_line: bool = False,
    ) -> DataSet:
        """The lines of a CSV file as tuples.

        Args:
            file_path: a file, or a directory of files.
            types: the types of the columns, in order.
            field_delimiter: what stands between two fields.
            ignore_first_line: the first line of each file is a header.
        """
        from flowyarn.dataset.csv import read_csv

        env = self.stream_environment
        return self._data_set(
            read_csv(env, file_path, list(types), field_delimiter, ignore_first_line)
        )

    def create_input(self, source: Source, type_info: TypeInformation | None = None) -> DataSet:
        """The records of a bounded Source."""
        return self._data_set(self.stream_environment.create_input(source, type_info))

    # ------------------------------------------------------------------- executing

    def execute(self, job_name: str | None = None) -> JobExecutionResult:
        """Run everything that ends in a sink (`write_as_text` ...) as one job."""
        return self.stream_environment.execute(job_name or DEFAULT_JOB_NAME)

    def execute_async(self, job_name: str | None = None) -> JobClient:
        """Start the job and return a client for it."""
        return self.stream_environment.execute_async(job_name or DEFAULT_JOB_NAME)

    def get_execution_plan(self) -> str:
        """The job's plan as JSON."""
        return self.stream_environment.get_execution_plan()

    def _data_set(self, stream: Any) -> DataSet:
        return DataSet(stream)
