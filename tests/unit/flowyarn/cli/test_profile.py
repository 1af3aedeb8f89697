"""Tests of `flow profile` against a real HTTP server."""

import json

import pytest

from flowyarn.cli.main import flow

JOB = "a" * 32
PARSE = {"name": "parse", "file": "job.py", "line": 41, "owner": "user"}
TIMES = {"time": 1000.0, "cpu": 10.0}
PROFILE = {"name": "prices", **TIMES, "children": [{**PARSE, **TIMES, "children": []}]}
FOUND = {"duration": 2000, "profile": PROFILE}


@pytest.fixture
def profiled(cluster):
    vertices = [{"id": "v1", "name": "Source: x"}, {"id": "v2", "name": "Map"}]
    cluster.answers["GET", f"/v1/jobs/{JOB}"] = 200, {"vertices": vertices}
    cluster.answers["POST", f"/v1/jobs/{JOB}/profiles"] = 202, {"request-id": "t"}
    done = {"status": {"id": "COMPLETED"}, "operation": FOUND}
    cluster.answers["GET", f"/v1/jobs/{JOB}/profiles/t"] = 200, done
    return cluster


def asked(cluster):
    return [json.loads(body) for method, _, _, body in cluster.requests if method == "POST"]


def test_profile_prints_top_functions(profiled, capsys):
    assert flow(["profile", JOB, "-m", profiled.address]) == 0
    assert "100.0%    99%  parse (job.py:41)" in capsys.readouterr().out
    assert asked(profiled) == [{"seconds": 30}]


def test_vertex_is_selected_by_name_substring(profiled, capsys):
    options = ["--vertex", "MAP", "--seconds", "2", "--json", "-m", profiled.address]
    assert flow(["profile", JOB, *options]) == 0
    assert json.loads(capsys.readouterr().out) == FOUND
    assert asked(profiled) == [{"seconds": 2, "vertex": "v2"}]
    assert flow(["profile", JOB, "--vertex", "sink", "-m", profiled.address]) == 2
    assert capsys.readouterr().err.splitlines()[1:] == ["Source: x", "Map"]


@pytest.mark.parametrize(("name", "begin"), [("p.svg", "<svg"), ("p.folded", "prices;parse")])
def test_output_option_writes_full_profile_to_file(profiled, tmp_path, capsys, name, begin):
    path = tmp_path / name
    assert flow(["profile", JOB, "-o", str(path), "-m", profiled.address]) == 0
    assert path.read_text().startswith(begin)
    assert f"stored in {path}" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["-o", "p.png"], "cannot infer the output format"),
        (["-o", "no/such/p.svg"], "the parent directory of"),
        (["-o", "p.svg", "--json"], "are mutually exclusive"),
        (["--seconds", "0"], "is not in the range"),
    ],
)
def test_invalid_options_are_rejected_before_any_request(profiled, capsys, options, error):
    assert flow(["profile", JOB, *options, "-m", profiled.address]) == 2
    assert error in capsys.readouterr().err
    assert profiled.requests == []


@pytest.mark.parametrize(
    ("caller", "file", "json_ms", "is_recommended"),
    [
        ("user", "json/__init__.py", 100, True),
        ("user", "json/__init__.py", 99, False),
        ("user", "jsonschema/validators.py", 900, False),
        ("library", "json/__init__.py", 900, False),
        ("flowyarn", "json/__init__.py", 900, False),
    ],
)
def test_profile_recommends_msgspec_for_json_calls_that_the_user_can_replace(
    profiled, monkeypatch, capsys, caller, file, json_ms, is_recommended
):
    def call(owner, file, ms, *children):
        return dict(name="f", owner=owner, file=file, time=ms, cpu=ms, children=children)

    loads = call("library", file, json_ms, call("library", "json/decoder.py", json_ms - 10))
    function = call("user", "job.py", 1000, call(caller, "helper.py", 1000, loads))
    monkeypatch.setitem(PROFILE, "children", [function])
    assert flow(["profile", JOB, "-m", profiled.address]) == 0
    output = capsys.readouterr().out
    assert ("msgspec" in output) == ("10% of the sampled time" in output) == is_recommended
