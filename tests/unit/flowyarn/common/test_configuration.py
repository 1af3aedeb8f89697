import pytest

from flowyarn.common.config_options import ConfigOption, OptionType
from flowyarn.common.configuration import Configuration
from flowyarn.common.time import Duration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError


def test_configuration_values_can_be_read_and_written_by_string_key():
    conf = Configuration()
    conf.set_string("s", "x").set_integer("i", 4).set_float("f", 0.5).set_boolean("b", True)
    conf.set_bytearray("y", bytearray(b"\x01"))
    assert conf.get_string("s", None) == "x"
    assert conf.get_integer("i", 0) == 4
    assert conf.get_float("f", 0) == 0.5
    assert conf.get_boolean("b", False) is True
    assert conf.get_bytearray("y", bytearray()) == bytearray(b"\x01")
    assert conf.get_bytearray("n", bytearray(b"d")) == bytearray(b"d")
    assert conf.get_string("n", "d") == "d"
    assert conf.get_string("i", None) == "4"
    assert conf.set_string("t", "12").get_integer("t", 0) == 12
    assert conf.key_set() == {"s", "i", "f", "b", "y", "t"}
    assert conf.contains_key("s") and not conf.contains_key("n")
    assert conf.remove_config("s") and not conf.remove_config("s")


def test_wrong_type_error_includes_key_and_value():
    with pytest.raises(ConfigurationError, match="my.key: 'x'"):
        Configuration({"my.key": "x"}).get_integer("my.key", 1)


def test_configuration_values_can_be_read_and_written_by_config_option():
    conf = Configuration({"execution.buffer-timeout": "5 ms"})
    assert conf.get(options.BUFFER_TIMEOUT) == Duration.of_millis(5), (
        "the deprecated key must be read"
    )
    assert conf.get(options.PARALLELISM_DEFAULT) == 1
    assert conf.get(options.PARALLELISM_DEFAULT, 7) == 7
    assert conf.set(options.PARALLELISM_DEFAULT, 3).get(options.PARALLELISM_DEFAULT, 7) == 3
    assert conf.set(options.BUFFER_TIMEOUT, Duration.of_seconds(2)).to_dict()[
        "execution.buffer-timeout.interval"
    ] == "2 s"  # fmt: skip
    assert conf.contains(options.BUFFER_TIMEOUT) and not conf.contains(options.REST_PORT)
    with pytest.raises(ConfigurationError):
        conf.set(options.PARALLELISM_DEFAULT, 0)


def test_false_and_zero_override_defaults():
    conf = Configuration({"b": False, "i": 0})
    assert conf.get(ConfigOption("b", OptionType.BOOLEAN, True)) is False
    assert conf.get_integer("i", 5) == 0


def test_configurations_can_be_copied_merged_and_compared():
    first = Configuration({"a": 1})
    second = Configuration(first).add_all(Configuration({"b": "x"}), "p.")
    assert second.to_dict() == {"a": "1", "p.b": "x"}
    assert first.to_dict() == {"a": "1"}, "a copy"
    target = {}
    second.add_all_to_dict(target)
    assert target == {"a": 1, "p.b": "x"}
    assert second == Configuration({"a": "1", "p.b": "x"})
    assert hash(second) == hash(Configuration({"p.b": "x", "a": "1"}))
    assert second != first
    assert str(second) == "{a=1, p.b=x}"
