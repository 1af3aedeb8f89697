"""Generation of docs/reference/configuration.md from the configuration options.

A test checks that the generated file is up to date.
"""

from __future__ import annotations

from itertools import groupby
from pathlib import Path
from typing import Any

from flowyarn.common.config_options import ConfigOption
from flowyarn.config.options import all_options

_PAGE = Path(__file__).parents[2] / "docs" / "reference" / "configuration.md"

_HEAD = """\
# Configuration

Generated from `flowyarn/config/options.py` by `python -m flowyarn.config.options`. Do not edit.

Options are set in `flow-conf.yaml`, flat (`parallelism.default: 2`) or nested, on the command line
by `-D key=value`, and in the program through a `Configuration`. The program overrides `-D`, which
overrides the file. The file is read from the first of these directories that contains it:
`--configDir`, `$FLOW_CONF_DIR`, `$FLOW_HOME/conf`, the installation's `share/flowyarn/conf`, and
the checkout's `conf/`.

Write durations as `10 s`, `1 min` or `500 ms`; the default unit is milliseconds. Write memory sizes
as `1600m` or `64 mb`; the default unit is bytes, and units are powers of 1024. Separate list items
with semicolons, and write maps as `key:value,key:value`.

Passwords, tokens and keys belong in the file (`chmod 600`; `--configDir` or `$FLOW_CONF_DIR`
names your directory), because other users can see a command line in `ps`. They are hidden
where the configuration is shown.

An unknown key causes a warning that suggests the closest known key. A Flink option that is not on
this page is rejected, because it would have no effect. Deprecated keys are accepted with a warning.
"""


def page() -> str:
    """Return the configuration reference as Markdown."""
    parts = [_HEAD]
    for section, options in groupby(all_options(), key=lambda option: option.section):
        parts.append(f"\n## {section}\n\n| key | type | default | |\n|---|---|---|---|\n")
        parts += [_row(option) for option in options]
    return "".join(parts)


def _row(option: ConfigOption[Any]) -> str:
    text = option.description
    if option.choices:
        text += f" One of: {', '.join(f'`{choice}`' for choice in option.choices)}."
    if option.no_effect:
        text += f" Accepted without effect: {option.no_effect}."
    if option.old_keys:
        text += f" Deprecated keys: {', '.join(f'`{old_key}`' for old_key in option.old_keys)}."
    default = option.default_text()
    default_cell = default if default == "(none)" else f"`{default}`"
    text = text.replace("|", "\\|")
    return f"| `{option.key}` | {option.type.value} | {default_cell} | {text} |\n"


def write_page(path: Path = _PAGE) -> None:
    """Write the configuration reference to `path`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(page(), encoding="utf-8")
