"""Tests of `flow list` and `flow cancel` against a real HTTP server, with Flink's output."""

import json
import re
from datetime import datetime

import pytest

from flowyarn.cli.main import flow
from flowyarn.system.run_directory import installation_directory

A, B, C, D = ("a" * 32, "b" * 32, "c" * 32, "d" * 32)


#: Contains a newline, an escape sequence that sets the terminal title, and a right-to-left
#: override.
HOSTILE = "a\n\x1b]0;mine\x07\u202eb"


def job(jid, name, state, start_ms):
    return {"jid": jid, "name": name, "state": state, "start-time": start_ms, "duration": 5}


@pytest.fixture
def jobs(cluster):
    jobs = [
        job(C, "done", "FINISHED", 1_700_000_003_000),
        job(B, "again", "RESTARTING", 1_700_000_002_000),
        job(A, "counts", "RUNNING", 1_700_000_001_000),
        job(D, HOSTILE, "CREATED", 1_700_000_004_000),
    ]
    cluster.answers["GET", "/v1/jobs/overview"] = 200, {"jobs": jobs}
    return cluster


def at(ms):
    return datetime.fromtimestamp(ms / 1000).strftime("%d.%m.%Y %H:%M:%S")


RUNNING = f"""\
------------------ Running/Restarting Jobs -------------------
{at(1_700_000_001_000)} : {A} : counts (RUNNING)
{at(1_700_000_002_000)} : {B} : again (RESTARTING)
--------------------------------------------------------------
"""
SCHEDULED = f"""\
----------------------- Scheduled Jobs -----------------------
{at(1_700_000_004_000)} : {D} : a\\n\\x1b]0;mine\\x07\\u202eb (CREATED)
--------------------------------------------------------------
"""
TERMINATED = f"""\
---------------------- Terminated Jobs -----------------------
{at(1_700_000_003_000)} : {C} : done (FINISHED)
--------------------------------------------------------------
"""


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ([], RUNNING + SCHEDULED),
        (["-r"], RUNNING),
        (["-s"], SCHEDULED),
        (["-a"], RUNNING + SCHEDULED + TERMINATED),
        (["-r", "--all"], RUNNING + TERMINATED),
    ],
)
def test_flow_list_prints_the_jobs_selected_by_its_status_options(jobs, capsys, options, expected):
    assert flow(["list", "-m", jobs.address, *options]) == 0
    assert capsys.readouterr().out == "Waiting for response...\n" + expected


def test_flow_list_shows_diagnosed_job_problems_with_suggested_fixes(cluster, capsys):
    finding = {"rule": "event-time", "sentence": "It waits for \x1bsouth", "advice": "fix south"}
    ill = job(A, "counts", "RUNNING", 1000) | {"diagnosis": [finding | {"since": 1}]}
    cluster.answers["GET", "/v1/jobs/overview"] = 200, {"jobs": [ill]}
    assert flow(["list", "-m", cluster.address]) == 0
    expected = "    ! It waits for \\x1bsouth\n      fix south\n"
    assert expected in capsys.readouterr().out


def test_flow_list_shows_the_latest_checkpoint_and_restart_count_of_each_job(cluster, capsys):
    first, second = job(A, "counts", "RUNNING", 1000), job(B, "sums", "FINISHED", 2000)
    first |= {"duration": 99_000, "restarts": 3, "checkpoint": {"id": 17, "timestamp": 10_000}}
    second |= {"restarts": 1, "checkpoint": {"id": 8, "timestamp": 2500}}
    first["rescaled"] = "parallelism 4 instead of 2: there are slots for 4"
    cluster.answers["GET", "/v1/jobs/overview"] = 200, {"jobs": [first, second]}
    assert flow(["list", "-m", cluster.address, "-a"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[lines.index(f"{at(1000)} : {A} : counts (RUNNING)") + 1] == (
        "    checkpoint 17, 1 min ago; restarted 3 times; "
        "parallelism 4 instead of 2: there are slots for 4"
    )
    assert "    checkpoint 8; restarted once" in lines
    assert flow(["list", "-m", cluster.address, "--json"]) == 0
    [entry] = json.loads(capsys.readouterr().out)
    assert (entry["restarts"], entry["checkpoint"]) == (3, {"id": 17, "timestamp": 10_000})


def test_flow_list_and_flow_info_show_missing_slots_and_the_start_of_the_wait(cluster, capsys):
    waiting = job(A, "counts", "RUNNING", 1000) | {"duration": 730_000, "vertices": []}
    waiting |= {"waiting": "asked for 2 slots, 0 free", "waiting-since": 10_000}
    cluster.answers["GET", "/v1/jobs/overview"] = 200, {"jobs": [waiting]}
    cluster.answers["GET", f"/v1/jobs/{A}"] = 200, waiting
    cluster.answers["GET", f"/v1/jobs/{A}/exceptions"] = 200, {"exceptionHistory": {"entries": []}}
    for command in (["list"], ["info", A]):
        assert flow([*command, "-m", cluster.address]) == 0
        lines = capsys.readouterr().out.splitlines()
        assert "    waiting for: asked for 2 slots, 0 free" in lines
        assert f"    waiting since: {at(10_000)} (12 min)" in lines
    del waiting["waiting-since"]  # as on a cluster of version 0.1.0
    assert flow(["info", A, "-m", cluster.address]) == 0
    assert "waiting for: asked for 2 slots" in capsys.readouterr().out


def test_flow_info_shows_the_status_of_a_job(cluster, capsys):
    """Identical errors are shown once, and a failed job shows the command that resumes it."""
    details = job(A, "counts", "FAILED", 1000) | {"waiting": "", "diagnosis": []}
    metrics = {"read-records": 1200, "write-records": 7}
    details["vertices"] = [
        {"name": "Map", "parallelism": 2, "status": "FAILED", "tasks": {"FAILED": 2}}
        | {"metrics": metrics, "busy-max": 0.5, "back-pressured-max": 0.0}
    ]
    failures = [
        {"stacktrace": "ValueError: \x1bno", "timestamp": at_ms, "taskName": "Map (1/2)"}
        for at_ms in (5000, 4000)
    ]
    completed = {"external_path": "/kept/chk-7", "discarded": False}
    answers = {
        "/jobs/overview": {"jobs": [job(A, "counts", "FAILED", 1000)]},
        f"/jobs/{A}": details,
        f"/jobs/{A}/exceptions": {"exceptionHistory": {"entries": failures}},
        f"/jobs/{A}/checkpoints": {"latest": {"completed": completed}},
    }
    for path, answer in answers.items():
        cluster.answers["GET", f"/v1{path}"] = 200, answer
    assert flow(["info", "-m", cluster.address, A[:8]]) == 0
    output = capsys.readouterr().out
    assert f"{at(5000)} in Map (1/2), 2 times\nValueError: \\x1bno\n" in output
    assert output.count("ValueError") == 1
    assert "1,200" in output and "checkpoint:\n    flow run -s /kept/chk-7 ..." in output
    assert "\\n" not in output
    assert flow(["info", "--json", A, "-m", cluster.address]) == 0, "options may follow the id"
    assert json.loads(capsys.readouterr().out) == details


def test_flow_list_reports_that_an_empty_cluster_has_no_jobs(cluster, capsys):
    cluster.answers["GET", "/v1/jobs/overview"] = 200, {"jobs": []}
    assert flow(["list", "-m", cluster.address]) == 0
    assert capsys.readouterr().out == (
        "Waiting for response...\nNo running jobs.\nNo scheduled jobs.\n"
    )


def test_flow_list_prints_jobs_as_json_with_the_json_option(jobs, capsys):
    assert flow(["list", "-m", jobs.address, "-a", "--json"]) == 0
    entries = json.loads(capsys.readouterr().out)
    assert [entry["id"] for entry in entries] == [B, A, D, C]
    assert entries[1] == {
        "id": A,
        "name": "counts",
        "state": "RUNNING",
        "start-time": 1_700_000_001_000,
        "duration": 5,
        "tasks": {},
        "restarts": 0,
        "rescaled": "",
        "waiting": "",
        "waiting-since": -1,
        "checkpoint": None,
        "diagnosis": [],
    }


def test_local_cluster_is_discovered(jobs, job_manager, capsys):
    here = {"rest": f"http://{jobs.address}", "rpc": "127.0.0.1:1", "pid": job_manager}
    (installation_directory() / "flowyarn-1-standalone.json").write_text(json.dumps(here))
    assert flow(["list", "-r"]) == 0
    assert RUNNING in capsys.readouterr().out


def test_cluster_address_is_read_from_configuration(jobs, nothing_else, capsys):
    host, port = jobs.address.split(":")
    nothing_else.write_text(f"rest.address: {host}\nrest.port: {port}\n")
    assert flow(["list", "-r"]) == 0
    assert flow(["list", "-r", "-Drest.port=1"]) == 1
    assert f"{host}:1 cannot be reached" in capsys.readouterr().err


def test_commands_fail_without_cluster(capsys):
    assert flow(["list"]) == 1
    first, hint = capsys.readouterr().err.splitlines()
    assert first == "error: no cluster is specified, and none is running on this machine"
    assert "flow cluster start" in hint
    assert flow(["cancel", A, "-t", "local"]) == 1
    assert "embedded jobs cannot be reached" in capsys.readouterr().err


def test_saved_address_of_a_dead_local_cluster_is_ignored_with_a_warning(capsys):
    dead = {"rest": "http://h:1", "rpc": "h:2", "pid": 2**22 + 1}
    (installation_directory() / "flowyarn-1-standalone.json").write_text(json.dumps(dead))
    assert flow(["list"]) == 1
    warning, error, _ = capsys.readouterr().err.splitlines()
    assert warning.startswith("warning: ") and "is no longer running" in warning
    assert error.startswith("error: no cluster")


def test_flow_cancel_cancels_the_job_and_prints_a_confirmation(cluster, capsys):
    cluster.answers["PATCH", f"/v1/jobs/{A}?mode=cancel"] = 202, {}
    assert flow(["cancel", "-m", cluster.address, A.upper()]) == 0
    assert capsys.readouterr().out == f"Cancelling job {A}.\nCancelled job {A}.\n"


@pytest.mark.parametrize(("deleted", "expected"), [(False, ["/c/a"]), (True, [])])
def test_flow_cancel_prints_the_location_of_the_retained_checkpoint(
    cluster, capsys, deleted, expected
):
    cluster.answers["PATCH", f"/v1/jobs/{A}?mode=cancel"] = 202, {}
    retention = {"enabled": True, "delete_on_cancellation": deleted}
    cluster.answers["GET", f"/v1/jobs/{A}/checkpoints/config"] = 200, {"externalization": retention}
    latest = {"completed": {"external_path": "/c/a/chk-7"}}
    cluster.answers["GET", f"/v1/jobs/{A}/checkpoints"] = 200, {"latest": latest}
    assert flow(["cancel", "-m", cluster.address, A]) == 0
    assert re.findall("is retained in (.*)[.] Restore", capsys.readouterr().out) == expected


def test_flow_cancel_fails_for_an_unknown_job(cluster, capsys):
    assert flow(["cancel", "-m", cluster.address, A]) == 1
    captured = capsys.readouterr()
    assert captured.out == f"Cancelling job {A}.\n"
    assert captured.err.startswith(f"error: job {A} not found on the cluster\n")


def test_flow_cancel_accepts_a_unique_job_id_prefix(cluster, capsys):
    ids = [A, "f" * 32, "f" * 31 + "0"]
    overview = {"jobs": [{"jid": job_id} for job_id in ids]}
    cluster.answers["GET", "/v1/jobs/overview"] = 200, overview
    cluster.answers["PATCH", f"/v1/jobs/{A}?mode=cancel"] = 202, {}
    assert flow(["cancel", "-m", cluster.address, A[:8]]) == 0
    assert f"Cancelled job {A}." in capsys.readouterr().out
    for part, words in (("f" * 8, "2 jobs"), ("0123abcd", "no jobs")):
        assert flow(["cancel", "-m", cluster.address, part]) == 2
        assert f"{words} on the cluster have an ID that starts" in capsys.readouterr().err


def test_flow_cancel_rejects_a_missing_or_invalid_job_id(capsys):
    assert flow(["cancel"]) == 2
    assert "Missing JobID. Specify a JobID to cancel a job." in capsys.readouterr().err
    assert flow(["cancel", "abc"]) == 2
    assert 'Cannot parse JobID from "abc"' in capsys.readouterr().err


def test_unknown_configuration_key_warns_with_suggestion(jobs, capsys):
    assert flow(["list", "-m", jobs.address, "-Dparalelism.default=2"]) == 0
    assert "paralelism.default; did you mean parallelism.default?" in capsys.readouterr().err


def test_traceback_is_printed_only_in_verbose_mode(capsys):
    flow(["list", "-m", "127.0.0.1:1"])
    assert "Traceback" not in capsys.readouterr().err
    flow(["list", "-v", "-m", "127.0.0.1:1"])
    assert capsys.readouterr().err.startswith("Traceback")


def test_shell_completion_offers_job_ids(jobs, monkeypatch, capsys):
    address = jobs.address
    monkeypatch.setenv("_FLOW_COMPLETE", "zsh_complete")
    for words, expected in (
        (f"flow cancel -m {address} d", f"plain\n{D}\na\\n\\x1b]0;mine\\x07\\u202eb (CREATED)\n"),
        (f"flow info -m {address} {A[:3]}", f"file\n{A[:3]}\n_\nplain\n{A}\ncounts (RUNNING)\n"),
        ("flow cancel -m 127.0.0.1:1 d", ""),
        ("flow run ex", "file\nex\n_\n"),
    ):
        monkeypatch.setenv("COMP_WORDS", words)
        monkeypatch.setenv("COMP_CWORD", str(len(words.split()) - 1))
        with pytest.raises(SystemExit):
            flow([])
        captured = capsys.readouterr()
        assert (captured.out.rstrip("\n"), captured.err) == (expected.rstrip("\n"), "")
