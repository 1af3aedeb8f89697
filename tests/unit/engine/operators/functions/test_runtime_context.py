from __future__ import annotations

from flowyarn.datastream.functions import MapFunction
from flowyarn.datastream.operator_specs import MapSpec
from flowyarn.testing import OperatorHarness
from flowyarn_engine.operators.functions.runtime_context import job_parameters


class ContextReporter(MapFunction):
    def open(self, runtime_context):
        self.task_info = (
            runtime_context.get_task_name(),
            runtime_context.get_task_name_with_subtasks(),
            runtime_context.get_index_of_this_subtask(),
            runtime_context.get_number_of_parallel_subtasks(),
            runtime_context.get_max_number_of_parallel_subtasks(),
            runtime_context.get_attempt_number(),
            runtime_context.get_job_parameter("input", None),
            runtime_context.get_job_parameter("output", "nowhere"),
            runtime_context.get_cached_file("words"),
        )
        self.counter = runtime_context.get_metrics_group().counter("seen")

    def map(self, value):
        self.counter.inc()
        return (*self.task_info, self.counter.get_count())


def test_runtime_context_exposes_task_info_parameters_files_and_metrics() -> None:
    with OperatorHarness(
        MapSpec(function=ContextReporter()),
        subtask_index=1,
        parallelism=4,
        cached_files={"words": "/tmp/words"},
        configuration={"pipeline.global-job-parameters": "input:a.txt,x:y"},
    ) as harness:
        harness.process_element(0)
        assert harness.records == [
            ("Map", "Map (2/4)#0", 1, 4, 128, 0, "a.txt", "nowhere", "/tmp/words", 1)
        ]


def test_job_parameters_are_parsed_into_dict() -> None:
    assert job_parameters({"pipeline.global-job-parameters": "a:1, 'b c':'x,y:z'"}) == {
        "a": "1",
        "b c": "x,y:z",
    }
    assert job_parameters({"other": "x"}) == {}
