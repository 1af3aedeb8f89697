import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common.parameter_tool import ParameterTool, parse_properties
from flowyarn.errors import InputError, UsageError

FLAG = ParameterTool.NO_VALUE_KEY


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("", {}),
        ("--input a.txt --top 5", {"input": "a.txt", "top": "5"}),
        ("-input a.txt -p 2", {"input": "a.txt", "p": "2"}),
        ("--verbose", {"verbose": FLAG}),
        ("--verbose --top 5", {"verbose": FLAG, "top": "5"}),
        ("--o -5 --x -1.5e3 --y -0xF --z -3L", {"o": "-5", "x": "-1.5e3", "y": "-0xF", "z": "-3L"}),
        ("--a -b", {"a": FLAG, "b": FLAG}),
        ("--a -5x", {"a": FLAG, "5x": FLAG}),
        ("--a 1 --a 2", {"a": "2"}),
        ("-1 -2", {"1": "-2"}),
        ("--url http://x:1/-y", {"url": "http://x:1/-y"}),
    ],
)  # fmt: skip
def test_from_args_parses_like_flink(line, expected):
    assert ParameterTool.from_args(line.split()).to_map() == expected


@pytest.mark.parametrize("args", [["a"], ["--a", "1", "b"], ["--"], ["-"], ["--a", "--"], [""]])
def test_from_args_rejects_malformed_arguments(args):
    with pytest.raises(UsageError):
        ParameterTool.from_args(args)


def test_getters_convert_values_and_apply_defaults():
    tool = ParameterTool.from_map({"i": "5", "f": "1.5", "b": "TRUE", "s": "x", "n": 3})
    assert tool.get("s") == "x" and tool.get("none") is None and tool.get("none", "d") == "d"
    assert tool.get_required("s") == "x"
    assert tool.get_int("i") == tool.get_long("i") == tool.get_short("i") == tool.get_byte("i") == 5
    assert tool.get_int("n") == 3
    assert tool.get_int("none", 7) == 7 and tool.get_int("none", 0) == 0
    assert tool.get_float("f") == tool.get_double("f") == 1.5
    assert tool.get_float("none", 0.0) == 0.0
    assert tool.get_boolean("b") is True and tool.get_boolean("s") is False
    assert tool.get_boolean("none", False) is False
    assert tool.has("s") and not tool.has("none")
    assert tool.get_number_of_parameters() == 5
    assert tool.get_configuration().get_integer("i", 0) == 5
    assert ParameterTool.from_args(["--flag"]).get_boolean("flag") is True


@pytest.mark.parametrize(
    ("method", "key", "word"),
    [
        ("get_required", "none", "No data for required key 'none'"),
        ("get_int", "none", "none"),
        ("get_int", "s", "'x'"),
        ("get_float", "s", "'x'"),
        ("get_boolean", "none", "none"),
        ("get_int", "flag", "without a value"),
    ],
)
def test_getters_reject_missing_and_invalid_values(method, key, word):
    tool = ParameterTool({"s": "x", "flag": FLAG})
    with pytest.raises(UsageError, match=word):
        getattr(tool, method)(key)


def test_unrequested_parameters_are_tracked_across_merge():
    tool = ParameterTool.from_map({"a": "1", "b": "2"})
    tool.get("a")
    assert tool.get_unrequested_parameters() == {"b"}
    merged = tool.merge_with(ParameterTool.from_map({"b": "3", "c": "4"}))
    assert merged.to_map() == {"a": "1", "b": "3", "c": "4"}
    assert merged.get_unrequested_parameters() == {"b", "c"}
    assert merged == ParameterTool({"a": "1", "b": "3", "c": "4"})
    assert hash(merged) == hash(ParameterTool(merged.to_map()))
    assert "'a': '1'" in repr(merged)


def test_properties_file_is_parsed(tmp_path):
    (tmp_path / "p").write_text(
        "# c\n! d\na = 1\nb:2\nc 3\n\nlong = x\\\n   y\nk\\=z=w\\n\nu=\\u00e9\nempty\n"
    )
    assert ParameterTool.from_properties_file(tmp_path / "p").to_map() == {
        "a": "1", "b": "2", "c": "3", "long": "xy", "k=z": "w\n", "u": "é", "empty": "",
    }  # fmt: skip
    with pytest.raises(InputError, match="missing"):
        ParameterTool.from_properties_file(tmp_path / "missing")


WORD = st.text("abcXYZ09._/", min_size=1)


@given(st.dictionaries(WORD, WORD))
def test_parameters_round_trip_through_command_line_arguments(pairs):
    args = [text for key, value in pairs.items() for text in (f"--{key}", value)]
    assert ParameterTool.from_args(args).to_map() == pairs


@given(st.dictionaries(WORD, WORD))
def test_simple_key_value_pairs_round_trip_through_the_properties_format(pairs):
    assert parse_properties("\n".join(f"{k}={v}" for k, v in pairs.items())) == pairs
