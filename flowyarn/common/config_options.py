"""What a configuration option is: a key, a type, a default.

flowyarn's own options are in `config/options.py`; programs make options of their own with
`ConfigOptions.key("my.key").int_type().default_value(3)`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any, Generic, TypeVar, cast

from flowyarn.common import units
from flowyarn.common.time import Duration
from flowyarn.errors import ConfigurationError

__all__ = ["ConfigOption", "ConfigOptions"]

T = TypeVar("T")


class OptionType(Enum):
    """How an option's text is read; the value is how the type is called to people."""

    STRING = "String"
    BOOLEAN = "Boolean"
    INTEGER = "Integer"
    FLOAT = "Double"
    DURATION = "Duration"  # the value is read as a Duration
    MEMORY = "MemorySize"  # the value is read as a number of bytes
    ENUM = "Enum"  # the value is read as one of the option's choices
    LIST = "List"  # values separated by semicolons, read as a list of str
    PORTS = "Ports"  # ports and ranges separated by commas, read as a list of int
    MAP = "Map"  # key:value pairs separated by commas, read as a dict of str


@dataclass(frozen=True)
class ConfigOption(Generic[T]):
    """One option.

    Attributes:
        key: how it is spelled in files.
        type: how its text is read.
        default: the value where nothing is set; None for an option that may be absent.
        description: what it does, in a sentence.
        old_keys: spellings that are accepted with a warning.
        choices: the values of an ENUM, or the only ones supported of another type.
        minimum, maximum: the smallest and the largest value allowed.
        section: under which heading the reference page has it.
        no_effect: why setting it changes nothing here; accepted with a warning.
    """

    key: str
    type: OptionType = OptionType.STRING
    default: T | None = None
    description: str = ""
    old_keys: tuple[str, ...] = ()
    choices: tuple[str, ...] = ()
    minimum: float | Duration | None = None
    section: str = ""
    no_effect: str = ""
    maximum: float | None = None

    def parse(self, raw: Any) -> T:
        """The value of what was written (text, or what YAML made of it).

        Raises:
            ConfigurationError: it is no value of this option; names key and value.
        """
        try:
            value = _READERS[self.type](raw, self.choices)
            if self.minimum is not None and value < self.minimum:
                raise ValueError(f"it must be at least {self._text(self.minimum)}")
            if self.maximum is not None and value > self.maximum:
                raise ValueError(f"it must be at most {self._text(self.maximum)}")
        except (ValueError, TypeError) as error:
            raise ConfigurationError(
                f"{self.key}: {raw!r} is not allowed",
                detail=str(error),
                hint=f"the type is {self.type.value}; the default is {self.default_text()}",
            ) from None
        return cast(T, value)

    def format(self, value: T | None) -> str:
        """The text of a value: what `parse` reads."""
        return format_value(value)

    def default_text(self) -> str:
        """The default as text, or `(none)`."""
        return "(none)" if self.default is None else self._text(self.default)

    def _text(self, value: Any) -> str:
        if self.type is OptionType.MEMORY:
            return units.format_memory_size(value)
        return format_value(value)


def format_value(value: Any) -> str:
    """A configuration value as text."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Duration):
        return units.format_duration(value)
    if isinstance(value, Mapping):
        return ",".join(f"{_quote(str(k))}:{_quote(format_value(v))}" for k, v in value.items())
    if isinstance(value, list | tuple):
        return ";".join(format_value(one) for one in value)
    if isinstance(value, Enum):
        return value.name
    return str(value)


def _quote(text: str) -> str:
    """Text in single quotes where it holds a separator, doubled inside, as Flink writes it."""
    return "'" + text.replace("'", "''") + "'" if any(c in text for c in ":,;'\"") else text


def split_quoted(text: str, separator: str) -> list[str]:
    """The parts of a text between separators; a part may be in single (or double) quotes.

    Raises:
        ValueError: a quote is not closed.
    """
    parts: list[str] = []
    current = ""
    quote = ""
    index = 0
    while index < len(text):
        sign = text[index]
        if quote and sign == quote:
            if text[index + 1 : index + 2] == quote:
                current += sign
                index += 1
            else:
                quote = ""
        elif not quote and sign in "'\"" and not current.strip():
            quote, current = sign, ""
        elif not quote and sign == separator:
            parts.append(current.strip())
            current = ""
        else:
            current += sign
        index += 1
    if quote:
        raise ValueError(f"{text!r}: a quote is not closed")
    return [*parts, current.strip()]


# ------------------------------------------------------------------------------------- the readers


def _read_string(raw: Any, choices: tuple[str, ...]) -> str:
    text = format_value(raw)
    if choices and text not in choices:
        raise ValueError(f"supported are: {', '.join(choices)}")
    return text


def _read_boolean(raw: Any, choices: tuple[str, ...]) -> bool:
    text = str(raw).strip().lower()
    if text not in ("true", "false"):
        raise ValueError("write true or false")
    return text == "true"


def _read_integer(raw: Any, choices: tuple[str, ...]) -> int:
    if isinstance(raw, bool | float):
        raise ValueError("write a whole number")
    return int(str(raw).strip().replace("_", ""))


def _read_float(raw: Any, choices: tuple[str, ...]) -> float:
    return float(str(raw).strip())


def _read_duration(raw: Any, choices: tuple[str, ...]) -> Duration:
    return raw if isinstance(raw, Duration) else units.parse_duration(str(raw))


def _read_memory(raw: Any, choices: tuple[str, ...]) -> int:
    return raw if isinstance(raw, int) else units.parse_memory_size(str(raw))


def _read_enum(raw: Any, choices: tuple[str, ...]) -> str:
    text = raw.name if isinstance(raw, Enum) else str(raw).strip()
    for choice in choices:
        if text.lower().replace("-", "_") == choice.lower().replace("-", "_"):
            return choice
    raise ValueError(f"the choices are: {', '.join(choices)}")


def _read_list(raw: Any, choices: tuple[str, ...]) -> list[str]:
    if isinstance(raw, list | tuple):
        return [format_value(one) for one in raw]
    return [part for part in split_quoted(str(raw), ";") if part]


def _read_ports(raw: Any, choices: tuple[str, ...]) -> list[int]:
    return units.parse_ports(format_value(raw).replace(";", ","))


def _read_map(raw: Any, choices: tuple[str, ...]) -> dict[str, str]:
    if isinstance(raw, Mapping):
        return {str(k): format_value(v) for k, v in raw.items()}
    pairs: dict[str, str] = {}
    for part in _split_raw(str(raw), ","):
        if not part.strip():
            continue
        pair = split_quoted(part, ":")
        if len(pair) != 2:
            raise ValueError(f"{part.strip()!r} is no key:value pair")
        pairs[pair[0]] = pair[1]
    return pairs


def _split_raw(text: str, separator: str) -> list[str]:
    """As `split_quoted`, but the parts keep their quotes."""
    parts = [""]
    quote = ""
    for sign in text:
        if sign in "'\"" and quote in ("", sign):
            quote = "" if quote else sign
        if sign == separator and not quote:
            parts.append("")
        else:
            parts[-1] += sign
    return parts


_READERS: dict[OptionType, Callable[[Any, tuple[str, ...]], Any]] = {
    OptionType.STRING: _read_string,
    OptionType.BOOLEAN: _read_boolean,
    OptionType.INTEGER: _read_integer,
    OptionType.FLOAT: _read_float,
    OptionType.DURATION: _read_duration,
    OptionType.MEMORY: _read_memory,
    OptionType.ENUM: _read_enum,
    OptionType.LIST: _read_list,
    OptionType.MAP: _read_map,
    OptionType.PORTS: _read_ports,
}


# --------------------------------------------------------------------------- options of programs


class ConfigOptions:
    """Where programs make options of their own."""

    def __init__(self, key: str) -> None:
        self._key = key

    @staticmethod
    def key(key: str) -> ConfigOptions.OptionBuilder:
        """Begin an option with its key."""
        return ConfigOptions.OptionBuilder(key)

    class OptionBuilder:
        """An option whose type is to be said."""

        def __init__(self, key: str) -> None:
            self._key = key

        def boolean_type(self) -> ConfigOptions.TypedConfigOptionBuilder[bool]:
            """It is true or false."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.BOOLEAN)

        def int_type(self) -> ConfigOptions.TypedConfigOptionBuilder[int]:
            """It is a whole number."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.INTEGER)

        def long_type(self) -> ConfigOptions.TypedConfigOptionBuilder[int]:
            """It is a whole number."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.INTEGER)

        def float_type(self) -> ConfigOptions.TypedConfigOptionBuilder[float]:
            """It is a number."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.FLOAT)

        def double_type(self) -> ConfigOptions.TypedConfigOptionBuilder[float]:
            """It is a number."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.FLOAT)

        def string_type(self) -> ConfigOptions.TypedConfigOptionBuilder[str]:
            """It is text."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.STRING)

    class TypedConfigOptionBuilder(Generic[T]):
        """An option whose default is to be said."""

        def __init__(self, key: str, type: OptionType) -> None:
            self._key = key
            self._type = type

        def default_value(self, value: T) -> ConfigOption[T]:
            """The option, with that default."""
            return ConfigOption(self._key, self._type, value)

        def no_default_value(self) -> ConfigOption[T]:
            """The option, which may be absent."""
            return ConfigOption(self._key, self._type)
