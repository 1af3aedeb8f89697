"""What there is to say about configuration values: wrong, unknown, deprecated, secret.

Unknown keys are warned of with the nearest known one; what Flink knows and flowyarn does not
support is an error; deprecated spellings are accepted with a warning, and respelled.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from flowyarn.common.config_options import ConfigOption, OptionType, format_value
from flowyarn.config.options import all_options
from flowyarn.errors import ConfigurationError

#: Patterns of keys whose values are secrets: they contain such a word, or name a key that opens
#: something.
_SECRET_WORD = (
    r"(?:passw|passphrase|secret|token|credential|auth-params|basic-auth|authorization|jaas"
    r"|basic\.auth|key\.pem|\bpwd\b|\bsig\b"
    r"|(?:api|access|account|private|service|encryption)[._-]?key|[._-]key(?![\w.-]))"
)
_SECRET_KEY = re.compile(_SECRET_WORD, re.IGNORECASE)
#: Patterns of secrets within a value: `user:password@` in a URL; `token=...` in its query,
#: `password="..."`.
_URL_PASSWORD = re.compile(r"(://[^/\s:@]*:(?!\d+/)|:thin:\w+/)[^\s']*(?=@)")
_ASSIGNED_SECRET = re.compile(
    rf"""({_SECRET_WORD}[\w.-]*["']?\s*[=:]\s*)("[^"]*"|'[^']*'|[^\s&;,"']+)""", re.IGNORECASE
)

#: The text that is shown in place of a secret.
HIDDEN = "******"


@cache
def _by_spelling() -> dict[str, ConfigOption[Any]]:
    spellings = {old: option for option in all_options() for old in option.old_keys}
    return spellings | {option.key: option for option in all_options()}


@cache
def flink_keys() -> dict[str, str]:
    """Keys that Flink has and flowyarn does not support.

    Each has the value that changes nothing here, as `false` for a feature that there is not; "" if
    there is none.
    """
    text = Path(__file__).with_name("flink_keys.txt").read_text(encoding="utf-8")
    parts = [line.partition(" = ") for line in text.splitlines() if not line.startswith("#")]
    return {key: value for key, _, value in parts}


def find(key: str) -> ConfigOption[Any] | None:
    """The supported option of a key or an older spelling of it; None where there is none."""
    return _by_spelling().get(key) or _find_by_pattern(key)


def _find_by_pattern(key: str) -> ConfigOption[Any] | None:
    """Return the option for a key that contains a name of the user's choice."""
    for option in all_options():
        prefix, placeholder, suffix = option.key.partition("<name>")
        name = "[^.]+" if suffix else ".+"
        if placeholder and re.fullmatch(f"{re.escape(prefix)}{name}{re.escape(suffix)}", key):
            return replace(option, key=key)
    return None


def check(values: Mapping[str, Any], origin: str = "") -> tuple[dict[str, str], list[str]]:
    """Look through a set of values.

    Args:
        values: keys and values, flat, as a file or a command line gives them.
        origin: where they come from, put before every message ("conf/flow-conf.yaml").

    Returns:
        The values as text, deprecated keys respelled, and what to warn of, a sentence each.

    Raises:
        ConfigurationError: a value is wrong, or a key is known and not supported.
    """
    prefix = f"{origin}: " if origin else ""
    checked: dict[str, str] = {}
    warnings: list[str] = []
    for key, raw in values.items():
        option = find(key)
        if option is None and _changes_nothing(key, raw):
            continue
        if option is None:
            _refuse_unsupported(key, prefix)
            warnings.append(f"{prefix}unknown configuration key {key}{_did_you_mean(key)}")
            checked[key] = format_value(raw)
            continue
        if raw is None:
            continue  # `key:` without a value means that the option is not set
        if key.endswith(".acls") and str(raw).startswith(" "):
            raw = f",{raw}"  # the leading space marks a list of groups, and would be stripped
        value = _parsed(option, raw, prefix)
        if option.no_effect:
            warnings.append(f"{prefix}{key} has no effect: {option.no_effect}")
        if key != option.key:
            warnings.append(f"{prefix}{key} is deprecated: write {option.key}")
            if option.key in values:
                continue  # the value under the current name has precedence over a deprecated name
        # These values are rewritten in their normal spelling, so that they can be compared as
        # texts.
        rewritten = (OptionType.LIST, OptionType.MAP, OptionType.ENUM)
        text = isinstance(raw, str) and option.type not in rewritten
        checked[option.key] = raw.strip() if text else format_value(value)
    return checked, warnings


def _parsed(option: ConfigOption[Any], raw: Any, prefix: str) -> Any:
    try:
        return option.parse(raw)
    except ConfigurationError as error:
        raise ConfigurationError(
            prefix + error.message, detail=error.detail, hint=error.hint
        ) from None


def _changes_nothing(key: str, raw: Any) -> bool:
    """Whether a key that is not supported has the value by which flowyarn works, or none."""
    value = flink_keys().get(key)
    if value is None:
        return False
    return raw is None or bool(value) and format_value(raw).strip().lower() == value.lower()


def _refuse_unsupported(key: str, prefix: str) -> None:
    if key in flink_keys() or any(key.startswith(one) for one in _prefixes()):
        raise ConfigurationError(
            f"{prefix}{key} is an option of Flink that flowyarn does not support",
            detail="it would change nothing, and a job that counts on it would go wrong silently",
            hint=_INSTEAD_OF_REPORTERS
            if key.startswith("metrics.reporter")
            else "remove it; docs/reference/configuration.md lists what is supported",
        )


_INSTEAD_OF_REPORTERS = (
    "remove it, and let Prometheus read /metrics of the REST server: all metrics are there, under "
    "the names of Flink's reporter (docs/guides/monitoring.md)"
)


@cache
def _prefixes() -> tuple[str, ...]:
    """The fixed beginnings of keys that end in a name of the user's."""
    return tuple(key.partition("<")[0] for key in flink_keys() if "<" in key)


def _did_you_mean(key: str) -> str:
    from difflib import get_close_matches

    near = get_close_matches(key, _by_spelling(), n=1, cutoff=0.75)
    return f"; did you mean {near[0]}?" if near else ""


def is_secret(key: str) -> bool:
    """Whether a key's value must not be shown."""
    if key.startswith("kubernetes."):  # these options hold names of Secrets, not their content
        return False
    return _SECRET_KEY.search(key) is not None and not key.endswith(
        ("-file", ".file", "config-key")
    )


def hide_secrets(values: Mapping[str, str]) -> dict[str, str]:
    """The values as they may be shown: without those of secret keys, and secrets within others."""
    return {
        key: HIDDEN if is_secret(key) else without_secrets(value) for key, value in values.items()
    }


def without_secrets(value: str) -> str:
    """Return a string without the passwords in its URLs and in assignments such as `token=...`."""
    value = _URL_PASSWORD.sub(rf"\1{HIDDEN}", value)
    return _ASSIGNED_SECRET.sub(rf"\1{HIDDEN}", value)
