"""Tests of deriving checkpoint settings from the job and cluster configuration."""

from __future__ import annotations

from pathlib import Path

from flowyarn.common.configuration import Configuration
from flowyarn.datastream.checkpoint_config import CheckpointConfig
from flowyarn.datastream.checkpoint_storage import JobManagerCheckpointStorage
from flowyarn.datastream.checkpointing_mode import CheckpointingMode
from flowyarn.datastream.externalized_checkpoint_retention import ExternalizedCheckpointRetention
from flowyarn_engine.checkpoint.coordinator import CheckpointSettings
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    JOBMANAGER_BYTES_MAX,
    DefaultStorage,
    JobCheckpointSettings,
    checkpoint_settings,
)
from tests.unit.engine.jobmanager.graphs import graph

TEMPORARY = DefaultStorage("/tmp/checkpoints", shared=False, check_owner=True)


def settings(job: Configuration, **cluster: str) -> JobCheckpointSettings | None:
    job_graph = graph("source*1")
    job_graph.configuration.update(job.to_dict())
    options = Configuration({key.replace("_", "."): value for key, value in cluster.items()})
    return checkpoint_settings(options, job_graph, TEMPORARY)


def test_job_without_an_interval_takes_checkpoints_on_demand() -> None:
    resolved = settings(Configuration(), execution_checkpointing_interval="1 s")
    assert resolved is not None and resolved.enabled and resolved.on_demand
    assert not resolved.schedule.interval_ms


def test_settings_reflect_the_checkpoint_config() -> None:
    job = Configuration()
    config = CheckpointConfig(job)
    config.set_checkpoint_interval(3000).set_checkpoint_timeout(2000)
    config.set_min_pause_between_checkpoints(50).set_tolerable_checkpoint_failure_number(4)
    config.set_checkpointing_mode(CheckpointingMode.AT_LEAST_ONCE)
    config.set_externalized_checkpoint_retention(
        ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION
    )
    config.set_checkpoint_storage_dir("file:///data")
    resolved = settings(job)
    assert resolved is not None
    assert resolved.schedule == CheckpointSettings(3000, 2000, 50, 4)
    assert not resolved.exactly_once and resolved.shared
    assert resolved.retention is ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION
    assert resolved.directory == f"/data/{'1' * 32}" and resolved.parent == ""


def test_checkpoint_directory_defaults_to_the_cluster_setting() -> None:
    job = Configuration({"execution.checkpointing.interval": "1 s"})
    resolved = settings(job, execution_checkpointing_dir="hdfs://nn/checkpoints")
    assert (
        resolved is not None
        and resolved.directory == f"hdfs://nn/checkpoints/{'1' * 32}"
        and resolved.shared
    )
    resolved = settings(job, execution_checkpointing_dir="here")
    assert resolved is not None and resolved.directory == f"{Path.cwd()}/here/{'1' * 32}"


def test_state_is_sent_to_the_job_manager_if_no_shared_checkpoint_directory_is_set() -> None:
    resolved = settings(Configuration({"execution.checkpointing.interval": "1 s"}))
    assert resolved is not None and not resolved.shared
    assert resolved.inline_bytes_max == 5 << 20
    assert (resolved.directory, resolved.parent) == (
        f"/tmp/checkpoints/{'1' * 32}",
        "/tmp/checkpoints",
    )


def test_max_state_size_of_job_manager_checkpoint_storage_applies_up_to_a_hard_limit() -> None:
    for size, expected in ((100, 100), (1 << 30, JOBMANAGER_BYTES_MAX)):
        job = Configuration()
        storage = JobManagerCheckpointStorage(max_state_size=size)
        CheckpointConfig(job).set_checkpoint_interval(1000).set_checkpoint_storage(storage)
        resolved = settings(job, execution_checkpointing_dir="/shared")
        assert resolved is not None and not resolved.shared
        assert resolved.inline_bytes_max == expected


def test_batch_mode_ignores_the_checkpoint_interval() -> None:
    job = graph("source*1")
    job.configuration["execution.checkpointing.interval"] = "1 s"
    job.batch = True
    assert checkpoint_settings(Configuration(), job, TEMPORARY) is None


def test_restartable_batch_job_takes_a_checkpoint_before_committing() -> None:
    fixed = Configuration({"restart-strategy.type": "fixed-delay"})

    def of(text: str, cluster: Configuration = fixed, is_persistent: bool = False) -> bool:
        job = graph(text)
        job.batch = True
        resolved = checkpoint_settings(cluster, job, TEMPORARY, is_persistent)
        assert resolved is None or (resolved.enabled and not resolved.schedule.interval_ms)
        return resolved is not None

    assert of("source -HASH-> commit!")
    assert of("source -HASH-> commit!", Configuration(), is_persistent=True)
    assert not of("source -HASH-> commit!", Configuration()), "the job never restarts"
    assert not of("source -HASH-> sink"), "the sink writes immediately"
    assert not of("source -HASH-> collect"), "the client already has partial results"
