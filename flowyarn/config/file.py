"""Lookup and parsing of the configuration file.

`flow-conf.yaml` contains flat or nested `key: value` entries. Command-line values (`-D`) override
the file, and values set in the program override both.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from flowyarn.common.configuration import Configuration
from flowyarn.config.check import check, is_secret
from flowyarn.errors import ConfigurationError
from flowyarn.system.standard_streams import print_to_stderr

#: The name of the configuration file, in every directory that is searched.
FILE_NAME = "flow-conf.yaml"
#: The logging configuration for cluster processes, in the same directory as `FILE_NAME`.
LOGGING_FILE = "logging.yaml"

_WORD = r"[\w/.+-]+(?::[\w/.+-]+)*"
#: Matches a simple `key: value` line that can be parsed without PyYAML. The value consists of words
#: that have no special meaning in YAML, and a comment may follow.
_FLAT_LINE = re.compile(rf"([\w.-]+):[ \t]+((?=[\w/]){_WORD}(?: {_WORD})*)[ \t]*(?:[ \t]#.*)?")


def _warn_on_stderr(text: str) -> None:
    print_to_stderr(f"warning: {text}")


def load_configuration(
    config_dir: str | Path | None = None,
    dynamic_properties: Mapping[str, str] | None = None,
    *,
    environ: Mapping[str, str] | None = None,
    warn: Callable[[str], None] = _warn_on_stderr,
) -> Configuration:
    """Return the effective configuration of this process: the file, overridden by `-D` values.

    Values are strings, and deprecated keys are replaced. Defaults are not included.

    Args:
        config_dir: The value of `--configDir`, or None.
        dynamic_properties: The values passed with `-D`.
        environ: The environment variables to use instead of `os.environ`.
        warn: Called with each warning, for example about an unknown or deprecated key or a key that
            has no effect.

    Raises:
        ConfigurationError: If the file cannot be read or a value is invalid. The message names the
            file and the key.
    """
    configuration = Configuration()
    directory = find_config_dir(config_dir, os.environ if environ is None else environ)
    if directory is not None and (path := directory / FILE_NAME).is_file():
        values, warnings = check(read_file(path), str(path))
        configuration.add_all(values)
        for warning in warnings:
            warn(warning)
    elif directory is not None:  # the user specified the directory, so report the missing file
        warn(f"{FILE_NAME} not found in {directory}; using default values")
    values, warnings = check(dynamic_properties or {}, "-D")
    for warning in warnings:
        warn(warning)
    for key in filter(is_secret, values):
        warn(
            f"-D {key}: other users of this machine can see the value in the process list; set it "
            f"in {FILE_NAME} instead"
        )
    return configuration.add_all(values)


def find_config_dir(
    config_dir: str | Path | None, environ: Mapping[str, str] = os.environ
) -> Path | None:
    """Return the configuration directory, or None if none is found.

    The search order is `--configDir`, $FLOW_CONF_DIR, $FLOW_HOME/conf, share/flowyarn/conf under
    `sys.prefix`, and conf/ in a source checkout of flowyarn.

    Raises:
        ConfigurationError: If an explicitly specified directory does not exist.
    """
    explicit_dirs = ((config_dir, "--configDir"), (environ.get("FLOW_CONF_DIR"), "FLOW_CONF_DIR"))
    for location, origin in explicit_dirs:
        if location:
            directory = Path(location).expanduser()
            if not directory.is_dir():
                raise ConfigurationError(
                    f"the configuration directory {directory} does not exist",
                    detail=f"the directory was specified by {origin}",
                )
            return directory
    home = environ.get("FLOW_HOME")
    candidates = [
        *([Path(home) / "conf"] if home else []),
        Path(sys.prefix) / "share" / "flowyarn" / "conf",
        Path(__file__).parents[2] / "conf",
    ]
    return next((directory for directory in candidates if (directory / FILE_NAME).is_file()), None)


def read_file(path: Path) -> dict[str, Any]:
    """Return the values of a YAML file, with nested keys joined by dots.

    Raises:
        ConfigurationError: If the file cannot be read or is not a valid YAML mapping. The message
            names the file and, for invalid content, the line.
    """
    try:
        text = path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigurationError(f"cannot read {path}", detail=str(error)) from error
    flat = read_flat(text)
    return _read_yaml(text, path) if flat is None else flat


def read_flat(text: str) -> dict[str, Any] | None:
    """Parse a file that has only plain `key: value` lines, or return None for other files.

    This fast path handles most configuration files without PyYAML. Importing PyYAML takes longer
    than running a small local job.
    """
    values: dict[str, Any] = {}
    for line in text.splitlines():
        if not line.strip(" ") or line.lstrip(" ").startswith("#"):
            continue
        match = _FLAT_LINE.fullmatch(line)
        if match is None or match[1] in values or match[2].lower() == "null":
            return None
        values[match[1]] = match[2]
    return values


def _read_yaml(text: str, path: Path) -> dict[str, Any]:
    import yaml

    try:
        # PyYAML's C parser is about ten times faster, but not every build includes it.
        loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
        node = yaml.compose(text, Loader=loader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise ConfigurationError(
            f"{path}, line {line}: invalid YAML", detail=str(error.problem or error)
        ) from error
    values: dict[str, Any] = {}
    if node is not None:
        _flatten(node, "", path, values)
    return values


def _flatten(node: Any, prefix: str, path: Path, values: dict[str, Any]) -> None:
    """Add the entries of a YAML mapping to `values`, joining nested keys with dots."""
    import yaml

    if not isinstance(node, yaml.MappingNode):
        raise ConfigurationError(
            f"{path}, line {node.start_mark.line + 1}: expected `key: value`",
            hint="YAML requires a space after the colon",
        )
    for key_node, value_node in node.value:
        key = prefix + str(key_node.value)
        if isinstance(value_node, yaml.MappingNode) and value_node.value:
            _flatten(value_node, key + ".", path, values)
            continue
        if key in values:
            raise ConfigurationError(
                f"{path}, line {key_node.start_mark.line + 1}: duplicate key {key}"
            )
        values[key] = _plain(value_node)


def _plain(node: Any) -> Any:
    """Convert a YAML node to a string, a list, a dict, or None for an empty value."""
    import yaml

    if isinstance(node, yaml.SequenceNode):
        return [_plain(item) for item in node.value]
    if isinstance(node, yaml.MappingNode):
        return {str(k.value): _plain(v) for k, v in node.value}
    return None if node.tag == "tag:yaml.org,2002:null" else node.value
