"""Typed configuration options and the parsers for their values.

flowyarn's built-in options are defined in `config/options.py`. Programs define custom options with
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
    """The type of an option, which selects its parser. The value is the display name."""

    STRING = "String"
    BOOLEAN = "Boolean"
    INTEGER = "Integer"
    FLOAT = "Double"
    DURATION = "Duration"  # parsed as a Duration
    MEMORY = "MemorySize"  # parsed as a number of bytes
    ENUM = "Enum"  # parsed as one of the option's choices
    LIST = "List"  # values separated by semicolons, read as a list of str
    PORTS = "Ports"  # ports and ranges separated by commas, read as a list of int
    MAP = "Map"  # key:value pairs separated by commas, read as a dict of str


@dataclass(frozen=True)
class ConfigOption(Generic[T]):
    """A configuration option with a key, a type and a default value.

    Attributes:
        key: The name of the option in configuration files.
        type: The type that determines how values are parsed.
        default: The value to use if the option is not set, or None for no default.
        description: A one-sentence description of the option.
        old_keys: Deprecated keys that are accepted with a warning.
        choices: The values of an ENUM option, or the only supported values of a STRING option.
        minimum: The smallest allowed value, or None for no lower bound.
        section: The heading under which the configuration reference lists the option.
        no_effect: The reason why the option has no effect in flowyarn, or an empty string. Such an
            option is accepted with a warning.
        maximum: The largest allowed value, or None for no upper bound.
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
        """Convert a raw value to the option's type and validate it.

        Args:
            raw: A string, or a value loaded from YAML.

        Returns:
            The parsed value.

        Raises:
            ConfigurationError: If the value is invalid. The message names the key and the value.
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
        """Return a value as a string that `parse` accepts.

        Args:
            value: The value to format. None results in an empty string.
        """
        return format_value(value)

    def default_text(self) -> str:
        """Return the default value as a string, or `(none)` if there is no default."""
        return "(none)" if self.default is None else self._text(self.default)

    def _text(self, value: Any) -> str:
        if self.type is OptionType.MEMORY:
            return units.format_memory_size(value)
        return format_value(value)


def format_value(value: Any) -> str:
    """Format a configuration value as a string."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Duration):
        return units.format_duration(value)
    if isinstance(value, Mapping):
        return ",".join(f"{_quote(str(k))}:{_quote(format_value(v))}" for k, v in value.items())
    if isinstance(value, list | tuple):
        return ";".join(format_value(element) for element in value)
    if isinstance(value, Enum):
        return value.name
    return str(value)


def _quote(text: str) -> str:
    """Single-quote a string that contains a separator or a quote, as Flink does.

    Single quotes inside the string are doubled.
    """
    return "'" + text.replace("'", "''") + "'" if any(c in text for c in ":,;'\"") else text


def split_quoted(text: str, separator: str) -> list[str]:
    """Split a string at a separator, respecting parts in single or double quotes.

    Raises:
        ValueError: If a quote is not closed.
    """
    parts: list[str] = []
    current = ""
    quote = ""
    index = 0
    while index < len(text):
        char = text[index]
        if quote and char == quote:
            if text[index + 1 : index + 2] == quote:
                current += char
                index += 1
            else:
                quote = ""
        elif not quote and char in "'\"" and not current.strip():
            quote, current = char, ""
        elif not quote and char == separator:
            parts.append(current.strip())
            current = ""
        else:
            current += char
        index += 1
    if quote:
        raise ValueError(f"unclosed quote in {text!r}")
    return [*parts, current.strip()]


# ----------------------------------------------------------------------------------- Value parsers


def _read_string(raw: Any, choices: tuple[str, ...]) -> str:
    text = format_value(raw)
    if choices and text not in choices:
        raise ValueError(f"supported values: {', '.join(choices)}")
    return text


def _read_boolean(raw: Any, choices: tuple[str, ...]) -> bool:
    text = str(raw).strip().lower()
    if text not in ("true", "false"):
        raise ValueError("expected true or false")
    return text == "true"


def _read_integer(raw: Any, choices: tuple[str, ...]) -> int:
    if isinstance(raw, bool | float):
        raise ValueError("expected an integer")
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
        return [format_value(element) for element in raw]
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
            raise ValueError(f"{part.strip()!r} is not a key:value pair")
        pairs[pair[0]] = pair[1]
    return pairs


def _split_raw(text: str, separator: str) -> list[str]:
    """Split a string like `split_quoted`, but keep the quotes in the parts."""
    parts = [""]
    quote = ""
    for char in text:
        if char in "'\"" and quote in ("", char):
            quote = "" if quote else char
        if char == separator and not quote:
            parts.append("")
        else:
            parts[-1] += char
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


# ---------------------------------------------------------------------------- User-defined options


class ConfigOptions:
    """The entry point for building a custom `ConfigOption`.

    Call the static method `key` instead of creating an instance.

    Args:
        key: The key of the option.

    Example:
        >>> from flowyarn.common import ConfigOptions, Configuration
        >>> retries = ConfigOptions.key("my.retries").int_type().default_value(3)
        >>> Configuration().get(retries)
        3
    """

    def __init__(self, key: str) -> None:
        self._key = key

    @staticmethod
    def key(key: str) -> ConfigOptions.OptionBuilder:
        """Start building an option.

        Args:
            key: The key of the option.

        Returns:
            A builder on which to choose the option's type.
        """
        return ConfigOptions.OptionBuilder(key)

    class OptionBuilder:
        """The builder stage that selects the option's type."""

        def __init__(self, key: str) -> None:
            self._key = key

        def boolean_type(self) -> ConfigOptions.TypedConfigOptionBuilder[bool]:
            """Declare the option as a boolean."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.BOOLEAN)

        def int_type(self) -> ConfigOptions.TypedConfigOptionBuilder[int]:
            """Declare the option as an integer."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.INTEGER)

        def long_type(self) -> ConfigOptions.TypedConfigOptionBuilder[int]:
            """Declare the option as an integer. Equivalent to `int_type`."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.INTEGER)

        def float_type(self) -> ConfigOptions.TypedConfigOptionBuilder[float]:
            """Declare the option as a floating-point number."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.FLOAT)

        def double_type(self) -> ConfigOptions.TypedConfigOptionBuilder[float]:
            """Declare the option as a floating-point number. Equivalent to `float_type`."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.FLOAT)

        def string_type(self) -> ConfigOptions.TypedConfigOptionBuilder[str]:
            """Declare the option as a string."""
            return ConfigOptions.TypedConfigOptionBuilder(self._key, OptionType.STRING)

    class TypedConfigOptionBuilder(Generic[T]):
        """The builder stage that sets the option's default value."""

        def __init__(self, key: str, type: OptionType) -> None:
            self._key = key
            self._type = type

        def default_value(self, value: T) -> ConfigOption[T]:
            """Create the option with `value` as its default."""
            return ConfigOption(self._key, self._type, value)

        def no_default_value(self) -> ConfigOption[T]:
            """Create the option without a default value."""
            return ConfigOption(self._key, self._type)
