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

Generated from `flowyarn/config/options.py` by `python -m flowyarn.config.options`: change it there.

Options are set in `flow-conf.yaml`, flat (`parallelism.default: 2`) or nested, on the command line
by `-D key=value`, and in the program through a `Configuration`. The program wins over `-D`, `-D`
over the file, the file over the defaults. The file is looked for in the directory of `--configDir`,
in `$FLOW_CONF_DIR`, in `$FLOW_HOME/conf`, in the installation's `share/flowyarn/conf` and in the
checkout's `conf/`; the first that has one is it.

Durations are written `10 s`, `1 min`, `500 ms` (a number alone is milliseconds), sizes of memory
`1600m`, `64 mb` (a number alone is bytes, units are powers of 1024), lists with semicolons, maps
as `key:value,key:value`.

Passwords, tokens and keys belong into the file (`chmod 600`; `--configDir` or `$FLOW_CONF_DIR`
names your directory), because other users can see a command line in `ps`. They are hidden
where the configuration is shown.

An unknown key is warned of, with the nearest known one. A key that Flink knows and that is not on
this page is refused: it would change nothing. Old spellings are accepted with a warning.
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
    return f"| `{option.key}` | {option.type.value} | {default_cell} | {text.replace('|', chr(92) + '|')} |\n"


def write_page(path: Path = _PAGE) -> None:
    """Write the configuration reference to `path`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(page(), encoding="utf-8")
