"""Validation of configuration keys and values, and masking of secrets.

An unknown key causes a warning that suggests the closest known key. An unsupported Flink option is
an error. A deprecated key causes a warning and is replaced by the current key.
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

#: Patterns of keys with secret values. Such a key contains one of these words or names a
#: cryptographic or access key.
_SECRET_WORD = (
    r"(?:passw|passphrase|secret|token|credential|auth-params|basic-auth|authorization|jaas"
    r"|basic\.auth|key\.pem|\bpwd\b|\bsig\b"
    r"|(?:api|access|account|private|service|encryption)[._-]?key|[._-]key(?![\w.-]))"
)
_SECRET_KEY = re.compile(_SECRET_WORD, re.IGNORECASE)
#: Patterns of secrets inside a value: `user:password@` in a URL, `token=...` in a query string, and
#: `password="..."`.
_URL_PASSWORD = re.compile(r"(://[^/\s:@]*:(?!\d+/)|:thin:\w+/)[^\s']*(?=@)")
_ASSIGNED_SECRET = re.compile(
    rf"""({_SECRET_WORD}[\w.-]*["']?\s*[=:]\s*)("[^"]*"|'[^']*'|[^\s&;,"']+)""", re.IGNORECASE
)

#: The placeholder that is displayed instead of a secret.
HIDDEN = "******"


@cache
def _by_spelling() -> dict[str, ConfigOption[Any]]:
    spellings = {old: option for option in all_options() for old in option.old_keys}
    return spellings | {option.key: option for option in all_options()}


@cache
def flink_keys() -> dict[str, str]:
    """Return the Flink keys that flowyarn does not support, each with its no-op value.

    The no-op value matches flowyarn's behavior, such as `false` for a missing feature. It is "" if
    no such value exists.
    """
    text = Path(__file__).with_name("flink_keys.txt").read_text(encoding="utf-8")
    parts = [line.partition(" = ") for line in text.splitlines() if not line.startswith("#")]
    return {key: value for key, _, value in parts}


def find(key: str) -> ConfigOption[Any] | None:
    """Return the supported option for a current or deprecated key, or None."""
    return _by_spelling().get(key) or _find_by_pattern(key)


def _find_by_pattern(key: str) -> ConfigOption[Any] | None:
    """Return the option for a key that contains a user-defined name."""
    for option in all_options():
        prefix, placeholder, suffix = option.key.partition("<name>")
        name = "[^.]+" if suffix else ".+"
        if placeholder and re.fullmatch(f"{re.escape(prefix)}{name}{re.escape(suffix)}", key):
            return replace(option, key=key)
    return None


def check(values: Mapping[str, Any], origin: str = "") -> tuple[dict[str, str], list[str]]:
    """Validate and normalize configuration values.

    Args:
        values: A flat mapping of keys to values, from a file or the command line.
        origin: The source of the values, such as "conf/flow-conf.yaml". It prefixes every message.

    Returns:
        The values as strings with deprecated keys replaced, and a list of warnings.

    Raises:
        ConfigurationError: If a value is invalid or a key is an unsupported Flink option.
    """
    prefix = f"{origin}: " if origin else ""
    checked: dict[str, str] = {}
    warnings: list[str] = []
    for key, raw in values.items():
        option = find(key)
        if option is None and _is_no_op(key, raw):
            continue
        if option is None:
            _reject_unsupported(key, prefix)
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
            warnings.append(f"{prefix}{key} is deprecated: use {option.key}")
            if option.key in values:
                continue  # the value under the current name has precedence over a deprecated name
        # Normalize values of these types so that they can be compared as strings.
        normalized_types = (OptionType.LIST, OptionType.MAP, OptionType.ENUM)
        keep_raw = isinstance(raw, str) and option.type not in normalized_types
        checked[option.key] = raw.strip() if keep_raw else format_value(value)
    return checked, warnings


def _parsed(option: ConfigOption[Any], raw: Any, prefix: str) -> Any:
    try:
        return option.parse(raw)
    except ConfigurationError as error:
        raise ConfigurationError(
            prefix + error.message, detail=error.detail, hint=error.hint
        ) from None


def _is_no_op(key: str, raw: Any) -> bool:
    """Return whether an unsupported Flink key is unset or set to its no-op value."""
    value = flink_keys().get(key)
    if value is None:
        return False
    return raw is None or bool(value) and format_value(raw).strip().lower() == value.lower()


def _reject_unsupported(key: str, prefix: str) -> None:
    if key in flink_keys() or any(key.startswith(key_prefix) for key_prefix in _prefixes()):
        raise ConfigurationError(
            f"{prefix}{key} is a Flink option that flowyarn does not support",
            detail="the option would have no effect, so a job that relies on it would misbehave "
            "silently",
            hint=_REPORTER_HINT
            if key.startswith("metrics.reporter")
            else "remove the option; docs/reference/configuration.md lists the supported options",
        )


_REPORTER_HINT = (
    "remove the option and let Prometheus scrape /metrics on the REST server, which exposes all "
    "metrics under the names that Flink's reporter uses (docs/guides/monitoring.md)"
)


@cache
def _prefixes() -> tuple[str, ...]:
    """Return the fixed prefixes of the Flink keys that contain a user-defined name."""
    return tuple(key.partition("<")[0] for key in flink_keys() if "<" in key)


def _did_you_mean(key: str) -> str:
    from difflib import get_close_matches

    matches = get_close_matches(key, _by_spelling(), n=1, cutoff=0.75)
    return f"; did you mean {matches[0]}?" if matches else ""


def is_secret(key: str) -> bool:
    """Return whether the value of a key is a secret that must not be displayed."""
    if key.startswith("kubernetes."):  # these options hold names of Secrets, not their content
        return False
    return _SECRET_KEY.search(key) is not None and not key.endswith(
        ("-file", ".file", "config-key")
    )


def hide_secrets(values: Mapping[str, str]) -> dict[str, str]:
    """Return a copy with the values of secret keys and secrets inside other values masked."""
    return {
        key: HIDDEN if is_secret(key) else without_secrets(value) for key, value in values.items()
    }


def without_secrets(value: str) -> str:
    """Mask the passwords in a string's URLs and in assignments such as `token=...`."""
    value = _URL_PASSWORD.sub(rf"\1{HIDDEN}", value)
    return _ASSIGNED_SECRET.sub(rf"\1{HIDDEN}", value)
