"""Parsing of named program parameters with `ParameterTool`."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from flowyarn.common.configuration import Configuration
from flowyarn.errors import InputError, UsageError

__all__ = ["ParameterTool"]

_NUMBER = re.compile(r"[+-]?(0[xX][0-9a-fA-F]+|(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?)[lLfFdD]?")


class ParameterTool:
    """An immutable set of parameters from command-line arguments, a file or a dict.

    Arguments have the form `--name value` or `-name value`. A name without a value is a flag. A
    value must not start with a dash unless it is a negative number (`--offset -5`).

    Args:
        data: The parameter values by name.

    Example:
        >>> from flowyarn.common import ParameterTool
        >>> params = ParameterTool.from_args(["--input", "words.txt", "--verbose"])
        >>> params.get("input"), params.has("verbose"), params.get_int("top", 10)
        ('words.txt', True, 10)
    """

    #: The placeholder value stored for a flag, as in Flink.
    NO_VALUE_KEY = "__NO_VALUE_KEY"

    def __init__(self, data: Mapping[str, str]) -> None:
        self._data = dict(data)
        self._unrequested = set(self._data)

    @staticmethod
    def from_args(args: Sequence[str] | None = None) -> ParameterTool:
        """Parse command-line arguments.

        Args:
            args: The arguments to parse, or None to use `sys.argv[1:]`.

        Returns:
            The parsed parameters.

        Raises:
            UsageError: If a parameter name is empty or does not start with a dash.
        """
        if args is None:
            args = sys.argv[1:]
        data: dict[str, str] = {}
        position = 0
        while position < len(args):
            name = _name(args[position], position, args)
            position += 1
            if position < len(args) and _is_value(args[position]):
                data[name] = args[position]
                position += 1
            else:
                data[name] = ParameterTool.NO_VALUE_KEY
        return ParameterTool(data)

    @staticmethod
    def from_map(mapping: Mapping[str, str]) -> ParameterTool:
        """Return a `ParameterTool` that contains the entries of a mapping.

        Args:
            mapping: The parameter values by name. Keys and values are converted to strings.
        """
        return ParameterTool({str(key): str(value) for key, value in mapping.items()})

    @staticmethod
    def from_properties_file(path: str | os.PathLike[str]) -> ParameterTool:
        """Read parameters from a Java properties file.

        The file contains `name=value` lines. Lines that start with `#` or `!` are comments.

        Args:
            path: The path of the UTF-8 encoded file.

        Returns:
            The parameters defined in the file.

        Raises:
            InputError: If the file cannot be read.
        """
        try:
            text = Path(path).read_text(encoding="utf-8")
        except (OSError, UnicodeDecodeError) as error:
            raise InputError(
                f"cannot read the properties file {path}", detail=str(error)
            ) from error
        return ParameterTool(parse_properties(text))

    def has(self, key: str) -> bool:
        """Return whether a parameter is present, either with a value or as a flag.

        Args:
            key: The parameter name, without leading dashes.
        """
        self._unrequested.discard(key)
        return key in self._data

    def get(self, key: str, default_value: str | None = None) -> str | None:
        """Return the value of a parameter, which is `NO_VALUE_KEY` for a flag.

        Args:
            key: The parameter name, without leading dashes.
            default_value: The value to return if the parameter is missing.
        """
        self._unrequested.discard(key)
        return self._data.get(key, default_value)

    def get_required(self, key: str) -> str:
        """Return the value of a required parameter.

        Args:
            key: The parameter name, without leading dashes.

        Raises:
            UsageError: If the parameter is missing.
        """
        value = self.get(key)
        if value is None:
            raise UsageError(f"No data for required key '{key}'", hint=f"add --{key} VALUE")
        return value

    def get_int(self, key: str, default_value: int | None = None) -> int:
        """Return the value of a parameter as an integer.

        Args:
            key: The parameter name, without leading dashes.
            default_value: The value to return if the parameter is missing. If None, the parameter
                is required.

        Raises:
            UsageError: If a required parameter is missing, or the value is not an integer.
        """
        if default_value is not None and key not in self._data:
            self._unrequested.discard(key)
            return default_value
        text = self.get_required(key)
        try:
            return int(text)
        except ValueError:
            raise UsageError(f"--{key} {_display_value(text)} is not an integer") from None

    get_long = get_short = get_byte = get_int

    def get_float(self, key: str, default_value: float | None = None) -> float:
        """Return the value of a parameter as a float.

        Args:
            key: The parameter name, without leading dashes.
            default_value: The value to return if the parameter is missing. If None, the parameter
                is required.

        Raises:
            UsageError: If a required parameter is missing, or the value is not a number.
        """
        if default_value is not None and key not in self._data:
            self._unrequested.discard(key)
            return default_value
        text = self.get_required(key)
        try:
            return float(text)
        except ValueError:
            raise UsageError(f"--{key} {_display_value(text)} is not a number") from None

    get_double = get_float

    def get_boolean(self, key: str, default_value: bool | None = None) -> bool:
        """Return whether a parameter is a flag or has the value `true` (case-insensitive).

        Args:
            key: The parameter name, without leading dashes.
            default_value: The value to return if the parameter is missing. If None, the parameter
                is required.

        Raises:
            UsageError: If a required parameter is missing.
        """
        if default_value is not None and key not in self._data:
            self._unrequested.discard(key)
            return default_value
        return self.get_required(key).lower() in ("true", ParameterTool.NO_VALUE_KEY.lower())

    def get_number_of_parameters(self) -> int:
        """Return the number of parameters, including flags."""
        return len(self._data)

    def get_unrequested_parameters(self) -> set[str]:
        """Return the names of the parameters not read so far, which can reveal misspellings."""
        return set(self._unrequested)

    def to_map(self) -> dict[str, str]:
        """Return a copy of the parameters as a dict."""
        return dict(self._data)

    def get_configuration(self) -> Configuration:
        """Return a copy of the parameters as a `Configuration`."""
        return Configuration(self._data)

    def merge_with(self, other: ParameterTool) -> ParameterTool:
        """Return a new `ParameterTool` that combines these parameters with those of `other`.

        Args:
            other: The parameters to merge in. Its values take precedence.
        """
        merged = ParameterTool({**self._data, **other._data})
        requested = (set(self._data) - self._unrequested) | (set(other._data) - other._unrequested)
        merged._unrequested -= requested
        return merged

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ParameterTool) and self._data == other._data

    def __hash__(self) -> int:
        return hash(frozenset(self._data.items()))

    def __repr__(self) -> str:
        return f"ParameterTool({self._data})"


def _name(argument: str, position: int, args: Sequence[str]) -> str:
    if not argument.startswith("-"):
        raise UsageError(
            f"Error parsing arguments '{' '.join(args)}' on '{argument}'",
            hint="prefix names with -- or -",
        )
    name = argument[2:] if argument.startswith("--") else argument[1:]
    if not name:
        raise UsageError(f"argument {position + 1} is a dash without a name")
    return name


def _is_value(argument: str) -> bool:
    return not argument.startswith("-") or _NUMBER.fullmatch(argument) is not None


def _display_value(text: str) -> str:
    return "(without a value)" if text == ParameterTool.NO_VALUE_KEY else repr(text)


_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
_SEPARATOR = re.compile(r"(?<!\\)(?:\\\\)*[=:\s]")


def parse_properties(text: str) -> dict[str, str]:
    """Parse the contents of a Java properties file into a dict."""
    properties: dict[str, str] = {}
    lines = iter(text.splitlines())
    for line in lines:
        line = line.lstrip()
        if not line or line[0] in "#!":
            continue
        # An odd number of backslashes escapes the end of the line, which continues on the next.
        while (len(line) - len(line.rstrip("\\"))) % 2:
            line = line[:-1] + next(lines, "").lstrip()
        match = _SEPARATOR.search(line)
        end = match.end() - 1 if match else len(line)
        value = line[end:].lstrip()
        if value[:1] in ("=", ":"):
            value = value[1:].lstrip()
        properties[_unescape(line[:end])] = _unescape(value)
    return properties


def _unescape(text: str) -> str:
    def replace_escape(match: re.Match[str]) -> str:
        if match[1]:
            return chr(int(match[1], 16))
        return _ESCAPES.get(match[2], match[2])

    return re.sub(r"\\(?:u([0-9a-fA-F]{4})|(.))", replace_escape, text)
