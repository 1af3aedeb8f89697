import pytest

from flowyarn.client import job
from flowyarn.client.job import build_job
from flowyarn.datastream.executor import Pipeline
from flowyarn.datastream.operator_specs import DiscardSpec, LegacySourceSpec
from flowyarn.datastream.transformations import OperatorTransformation
from flowyarn.errors import ConfigurationError
from flowyarn.system.ids import is_id

BEGIN = "execution.state-recovery.path"


def built(**configuration):
    source = OperatorTransformation(name="in", spec=LegacySourceSpec(function=None))
    sink = OperatorTransformation(name="out", inputs=(source,), spec=DiscardSpec(), is_sink=True)
    pipeline = Pipeline(name="job", sinks=[sink], configuration=configuration)
    return build_job(pipeline, embedded=True).graph


def test_relative_checkpoint_paths_are_made_absolute(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    graph = built(**{BEGIN: "old/chk-7", "execution.checkpointing.dir": "new"})
    assert graph.savepoint_path == f"{tmp_path}/old/chk-7"
    assert graph.configuration["execution.checkpointing.dir"] == f"{tmp_path}/new"


def test_empty_recovery_path_is_rejected():
    with pytest.raises(ConfigurationError, match=r"\(`-s`\) is empty"):
        built(**{BEGIN: ""})


def test_recovery_path_is_rejected_in_batch_mode():
    mode = {"execution.runtime-mode": "BATCH"}
    assert built(**mode).batch
    with pytest.raises(ConfigurationError, match="BATCH mode"):
        built(**{BEGIN: "/old/chk-7"}, **mode)


def test_job_ids_are_deterministic_per_application(monkeypatch):
    monkeypatch.setattr(job, "_next_id", job._next_id)

    def ids(application_id):
        job.number_jobs(application_id)
        return [job._next_id(), job._next_id()]

    first = ids("application_1_1")
    assert first[0] != first[1] and all(map(is_id, first))
    assert ids("application_1_1") == first
    assert not {*ids("application_1_2")} & {*first}
