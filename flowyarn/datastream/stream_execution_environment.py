"""StreamExecutionEnvironment: where a program begins and where its job is started."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any

from flowyarn.common.configuration import Configuration
from flowyarn.config.options import ATTACHED
from flowyarn.datastream.context import ContextEnvironment, get_context
from flowyarn.datastream.environment_settings import TIME_CHARACTERISTIC, EnvironmentSettings
from flowyarn.datastream.environment_sources import EnvironmentSources
from flowyarn.datastream.executor import CachedFile, Pipeline, find_executor
from flowyarn.datastream.pyflink_exports import all_names
from flowyarn.datastream.stream_settings import check_parallelism
from flowyarn.datastream.transformations import (
    OperatorTransformation,
    Transformation,
    is_bounded,
    walk,
)
from flowyarn.errors import FlowyarnError, ProgramError
from flowyarn.system.uncaught import show_errors_of_ours
from flowyarn.util.java_names import JavaNames

if TYPE_CHECKING:
    from flowyarn.common.config_options import ConfigOption
    from flowyarn.common.job_client import JobClient
    from flowyarn.common.job_execution_result import JobExecutionResult
    from flowyarn.datastream.executor import JobExecutor

__all__ = ["StreamExecutionEnvironment"]

if not TYPE_CHECKING:
    __getattr__ = all_names(__name__)

log = logging.getLogger(__name__)

#: The name of jobs to which the program gives none, as in Flink.
DEFAULT_JOB_NAME = "Flink Streaming Job"

_default_local_parallelism: int | None = None


class StreamExecutionEnvironment(EnvironmentSettings, EnvironmentSources):
    """Makes streams of sources, collects what is said of them, and executes it as a job.

    Get one with `get_execution_environment()`: it runs the job embedded in a program that is
    started by itself, and on the cluster when `flow run` started the program.
    """

    def __init__(self, configuration: Configuration, context: ContextEnvironment | None = None):
        super().__init__(configuration)
        self._context = context or ContextEnvironment()
        #: Options of the command line; warnings about them have been given already.
        self._client_options: dict[str, str] = {}
        self._warnings: set[str] = set()
        self._steps: list[Transformation] = []
        self._python_files = list(self._context.python_files)
        self._python_archives = list(self._context.python_archives)
        self._python_requirements = self._context.python_requirements
        self._cached_files: dict[str, CachedFile] = {}
        if self._context.python_executable:
            self.set_python_executable(self._context.python_executable)

    # ------------------------------------------------------------------- making one

    @staticmethod
    def get_execution_environment(
        configuration: Configuration | None = None,
    ) -> StreamExecutionEnvironment:
        """The environment that the program is meant to run in, by context.

        Args:
            configuration: options of the program's own, above the client's and the file's.
        """
        context = get_context()
        merged = _client_configuration(context)
        if context.target is None and not merged.contains_key("execution.target"):
            merged.set_string("execution.target", "local")
        return _environment(merged, configuration, context)

    @staticmethod
    def create_local_environment(
        parallelism: int | None = None, configuration: Configuration | None = None
    ) -> StreamExecutionEnvironment:
        """An environment that runs jobs inside this process, whoever started the program.

        Args:
            parallelism: of steps that say nothing; None: as configured, else 1.
            configuration: options of the program's own.
        """
        merged = _client_configuration(ContextEnvironment())
        merged.set_string("execution.target", "local")
        env = _environment(merged, configuration)
        if parallelism is None and not merged.contains_key("parallelism.default"):
            parallelism = _default_local_parallelism
        if parallelism is not None:
            env.set_parallelism(parallelism)
        return env

    @staticmethod
    def create_remote_environment(
        host: str,
        port: int,
        *bundles: str,
        parallelism: int | None = None,
        configuration: Configuration | None = None,
    ) -> StreamExecutionEnvironment:
        """An environment that runs jobs on a cluster.

        Args:
            host: where its JobManager is.
            port: of REST (8081) or of rpc (6123).
            bundles: Python files, directories, zips or wheels that the tasks need; jars are warned
                of.
            parallelism: of steps that say nothing.
            configuration: options of the program's own.
        """
        merged = _client_configuration(ContextEnvironment())
        merged.set_string("execution.target", "remote")
        merged.set_string("rest.address", host)
        merged.set_string("rest.port", str(port))
        env = _environment(merged, configuration)
        for bundle in bundles:
            add = env.add_jars if bundle.endswith(".jar") else env.add_python_file
            add(bundle)
        if parallelism is not None:
            env.set_parallelism(parallelism)
        return env

    @staticmethod
    def get_default_local_parallelism() -> int:
        """The parallelism of local environments where nothing says another."""
        return _default_local_parallelism or 1

    @staticmethod
    def set_default_local_parallelism(parallelism: int) -> None:
        """Set the parallelism of local environments made from now on."""
        global _default_local_parallelism
        _default_local_parallelism = check_parallelism(parallelism)

    # ------------------------------------------------------------------- executing

    def execute(self, job_name: str | None = None) -> JobExecutionResult:
        """Run the job and wait for its end (detached: until it is accepted).

        Raises:
            ProgramError: there is nothing to execute.
            JobFailedError: the job failed; it carries the user's own traceback.
            JobCancelledError: the job was cancelled.
        """
        from flowyarn.common.job_execution_result import JobExecutionResult

        attached = self._waits()
        client = self._submit(job_name, attached=attached)
        if not attached:
            return JobExecutionResult(client.get_job_id())
        result: JobExecutionResult = client.get_job_execution_result().result()
        return result

    def execute_async(self, job_name: str | None = DEFAULT_JOB_NAME) -> JobClient:
        """Start the job and return a client for it.

        An embedded job ends with its process: a program that is started by itself waits for it with
        `client.get_job_execution_result().result()`. (`flow run` does so for the program.)

        Raises:
            ProgramError: there is nothing to execute.
        """
        return self._submit(job_name, attached=False)

    def get_execution_plan(self) -> str:
        """The job's plan as JSON, as Flink writes it. Nothing is executed or forgotten.

        Raises:
            ProgramError: there is nothing to execute.
        """
        return self._executor().plan(self._pipeline(None))

    def close(self) -> None:
        """Forget the steps that were recorded."""
        self._steps.clear()

    # ------------------------------------------------------------------- inside

    @cached_property
    def _j_stream_execution_environment(self) -> JavaNames:
        """What programs reach for that want more than PyFlink has."""
        return JavaNames(self)

    def _waits(self) -> bool:
        """Whether `execute()` waits for the job's end: for an embedded one always."""
        is_embedded = self._configuration.get_string("execution.target", "local") == "local"
        if is_embedded or not self._configuration.contains_key(ATTACHED.key):
            return self._context.attached
        return self._context.attached and self._configuration.get(ATTACHED)

    def _submit(self, job_name: str | None, *, attached: bool) -> JobClient:
        context = self._context
        try:
            context.check_may_execute()
            pipeline = self._pipeline(job_name)
            if not any(getattr(step, "is_sink", False) for step in pipeline.sinks):
                log.warning(
                    "no stream of this job ends in a sink (print(), sink_to() ...): "
                    "what its last functions give is dropped"
                )
            # The recorded steps are dropped even when the submission fails, as in Flink: another
            # `execute()` begins anew.
            self._steps.clear()
            client = self._executor().submit(pipeline, attached=attached)
        except FlowyarnError as error:
            context.refused = error
            raise
        context.job_ids.append(str(client.get_job_id()))
        return client

    def _executor(self) -> JobExecutor:
        if self._context.executor is not None:
            return self._context.executor
        return find_executor(self._configuration.get_string("execution.target", None) or "local")

    def _pipeline(self, job_name: str | None) -> Pipeline:
        steps = list(self._steps)
        sinks = leaves(steps)
        if not sinks:
            raise ProgramError(
                "no operators defined in streaming topology. Cannot execute.",
                hint="end a stream in a sink: print(), write_as_text(), sink_to(), add_sink() ...",
            )
        options, warnings = effective_options(self._configuration, self._client_options)
        for text in warnings:
            if text not in self._warnings:  # warns once, not at every `execute()`
                log.warning("%s", text)
        self._warnings.update(warnings)
        if options.get("execution.runtime-mode", "").upper() == "AUTOMATIC":
            options["execution.runtime-mode"] = "BATCH" if is_bounded(sinks) else "STREAMING"
        name = job_name or options.get("pipeline.name") or DEFAULT_JOB_NAME
        return Pipeline(
            name=name,
            sinks=sinks,
            configuration=options,
            python_files=tuple(self._python_files),
            python_archives=tuple(self._python_archives),
            python_requirements=self._python_requirements,
            cached_files=dict(self._cached_files),
        )

    def _add(self, step: OperatorTransformation) -> None:
        """Take a step into the next job. Sources come in by the steps that read them."""
        self._steps.append(step)

    def _steps_made(self) -> list[Transformation]:
        return walk(list(self._steps))


_INCREMENTAL = "execution.checkpointing.incremental"

_ONE_PLAN = "a query has one plan, and its operators nothing to tune"
#: Prefixes of options for Flink's operators of queries that have no influence on results.
_PLANNERS = (
    "async-lookup.",
    "disabled-operators",
    "interval-join.min-cleanup-interval",
    "local-hash-agg.",
    "operator-fusion-codegen.",
    "rank.topn-cache-size",
    "simplify-operator-name-enabled",
    "sink.keyed-shuffle",
    "sink.upsert-materialize",
    "sort.async-merge-enabled",
    "sort.max-num-file-handles",
    "spill-compression.",
    "window-agg.buffer-size-limit",
)

#: Settings of features that are missing or not needed here: a warning says so, and they are
#: ignored.
_NOT_YET = {
    "execution.checkpointing.": "checkpoints have no such options yet",
    "state.backend.type": "state lives in memory (hashmap)",
    "state.": "state backends have no such options here",
    "table.optimizer.": _ONE_PLAN,
    **dict.fromkeys([f"table.exec.{one}" for one in _PLANNERS], _ONE_PLAN),
    "table.generated-code.": _ONE_PLAN,
    "table.dynamic-table-options.enabled": "OPTIONS behind a table are always understood",
    "sql-client.": "rows are printed as they come",
    "taskmanager.memory.": "what memory there is, is said by whoever starts the cluster",
}


def effective_options(
    configuration: Configuration, client_options: Mapping[str, str]
) -> tuple[dict[str, str], list[str]]:
    """The options that go with a job, without those that would do nothing, and what to warn of.

    Args:
        configuration: of the environment.
        client_options: those in it that were checked, and warned of, before the program began.

    Raises:
        ConfigurationError: an option is wrong or not supported.
    """
    from flowyarn.config.check import check

    options = configuration.to_dict()
    options.pop(TIME_CHARACTERISTIC, None)
    left_out: dict[str, list[str]] = {}
    for key, value in list(options.items()):
        reason = left_out_because(key, value)
        if reason is None:
            continue
        left_out.setdefault(reason, []).append(f"{key}: {value}")
        del options[key]
    own = {key: value for key, value in options.items() if client_options.get(key) != value}
    checked, warnings = check(own, "the program's configuration")
    without = [
        f"{reason}; the job runs without {', '.join(sorted(keys))}"
        for reason, keys in left_out.items()
    ]
    kept = {key: value for key, value in options.items() if key not in own}
    both = kept | checked
    if (
        both.get(_INCREMENTAL, "").lower() == "true"
        and both.get("state.backend.type", "hashmap") == "hashmap"
    ):
        without.append(f"{_INCREMENTAL} is for the state backend rocksdb: hashmap writes all state")
    return both, without + warnings


def left_out_because(key: str, value: str) -> str | None:
    """Why a program's job runs without an option that it sets; None: it needs it."""
    from flowyarn.config.check import find

    option = find(key)
    name = option.key if option else key
    reason = next((why for begin, why in _NOT_YET.items() if name.startswith(begin)), None)
    return None if option and _may_be(option, value) else reason


def _may_be(option: ConfigOption[Any], value: str) -> bool:
    from flowyarn.common.config_options import OptionType

    if option.type is OptionType.ENUM:
        return True  # `check` compares the value with the choices, and raises the error
    choices = {choice.lower() for choice in option.choices}
    return not choices or value.lower() in choices


def leaves(steps: list[Transformation]) -> list[Transformation]:
    """Those of `steps` that none of the others reads, in the order in which they were made."""
    read = {one.id for step in walk(list(steps)) for one in step.inputs}
    return [step for step in steps if step.id not in read]


def _environment(
    client: Configuration,
    own: Configuration | None,
    context: ContextEnvironment | None = None,
) -> StreamExecutionEnvironment:
    """An environment with the client's options, and the program's own above them."""
    options = client.to_dict()
    if own is not None:
        client.add_all(own)
    env = StreamExecutionEnvironment(client, context)
    env._client_options = options
    return env


def _client_configuration(context: ContextEnvironment) -> Configuration:
    """What stands below the program: the file's options, and the client's over them."""
    # From here on, uncaught errors of ours are shown as a message, not as a traceback.
    show_errors_of_ours()
    if context.configuration_complete:
        merged = Configuration()
    else:
        from flowyarn.config.file import load_configuration

        merged = load_configuration()
    for key, value in context.configuration.items():
        merged.set_string(key, value)
    if context.parallelism is not None:
        merged.set_string("parallelism.default", str(check_parallelism(context.parallelism)))
    if context.target is not None:
        merged.set_string("execution.target", context.target)
    return merged
