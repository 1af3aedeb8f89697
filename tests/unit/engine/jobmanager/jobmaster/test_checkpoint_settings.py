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
    made = settings(Configuration(), execution_checkpointing_interval="1 s")
    assert made is not None and made.enabled and made.on_demand
    assert not made.schedule.interval_ms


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
    made = settings(job)
    assert made is not None
    assert made.schedule == CheckpointSettings(3000, 2000, 50, 4)
    assert not made.exactly_once and made.shared
    assert made.retention is ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION
    assert made.directory == f"/data/{'1' * 32}" and made.parent == ""


def test_checkpoint_directory_defaults_to_the_cluster_setting() -> None:
    job = Configuration({"execution.checkpointing.interval": "1 s"})
    made = settings(job, execution_checkpointing_dir="hdfs://nn/checkpoints")
    assert (
        made is not None and made.directory == f"hdfs://nn/checkpoints/{'1' * 32}" and made.shared
    )
    made = settings(job, execution_checkpointing_dir="here")
    assert made is not None and made.directory == f"{Path.cwd()}/here/{'1' * 32}"


def test_state_is_sent_to_the_job_manager_if_no_shared_checkpoint_directory_is_set() -> None:
    made = settings(Configuration({"execution.checkpointing.interval": "1 s"}))
    assert made is not None and not made.shared
    assert made.inline_bytes_max == 5 << 20
    assert (made.directory, made.parent) == (f"/tmp/checkpoints/{'1' * 32}", "/tmp/checkpoints")


def test_max_state_size_of_job_manager_checkpoint_storage_applies_up_to_a_hard_limit() -> None:
    for size, expected in ((100, 100), (1 << 30, JOBMANAGER_BYTES_MAX)):
        job = Configuration()
        storage = JobManagerCheckpointStorage(max_state_size=size)
        CheckpointConfig(job).set_checkpoint_interval(1000).set_checkpoint_storage(storage)
        made = settings(job, execution_checkpointing_dir="/shared")
        assert made is not None and not made.shared
        assert made.inline_bytes_max == expected


def test_batch_mode_ignores_the_checkpoint_interval() -> None:
    job = graph("source*1")
    job.configuration["execution.checkpointing.interval"] = "1 s"
    job.batch = True
    assert checkpoint_settings(Configuration(), job, TEMPORARY) is None


def test_restartable_batch_job_takes_a_checkpoint_before_committing() -> None:
    fixed = Configuration({"restart-strategy.type": "fixed-delay"})

    def of(text: str, cluster: Configuration = fixed, kept: bool = False) -> bool:
        job = graph(text)
        job.batch = True
        made = checkpoint_settings(cluster, job, TEMPORARY, kept)
        assert made is None or (made.enabled and not made.schedule.interval_ms)
        return made is not None

    assert of("source -HASH-> commit!")
    assert of("source -HASH-> commit!", Configuration(), kept=True)
    assert not of("source -HASH-> commit!", Configuration()), "the job never restarts"
    assert not of("source -HASH-> sink"), "the sink writes immediately"
    assert not of("source -HASH-> collect"), "the client already has partial results"
