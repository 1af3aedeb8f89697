import json
import os
from pathlib import Path

import pytest

from flowyarn.cli.main import flow
from flowyarn.cli.yarn_session import yarn_session
from flowyarn.deployment.yarn.cluster_specification import memory_option
from flowyarn.deployment.yarn.properties_file import (
    LastSession,
    properties_file,
    read_properties,
    write_properties,
)
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.errors import UsageError
from flowyarn.tools import launch


@pytest.fixture
def ran(tmp_path, monkeypatch):
    """Stub out program launches and return the list that collects their contexts."""
    (tmp_path / "job.py").write_text("")
    monkeypatch.chdir(tmp_path)
    contexts = []

    def run(program, arguments, *, context_json, **rest):
        contexts.append(json.loads(context_json))
        return 0

    monkeypatch.setattr(launch, "run_program", run)
    return contexts


def test_per_job_cluster_options_map_to_configuration(ran, capsys):
    line = (
        "run -m yarn-cluster -yn 2 -ys 3 -yjm 1g -ytm 1024 -ynm wc -yqu small -ynl gpu "
        "-yt data -yDparallelism.default=7 -yd job.py -yn not-ours"
    )
    assert flow(line.split()) == 0, capsys.readouterr().err
    context = ran[0]
    assert context["target"] == "yarn-per-job" and not context["attached"]
    expected = {
        "slotmanager.number-of-slots.min": "6",
        "taskmanager.numberOfTaskSlots": "3",
        "jobmanager.memory.process.size": "1024m",
        "taskmanager.memory.process.size": "1024m",
        "yarn.application.name": "wc",
        "yarn.application.queue": "small",
        "yarn.application.node-label": "gpu",
        "yarn.ship-files": "data",
        "parallelism.default": "7",
    }
    assert expected.items() <= context["configuration"].items()


@pytest.mark.parametrize(
    "line",
    [
        "-yid application_1_0002",
        "-m yarn-cluster -yid application_1_0002",
        "-t yarn-session -Dyarn.application.id=application_1_0002",
        "-Dyarn.application.id=application_1_0002",
        "-Dexecution.target=yarn-session -Dyarn.application.id=application_1_0002",
    ],
)
def test_application_id_selects_yarn_session(ran, line):
    assert flow(["run", *line.split(), "job.py"]) == 0
    assert ran[0]["target"] == "yarn-session"
    assert ran[0]["configuration"]["yarn.application.id"] == "application_1_0002"


@pytest.mark.parametrize("line", ["-m yarn-cluster", "-t yarn-per-job", "-t yarn-cluster"])
def test_yarn_cluster_is_accepted_as_an_alias_of_the_yarn_per_job_target(ran, line):
    assert flow(["run", *line.split(), "job.py"]) == 0
    assert ran[0]["target"] == "yarn-per-job" and ran[0]["attached"]


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("run -m yarn-cluster -yz ns job.py", 2, "-yz: clusters on YARN do not use ZooKeeper"),
        ("run -m yarn-cluster -yn two job.py", 2, "-yn two: expected an integer"),
        ("run -m yarn-cluster -ys 0 job.py", 2, "-ys 0: expected an integer of at least 1"),
        ("run -m yarn-cluster -yjm lots job.py", 2, "-yjm lots: invalid memory size"),
        (
            "run -m yarn-cluster -yjm 256 job.py",
            2,
            "-yjm 256: the container needs at least 512 MiB",
        ),
        ("run -yjm 1024 job.py", 2, "-yjm: only valid when starting a new YARN cluster"),
        (
            "run -yid application_1_0002 -yn 2 job.py",
            2,
            "-yn: only valid when starting a new YARN cluster",
        ),
        ("run -t yarn-session job.py", 1, "no YARN session is specified"),
        ("run-application -", 2, "a program that runs on the cluster must be a file"),
        ("run-application -d job.py", 1, "HADOOP_CONF_DIR is not set"),
        ("list -t yarn-session", 1, "no YARN session is specified"),
        ("list -yid nonsense", 2, "'nonsense' is not an application ID"),
        ("logs -yid nonsense", 2, "'nonsense' is not an application ID"),
        ("logs nonsense", 2, "'nonsense' is not an application ID"),
        (
            "logs application_1_0002 -yid application_1_0002",
            2,
            "the application is specified twice",
        ),
    ],
)
def test_invalid_yarn_options_are_reported(ran, capsys, line, code, words):
    assert flow(line.split()) == code
    assert words in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("-z ns", 2, "-z: "),
        ("-jm 256", 2, "-jm 256: the container needs at least 512 MiB"),
        ("-id application_1_0002 -n 2", 2, "options for a new cluster (-n)"),
        ("-id nonsense", 2, "'nonsense' is not an application ID"),
        ("-n 1 -s 1 -st -jm 1024 -tm 1024 -nm x -qu y", 1, "HADOOP_CONF_DIR is not set"),
        ("-q", 1, "HADOOP_CONF_DIR is not set"),
    ],
)
def test_invalid_yarn_session_options_are_reported(capsys, line, code, words):
    assert yarn_session(line.split()) == code
    assert words in capsys.readouterr().err


def test_empty_application_id_is_rejected(capsys):
    assert flow(["cancel", "-yid", "", "0" * 32]) == 2
    assert "-yid requires an application ID" in capsys.readouterr().err
    assert yarn_session(["-id", ""]) == 2
    assert "-id requires an application ID" in capsys.readouterr().err


def test_session_in_the_yarn_properties_file_is_the_default_target(ran, capsys):
    path = properties_file({})
    write_properties(path, LastSession("application_1_0009"))
    assert flow(["run", "job.py"]) == 1
    stderr = capsys.readouterr().err
    assert "HADOOP_CONF_DIR is not set" in stderr and "points to that cluster" in stderr
    assert "stale" not in stderr
    assert flow(["run", "-t", "local", "job.py"]) == 0
    assert flow(["run", "-m", "host:1", "job.py"]) == 0
    assert [context["target"] for context in ran] == ["local", "remote"]


def test_jobs_inherit_the_configuration_of_their_yarn_session(ran, monkeypatch):
    monkeypatch.setattr(YarnCluster, "__init__", lambda *_: None)
    monkeypatch.setattr(YarnCluster, "running", lambda _: None)
    started_with = {"parallelism.default": "2", "client.timeout": "9 s", "pipeline.name": "ü=#"}
    write_properties(properties_file({}), LastSession("application_1_0009", started_with))
    assert flow(["run", "-D", "client.timeout=5s", "job.py"]) == 0
    expected = {**started_with, "client.timeout": "5s", "yarn.application.id": "application_1_0009"}
    assert expected.items() <= ran[0]["configuration"].items()


def test_world_writable_or_symlinked_properties_file_is_rejected(ran, capsys):
    path = properties_file({})
    write_properties(path, LastSession("application_1_0009"))
    path.chmod(0o666)
    assert flow(["run", "job.py"]) == 1
    assert "is not trusted: it is writable by other users" in capsys.readouterr().err
    path.unlink()
    (path.parent / "elsewhere").write_text("applicationID=application_1_0009\n")
    path.symlink_to(path.parent / "elsewhere")
    assert flow(["run", "job.py"]) == 1
    assert "is not trusted" in capsys.readouterr().err


def test_memory_option_defaults_to_mebibytes():
    assert memory_option("1024", "-jm", 512) == "1024m"
    assert memory_option("2g", "-jm", 512) == "2048m"
    assert memory_option("512 mb", "-jm", 512) == "512m"
    with pytest.raises(UsageError, match="-tm 1x"):
        memory_option("1x", "-tm", 256)


def test_properties_file_is_accessible_only_to_owner(tmp_path):
    path = properties_file({"yarn.properties-file.location": str(tmp_path / "new")})
    write_properties(path, LastSession("application_1_0001"))
    write_properties(path, LastSession("application_1_0002"))
    assert path.stat().st_mode & 0o777 == 0o600 and path.stat().st_uid == os.getuid()
    assert [path.name for path in Path(tmp_path, "new").iterdir()] == [path.name]
    assert read_properties(path) == LastSession("application_1_0002")
