import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common.config_options import ConfigOption, ConfigOptions, OptionType, format_value
from flowyarn.common.time import Duration
from flowyarn.errors import ConfigurationError


@pytest.mark.parametrize(
    ("type", "raw", "value"),
    [
        (OptionType.STRING, 5, "5"),
        (OptionType.BOOLEAN, "TRUE", True),
        (OptionType.BOOLEAN, False, False),
        (OptionType.INTEGER, " 12 ", 12),
        (OptionType.INTEGER, 7, 7),
        (OptionType.FLOAT, "1.5", 1.5),
        (OptionType.DURATION, "10 s", Duration.of_seconds(10)),
        (OptionType.MEMORY, "1 kb", 1024),
        (OptionType.ENUM, "at_least-once", "AT_LEAST_ONCE"),
        (OptionType.LIST, "a;b; 'c;d' ", ["a", "b", "c;d"]),
        (OptionType.LIST, ["a", 1], ["a", "1"]),
        (OptionType.MAP, "a:1,b:'x,y'", {"a": "1", "b": "x,y"}),
        (OptionType.MAP, {"a": 1}, {"a": "1"}),
        (OptionType.MAP, "", {}),
    ],
)
def test_option_parses_raw_value(type, raw, value):
    option = ConfigOption("k", type, choices=("AT_LEAST_ONCE",) if type is OptionType.ENUM else ())
    assert option.parse(raw) == value


@pytest.mark.parametrize(
    ("option", "raw"),
    [
        (ConfigOption("my.key", OptionType.BOOLEAN), "yes"),
        (ConfigOption("my.key", OptionType.INTEGER), "1.5"),
        (ConfigOption("my.key", OptionType.INTEGER), True),
        (ConfigOption("my.key", OptionType.INTEGER, 1, minimum=1), "0"),
        (ConfigOption("my.key", OptionType.INTEGER, 1, maximum=9), "10"),
        (ConfigOption("my.key", OptionType.FLOAT), "x"),
        (ConfigOption("my.key", OptionType.DURATION), "5 parsecs"),
        (ConfigOption("my.key", OptionType.MEMORY), "5 x"),
        (ConfigOption("my.key", OptionType.ENUM, choices=("A", "B")), "C"),
        (ConfigOption("my.key", OptionType.STRING, choices=("a",)), "b"),
        (ConfigOption("my.key", OptionType.MAP), "a"),
        (ConfigOption("my.key", OptionType.LIST), "'a"),
    ],
)
def test_parse_error_includes_key_and_value(option, raw):
    with pytest.raises(ConfigurationError) as caught:
        option.parse(raw)
    assert "my.key" in str(caught.value) and repr(raw) in str(caught.value)


TEXT = st.text(st.characters(exclude_characters="\r\n\t", exclude_categories=["Z", "Cc", "Cs"]))


@given(st.dictionaries(TEXT, TEXT))
def test_map_option_round_trips(pairs):
    assert ConfigOption("k", OptionType.MAP).parse(format_value(pairs)) == pairs


@pytest.mark.parametrize(
    ("build", "type", "value"),
    [
        ("boolean_type", OptionType.BOOLEAN, True),
        ("int_type", OptionType.INTEGER, 1),
        ("long_type", OptionType.INTEGER, 1),
        ("float_type", OptionType.FLOAT, 0.5),
        ("double_type", OptionType.FLOAT, 0.5),
        ("string_type", OptionType.STRING, "x"),
    ],
)
def test_config_options_builder_creates_typed_options(build, type, value):
    builder = getattr(ConfigOptions.key("my.key"), build)()
    assert builder.default_value(value) == ConfigOption("my.key", type, value)
    assert builder.no_default_value() == ConfigOption("my.key", type)
