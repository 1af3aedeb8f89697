"""The C locale in which flowyarn's processes start in a YARN container.

In any other locale, even `C.UTF-8` or one that is not installed, a process maps the whole file
`/usr/lib/locale/locale-archive`. The file has up to 200 MiB on RHEL, and YARN counts it once per
process toward the container's virtual memory. Python uses UTF-8 in the C locale (PEP 540).
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Final

#: The variable that marks `LC_ALL` as set by flowyarn and not by the user.
C_LOCALE_VARIABLE: Final = "FLOW_C_LOCALE"


def c_locale_variables(user: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that select the C locale, unless `user` has a locale variable."""
    if any(name in ("LANG", "LOCPATH") or name.startswith("LC_") for name in user):
        return {}
    return {"LC_ALL": "C", C_LOCALE_VARIABLE: "1"}


def jvm_locale_variables(user_name: str) -> dict[str, str]:
    """Return the variables that keep the ApplicationMaster out of the C locale, if necessary.

    The path of a container's directory includes the user's name. In the C locale, Java cannot load
    classes from a path with non-ASCII characters.
    """
    if user_name.isascii():
        return {}
    language = os.environ.get("LANG", "")
    return {"LANG": "C.UTF-8" if language in ("", "C", "POSIX") else language}


def restore_locale_variables() -> None:
    """Let `LANG` apply to user code's child processes and to its `locale.setlocale(LC_ALL, "")`.

    This process remains in the C locale.
    """
    # A script in the user's BASH_ENV may have changed LC_ALL.
    if os.environ.pop(C_LOCALE_VARIABLE, None) and os.environ.get("LC_ALL") == "C":
        del os.environ["LC_ALL"]
