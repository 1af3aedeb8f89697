"""The configuration file: where it is looked for, and how it is read.

`flow-conf.yaml` holds `key: value` lines, flat or nested. Values from the command line (`-D`) lie
over it; the program's own lie over both.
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
from flowyarn.system.standard_streams import say

#: The name of the configuration file, in every directory that is searched.
FILE_NAME = "flow-conf.yaml"
#: The file beside it that configures the logging of a cluster's processes.
LOGGING_FILE = "logging.yaml"

_WORD = r"[\w/.+-]+(?::[\w/.+-]+)*"
#: A line `key: value` whose value consists of plain words without a special meaning in YAML; a
#: comment may follow.
_FLAT_LINE = re.compile(rf"([\w.-]+):[ \t]+((?=[\w/]){_WORD}(?: {_WORD})*)[ \t]*(?:[ \t]#.*)?")


def _warn_on_stderr(text: str) -> None:
    say(f"warning: {text}")


def load_configuration(
    config_dir: str | Path | None = None,
    dynamic_properties: Mapping[str, str] | None = None,
    *,
    environ: Mapping[str, str] | None = None,
    warn: Callable[[str], None] = _warn_on_stderr,
) -> Configuration:
    """The effective configuration of this process: the file, with `-D` values over it.

    Values are text, deprecated keys are respelled; defaults are not written out.

    Args:
        config_dir: what `--configDir` named, or None.
        dynamic_properties: what `-D` said.
        environ: in place of the process's environment variables.
        warn: is told of unknown, deprecated and useless keys, a sentence each.

    Raises:
        ConfigurationError: the file cannot be read, or a value is wrong; names file and key.
    """
    configuration = Configuration()
    directory = find_config_dir(config_dir, os.environ if environ is None else environ)
    if directory is not None and (path := directory / FILE_NAME).is_file():
        values, warnings = check(read_file(path), str(path))
        configuration.add_all(values)
        for text in warnings:
            warn(text)
    elif directory is not None:  # the user has named the directory, so the missing file is reported
        warn(f"there is no {FILE_NAME} in {directory}: options have their defaults")
    values, warnings = check(dynamic_properties or {}, "-D")
    for text in warnings:
        warn(text)
    for key in filter(is_secret, values):
        warn(
            f"-D {key}: other users of this machine can read its value in the list of processes; "
            f"write it into {FILE_NAME} instead"
        )
    return configuration.add_all(values)


def find_config_dir(
    config_dir: str | Path | None, environ: Mapping[str, str] = os.environ
) -> Path | None:
    """The directory of the configuration: `--configDir`, $FLOW_CONF_DIR, $FLOW_HOME/conf, the
    installation's share/flowyarn/conf, the checkout's conf/; None where there is none.

    Raises:
        ConfigurationError: a directory that was named does not exist.
    """
    named = ((config_dir, "--configDir"), (environ.get("FLOW_CONF_DIR"), "FLOW_CONF_DIR"))
    for text, origin in named:
        if text:
            directory = Path(text).expanduser()
            if not directory.is_dir():
                raise ConfigurationError(
                    f"the configuration directory {directory} does not exist",
                    detail=f"it was named by {origin}",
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
    """The values of a YAML file, nested keys joined by dots.

    Raises:
        ConfigurationError: it cannot be read or is no such YAML; names file and line.
    """
    try:
        text = path.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigurationError(f"cannot read {path}", detail=str(error)) from error
    flat = read_flat(text)
    return _read_yaml(text, path) if flat is None else flat


def read_flat(text: str) -> dict[str, Any] | None:
    """The values of a file of nothing but plain `key: value` lines; None for any other.

    Most files are of this kind, and a small local job ends before PyYAML is loaded.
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
        # PyYAML's C parser is some ten times faster, but not every build has it.
        loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
        node = yaml.compose(text, Loader=loader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise ConfigurationError(
            f"{path}, line {line}: this is not YAML", detail=str(error.problem or error)
        ) from error
    values: dict[str, Any] = {}
    if node is not None:
        _flatten(node, "", path, values)
    return values


def _flatten(node: Any, prefix: str, path: Path, values: dict[str, Any]) -> None:
    """Take a mapping's entries over, nested ones under dotted keys."""
    import yaml

    if not isinstance(node, yaml.MappingNode):
        raise ConfigurationError(
            f"{path}, line {node.start_mark.line + 1}: `key: value` was expected",
            hint="YAML wants a space behind the colon",
        )
    for key_node, value_node in node.value:
        key = prefix + str(key_node.value)
        if isinstance(value_node, yaml.MappingNode) and value_node.value:
            _flatten(value_node, key + ".", path, values)
            continue
        if key in values:
            raise ConfigurationError(f"{path}, line {key_node.start_mark.line + 1}: {key} again")
        values[key] = _plain(value_node)


def _plain(node: Any) -> Any:
    """A value as text, a list of texts, or None where nothing is written."""
    import yaml

    if isinstance(node, yaml.SequenceNode):
        return [_plain(item) for item in node.value]
    if isinstance(node, yaml.MappingNode):
        return {str(k.value): _plain(v) for k, v in node.value}
    return None if node.tag == "tag:yaml.org,2002:null" else node.value
