from __future__ import annotations

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.task.task_factory import task_info


def test_task_info_is_built_from_the_job_information_and_deployment_descriptor() -> None:
    deployment = pb.TaskDeployment()
    deployment.vertex.name = "Map"
    deployment.vertex.parallelism = 4
    deployment.vertex.max_parallelism = 128
    deployment.attempt.id = "attempt"
    deployment.attempt.subtask_index = 2
    deployment.attempt.attempt_number = 1
    info = task_info(pb.JobInformation(job_id="job", name="name"), deployment)
    assert info.name_with_subtasks == "Map (3/4)#1"
    assert (info.job_id, info.job_name, info.attempt_id) == ("job", "name", "attempt")
