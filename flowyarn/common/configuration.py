"""Key-value configuration from a program, the command line or a file."""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import Any, TypeVar, overload

from flowyarn.common.config_options import ConfigOption, OptionType, format_value
from flowyarn.util.java_names import JavaNames

__all__ = ["Configuration"]

T = TypeVar("T")


class Configuration:
    """A mutable set of configuration keys and values.

    Values that are set by key are stored unchanged and converted to the requested type when they
    are read. They are not validated until a job is submitted (see `check` in `config/check.py`).
    Setters return the configuration, so calls can be chained.

    Args:
        other: A configuration or mapping whose entries are copied.
        j_configuration: A stand-in for a Java configuration, for PyFlink compatibility (see
            `java_names`). Its entries are shared, not copied, so changes to this configuration also
            apply to `j_configuration`.
    """

    def __init__(
        self,
        other: Configuration | Mapping[str, Any] | None = None,
        j_configuration: JavaNames | None = None,
    ) -> None:
        self._values: dict[str, Any] = {}
        if j_configuration is not None:
            shared = getattr(j_configuration, "_target", j_configuration)
            self._values = shared._values if isinstance(shared, Configuration) else {}
        if other is not None:
            self._values.update(other._values if isinstance(other, Configuration) else other)

    @staticmethod
    def from_dict(config_dict: Mapping[str, Any]) -> Configuration:
        """Return a configuration that contains the entries of a mapping.

        Args:
            config_dict: The keys and values to copy.
        """
        return Configuration(config_dict)

    @staticmethod
    def parse_list_value(value: str | None) -> list[str]:
        """Parse a list in YAML syntax (`[a, b]`) or separated by semicolons (`a;b`).

        Args:
            value: The string to parse.

        Returns:
            The elements, or an empty list if `value` is None or empty.
        """
        if not value:
            return []
        import yaml

        parts = yaml.safe_load(value)
        return parts if isinstance(parts, list) else value.split(";")

    @staticmethod
    def parse_jars_value(value: str | None, jvm: Any = None) -> list[str]:
        """Parse a list. This is the name of `parse_list_value` before Flink 2.

        Args:
            value: A list in YAML syntax or separated by semicolons.
            jvm: Ignored. Accepted for PyFlink compatibility.

        Returns:
            The elements, or an empty list if `value` is None or empty.
        """
        return Configuration.parse_list_value(value)

    # ---------------------------------------------------------------------------- Access by option

    @overload
    def get(self, option: ConfigOption[T]) -> T: ...
    @overload
    def get(self, option: ConfigOption[T], default: T) -> T: ...

    def get(self, option: ConfigOption[T], default: T | None = None) -> T | None:
        """Return the value of an option, looked up by its key and then its deprecated keys.

        Args:
            option: The option to read.
            default: The value to return if the option is not set. If None, the option's default is
                used.

        Raises:
            ConfigurationError: If the stored value is invalid for the option.
        """
        for key in (option.key, *option.old_keys):
            if key in self._values:
                return option.parse(self._values[key])
        return option.default if default is None else default

    def set(self, option: ConfigOption[T], value: T) -> Configuration:
        """Validate and set the value of an option.

        Args:
            option: The option to set.
            value: The new value.

        Raises:
            ConfigurationError: If `value` is invalid for the option.
        """
        option.parse(value)
        self._values[option.key] = format_value(value)
        return self

    def contains(self, option: ConfigOption[Any]) -> bool:
        """Return whether an option is set under its key or a deprecated key.

        Args:
            option: The option to look up.
        """
        return any(key in self._values for key in (option.key, *option.old_keys))

    # ------------------------------------------------------------------------------- Access by key

    def get_string(self, key: str, default_value: str | None) -> str | None:
        """Return the value of a key as a string.

        Args:
            key: The configuration key.
            default_value: The value to return if the key is not set.
        """
        return format_value(self._values[key]) if key in self._values else default_value

    def set_string(self, key: str, value: str) -> Configuration:
        """Set a key to a string.

        Args:
            key: The configuration key.
            value: The new value.
        """
        return self._set(key, value)

    def get_integer(self, key: str, default_value: int) -> int:
        """Return the value of a key as an integer.

        Args:
            key: The configuration key.
            default_value: The value to return if the key is not set.

        Raises:
            ConfigurationError: If the stored value is not an integer.
        """
        return self.get(ConfigOption(key, OptionType.INTEGER, default_value))

    def set_integer(self, key: str, value: int) -> Configuration:
        """Set a key to an integer.

        Args:
            key: The configuration key.
            value: The new value.
        """
        return self._set(key, value)

    def get_boolean(self, key: str, default_value: bool) -> bool:
        """Return the value of a key as a boolean.

        Args:
            key: The configuration key.
            default_value: The value to return if the key is not set.

        Raises:
            ConfigurationError: If the stored value is neither true nor false.
        """
        return self.get(ConfigOption(key, OptionType.BOOLEAN, default_value))

    def set_boolean(self, key: str, value: bool) -> Configuration:
        """Set a key to a boolean.

        Args:
            key: The configuration key.
            value: The new value.
        """
        return self._set(key, value)

    def get_float(self, key: str, default_value: float) -> float:
        """Return the value of a key as a float.

        Args:
            key: The configuration key.
            default_value: The value to return if the key is not set.

        Raises:
            ConfigurationError: If the stored value is not a number.
        """
        return self.get(ConfigOption(key, OptionType.FLOAT, default_value))

    def set_float(self, key: str, value: float) -> Configuration:
        """Set a key to a float.

        Args:
            key: The configuration key.
            value: The new value.
        """
        return self._set(key, value)

    def get_bytearray(self, key: str, default_value: bytearray) -> bytearray:
        """Return the bytes stored under a key.

        Args:
            key: The configuration key.
            default_value: The value to return if the key is not set or its value is not bytes.
        """
        value = self._values.get(key)
        return bytearray(value) if isinstance(value, bytes) else default_value

    def set_bytearray(self, key: str, value: bytearray) -> Configuration:
        """Set a key to a byte array, which only `get_bytearray` can read back.

        Args:
            key: The configuration key.
            value: The bytes to copy into the configuration.
        """
        return self._set(key, bytes(value))

    def key_set(self) -> AbstractSet[str]:
        """Return a live view of the keys that are set."""
        return self._values.keys()

    def contains_key(self, key: str) -> bool:
        """Return whether a key is set.

        Args:
            key: The configuration key.
        """
        return key in self._values

    def remove_config(self, key: str) -> bool:
        """Remove a key and its value.

        Args:
            key: The configuration key.

        Returns:
            True if the key was removed, or False if it was not set.
        """
        return self._values.pop(key, self) is not self

    # ----------------------------------------------------------------------------- Bulk operations

    def add_all(
        self, other: Configuration | Mapping[str, Any], prefix: str | None = None
    ) -> Configuration:
        """Copy all entries of another configuration, overwriting existing keys.

        Args:
            other: The configuration or mapping to copy from.
            prefix: A string to prepend to each copied key, or None for no prefix.
        """
        values = other._values if isinstance(other, Configuration) else other
        self._values.update({(prefix or "") + key: value for key, value in values.items()})
        return self

    def add_all_to_dict(self, target_dict: dict[str, Any]) -> None:
        """Copy all entries into a dict without converting the values.

        Args:
            target_dict: The dict to update.
        """
        target_dict.update(self._values)

    def to_dict(self) -> dict[str, str]:
        """Return all entries as a dict with string values."""
        return {key: format_value(value) for key, value in self._values.items()}

    def _set(self, key: str, value: Any) -> Configuration:
        self._values[key] = value
        return self

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Configuration) and self.to_dict() == other.to_dict()

    def __hash__(self) -> int:
        return hash(frozenset(self.to_dict().items()))

    def __repr__(self) -> str:
        return "{" + ", ".join(f"{k}={v}" for k, v in sorted(self.to_dict().items())) + "}"
