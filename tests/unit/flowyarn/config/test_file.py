from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.config.check import check
from flowyarn.config.file import (
    _read_yaml,
    find_config_dir,
    load_configuration,
    read_file,
    read_flat,
)
from flowyarn.errors import ConfigurationError

REPOSITORY = Path(__file__).parents[4]


@pytest.fixture
def write(tmp_path):
    def write_file(text):
        (tmp_path / "flow-conf.yaml").write_text(text, encoding="utf-8")
        return tmp_path

    return write_file


def load(directory, properties=None):
    warnings = []
    loaded = load_configuration(directory, properties, environ={}, warn=warnings.append)
    return loaded.to_dict(), warnings


def test_flat_and_nested_keys_are_loaded(write):
    directory = write(
        "rest.port: 1\nheartbeat:\n  timeout: 10 s\nweb: {cancel.enable: false}\n# c\n"
    )
    assert load(directory) == (
        {"rest.port": "1", "heartbeat.timeout": "10 s", "web.cancel.enable": "false"},
        [],
    )


def test_command_line_overrides_file(write):
    directory = write("rest.port: 1\nparallelism.default: 2\nstate.backend: hashmap\n")
    values, warnings = load(directory, {"rest.port": "5"})
    assert values == {
        "rest.port": "5",
        "parallelism.default": "2",
        "state.backend.type": "hashmap",
    }
    assert len(warnings) == 1 and "flow-conf.yaml: state.backend is deprecated" in warnings[0]


def test_command_line_overrides_deprecated_key_in_file(write):
    directory = write("execution.buffer-timeout: 1 ms\n")
    assert load(directory, {"execution.buffer-timeout.interval": "2 ms"})[0] == {
        "execution.buffer-timeout.interval": "2 ms"
    }


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("a: b: c\n", ["line 1", "invalid YAML"]),
        ("rest.port: 1\n  x: [\n", ["line 2"]),
        ("rest.port:1\n", ["line 1", "key: value"]),
        ("- a\n", ["line 1"]),
        ("rest.port: 1\nrest:\n  port: 2\n", ["line 3", "rest.port"]),
        ("rest.port: x\n", ["rest.port", "'x'"]),
        ("yarn.file-replication: 1\n", ["yarn.file-replication", "does not support"]),
    ],
)
def test_errors_include_file_and_line(write, text, words):
    directory = write(text)
    with pytest.raises(ConfigurationError) as caught:
        load(directory)
    for word in ["flow-conf.yaml", *words]:
        assert word in str(caught.value)


PIECES = ["a", "b.c", "x-y", ": ", ":", " ", "  ", "1", "10 s", "null", "~", "#", " # c", "/tmp/x",
          "'", "host:1", "-", "- ", "[", "{", "%", "@", "&", "!", "|", ">", "?", ".5", "\n",
          "\n", "\t",          "\na: 1", "true", "\u00e9", "=", "---", "...", "<<"]  # fmt: skip


@settings(max_examples=300)
@given(st.lists(st.sampled_from(PIECES), max_size=12).map("".join))
def test_simple_key_value_parser_gives_the_same_result_as_the_full_yaml_parser(text):
    flat = read_flat(text)
    if flat is not None:
        assert flat == _read_yaml(text, Path("x"))


def test_bundled_config_file_can_be_parsed_without_the_full_yaml_parser():
    text = (REPOSITORY / "conf" / "flow-conf.yaml").read_text(encoding="utf-8")
    assert read_flat(text) == _read_yaml(text, Path("x"))
    assert read_flat("a: 10 s # c\nb.c:  host:1\n") == {"a": "10 s", "b.c": "host:1"}
    assert read_flat("a:\n  b: 1\n") is None


def test_unreadable_file_error_includes_file_name(tmp_path):
    (tmp_path / "x").write_bytes(b"\xff\xfe\xff")
    with pytest.raises(ConfigurationError, match="x"):
        read_file(tmp_path / "x")
    with pytest.raises(ConfigurationError, match="no-such"):
        read_file(tmp_path / "no-such")


def test_explicit_directory_without_config_file_causes_warning(tmp_path):
    warnings = []
    assert not load_configuration(tmp_path, warn=warnings.append).to_dict()
    assert warnings == [f"flow-conf.yaml not found in {tmp_path}; using default values"]


def test_empty_file_is_accepted(write):
    assert load(write("")) == ({}, [])
    assert load(write("rest.address:\n")) == ({}, [])


def test_lists_and_maps_are_loaded_as_strings(write):
    directory = write(
        "pipeline.registered-kryo-types: [a, b]\npipeline.global-job-parameters: 'x:1,y:2'\n"
    )
    assert load(directory)[0] == {
        "pipeline.registered-kryo-types": "a;b",
        "pipeline.global-job-parameters": "x:1,y:2",
    }


def test_config_directory_lookup_prefers_the_option_then_flow_conf_dir_then_flow_home(tmp_path):
    for name in ("named", "variable", "home/conf"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "flow-conf.yaml").touch()
    variables = {"FLOW_CONF_DIR": str(tmp_path / "variable"), "FLOW_HOME": str(tmp_path / "home")}
    assert find_config_dir(tmp_path / "named", variables) == tmp_path / "named"
    assert find_config_dir(None, variables) == tmp_path / "variable"
    del variables["FLOW_CONF_DIR"]
    assert find_config_dir(None, variables) == tmp_path / "home" / "conf"
    assert find_config_dir(None, {}) == REPOSITORY / "conf"
    with pytest.raises(ConfigurationError, match="--configDir"):
        find_config_dir(tmp_path / "missing", {})
    with pytest.raises(ConfigurationError, match="FLOW_CONF_DIR"):
        find_config_dir(None, {"FLOW_CONF_DIR": str(tmp_path / "missing")})


def test_bundled_config_file_matches_defaults():
    values, warnings = check(read_file(REPOSITORY / "conf" / "flow-conf.yaml"))
    assert warnings == []
    from flowyarn.config.check import find

    different = {
        key for key, value in values.items() if find(key).parse(value) != find(key).default
    }
    assert different == {"jobmanager.rpc.address"}


def test_commented_options_in_bundled_config_file_are_valid():
    text = (REPOSITORY / "conf" / "flow-conf.yaml").read_text(encoding="utf-8")
    lines = [line[2:] for line in text.splitlines() if line.startswith("# ") and ": " in line]
    examples = dict(
        line.split(": ", 1) for line in lines if "." in line.split(": ")[0].split(" ")[0]
    )
    options_only = {key: value for key, value in examples.items() if " " not in key}
    assert len(options_only) >= 8
    assert check(options_only)[1] == []


def test_warnings_are_written_to_stderr(write, capsys):
    load_configuration(write("my.own: 1\n"), environ={})
    assert "warning: " in capsys.readouterr().err


def test_secret_on_command_line_causes_warning(write):
    directory = write("security.rest.token: a")
    assert load(directory, {"rest.port": "5"})[1] == []
    values, (warning,) = load(directory, {"security.rest.token": "hush"})
    assert values["security.rest.token"] == "hush"
    assert "-D security.rest.token" in warning and "hush" not in warning
