"""ExecutionEnvironment, the entry point of the DataSet API."""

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

#: Job name used when the program does not specify one.
DEFAULT_JOB_NAME = "Flink Batch Job"


class ExecutionEnvironment:
    """Environment that creates data sets from sources and executes them as one batch job.

    Use the underlying `stream_environment` for features that this class does not expose.
    """

    def __init__(self, stream_environment: StreamExecutionEnvironment) -> None:
        stream_environment.set_runtime_mode(RuntimeExecutionMode.BATCH)
        self.stream_environment = stream_environment

    @staticmethod
    def get_execution_environment(
        configuration: Configuration | None = None,
    ) -> ExecutionEnvironment:
        """Return an environment for the context in which the program runs."""
        return ExecutionEnvironment(
            StreamExecutionEnvironment.get_execution_environment(configuration)
        )

    @staticmethod
    def create_local_environment(parallelism: int | None = None) -> ExecutionEnvironment:
        """Create an environment that runs jobs in this process."""
        return ExecutionEnvironment(
            StreamExecutionEnvironment.create_local_environment(parallelism)
        )

    @staticmethod
    def create_remote_environment(host: str, port: int, *bundles: str) -> ExecutionEnvironment:
        """Create an environment that runs jobs on a cluster.

        The Python files in `bundles` are shipped with each job.
        """
        return ExecutionEnvironment(
            StreamExecutionEnvironment.create_remote_environment(host, port, *bundles)
        )

    # ------------------------------------------------------------------- settings

    def set_parallelism(self, parallelism: int) -> ExecutionEnvironment:
        """Set the default parallelism of operators."""
        self.stream_environment.set_parallelism(parallelism)
        return self

    def get_parallelism(self) -> int:
        """Return the default parallelism of operators."""
        return self.stream_environment.get_parallelism()

    def get_config(self) -> ExecutionConfig:
        """Return the job's execution configuration."""
        return self.stream_environment.get_config()

    # ------------------------------------------------------------------- sources

    def from_elements(self, *elements: Any, type_info: TypeInformation | None = None) -> DataSet:
        """Create a data set from the given elements."""
        return self._data_set(self.stream_environment.from_elements(*elements, type_info=type_info))

    def from_collection(
        self, collection: Iterable[Any], type_info: TypeInformation | None = None
    ) -> DataSet:
        """Create a data set from the elements of a collection."""
        return self._data_set(self.stream_environment.from_collection(collection, type_info))

    def generate_sequence(self, start: int, end: int) -> DataSet:
        """Create a data set of the integers from `start` to `end`, inclusive."""
        return self._data_set(self.stream_environment.generate_sequence(start, end))

    def read_text_file(self, file_path: str, charset_name: str = "UTF-8") -> DataSet:
        """Create a data set from the lines of a text file, or of all files in a directory."""
        return self._data_set(self.stream_environment.read_text_file(file_path, charset_name))

    def read_csv_file(
        self,
        file_path: str,
        types: Iterable[TypeInformation],
        field_delimiter: str = ",",
        ignore_first_line: bool = False,
    ) -> DataSet:
        """Create a data set of tuples from the lines of a CSV file.

        Args:
            file_path: The path of a file or of a directory of files.
            types: The column types, in order.
            field_delimiter: The separator between fields.
            ignore_first_line: Whether to skip the first line of each file as a header.
        """
        from flowyarn.dataset.csv import read_csv

        env = self.stream_environment
        return self._data_set(
            read_csv(env, file_path, list(types), field_delimiter, ignore_first_line)
        )

    def create_input(self, source: Source, type_info: TypeInformation | None = None) -> DataSet:
        """Create a data set from a bounded `Source`."""
        return self._data_set(self.stream_environment.create_input(source, type_info))

    # ------------------------------------------------------------------- executing

    def execute(self, job_name: str | None = None) -> JobExecutionResult:
        """Execute all pipelines that end in a sink, such as `write_as_text`, as one job."""
        return self.stream_environment.execute(job_name or DEFAULT_JOB_NAME)

    def execute_async(self, job_name: str | None = None) -> JobClient:
        """Start the job and return a client for it."""
        return self.stream_environment.execute_async(job_name or DEFAULT_JOB_NAME)

    def get_execution_plan(self) -> str:
        """Return the execution plan of the job as JSON."""
        return self.stream_environment.get_execution_plan()

    def _data_set(self, stream: Any) -> DataSet:
        return DataSet(stream)
