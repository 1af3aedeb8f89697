"""Read-only mode, which runs a user's program without changing external systems.

Commands that only inspect a program, such as `flow debug`, use this mode. It has three parts:

* Catalogs record changes only in memory (`flowyarn.table.catalog_overlay`).
* Connectors, catalogs and sources must declare `side_effect_free` (`require_declaration`).
* User code cannot open connections, start processes or destroy files (`guard`).

The mode prevents accidents. It is not a sandbox for hostile code.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from flowyarn.errors import ReadOnlyError
from flowyarn.system.standard_streams import print_to_stderr

if TYPE_CHECKING:
    from flowyarn.system.read_only.guard import Guard

#: The environment variable that enables read-only mode. Its value is a JSON list of the hosts,
#: programs, paths and plugins that are exempt.
READ_ONLY_VARIABLE: Final = "FLOWYARN_READ_ONLY"
#: The `--allow` value that lifts the restrictions of read-only mode. Catalog changes still stay in
#: memory, and JDBC sessions stay read-only.
EVERYTHING: Final = "*"

_guard: Guard | None = None
_in_scope: ContextVar[bool] = ContextVar("read_only_scope", default=False)


def enter_read_only_mode(allowed: Sequence[str]) -> None:
    """Put this process into read-only mode for the rest of its life. Later calls have no effect.

    Args:
        allowed: The hosts, programs, paths and plug-ins that are exempt.
    """
    global _guard
    if _guard is None:
        from flowyarn.system.read_only import clients, guard

        os.environ.update(read_only_environment(allowed))
        _guard = guard.Guard(allowed)
        _guard.install()
        clients.install(_guard)


def read_only_environment(allowed: Sequence[str]) -> dict[str, str]:
    """Return the environment variables that put a child process into read-only mode."""
    return {READ_ONLY_VARIABLE: json.dumps(list(allowed))}


def with_absolute_paths(allowed: Sequence[str]) -> tuple[str, ...]:
    """Return the `--allow` values, plus the absolute paths of those that exist on disk."""
    return (*allowed, *[os.path.abspath(target) for target in allowed if os.path.exists(target)])


def enter_read_only_mode_if_requested() -> None:
    """Enter read-only mode if the parent process has set `READ_ONLY_VARIABLE`."""
    if text := os.environ.get(READ_ONLY_VARIABLE):
        enter_read_only_mode(json.loads(text))


@contextmanager
def read_only_scope() -> Iterator[None]:
    """Make connectors and catalogs read-only on the current thread, for EXPLAIN."""
    token = _in_scope.set(True)
    try:
        yield
    finally:
        _in_scope.reset(token)


def is_read_only() -> bool:
    """Return whether connectors and catalogs must leave external systems unchanged."""
    return _guard is not None or _in_scope.get()


def is_process_read_only() -> bool:
    """Return whether the whole process is in read-only mode.

    Unlike `is_read_only`, this ignores the temporary `read_only_scope` that EXPLAIN uses.
    """
    return _guard is not None


def is_allowed(target: str) -> bool:
    """Return whether `--allow` exempts a host, program, path or plugin from read-only mode."""
    return _guard is not None and _guard.allows(target)


def blocked_effects() -> dict[str, str]:
    """Return the first ten distinct side effects that read-only mode has blocked.

    The dict maps each description to the affected host, program or path. It includes side effects
    whose `ReadOnlyError` the program caught.
    """
    return {} if _guard is None else dict(_guard.blocked)


def warn_about_blocked_effects(reported_error: BaseException | None = None) -> None:
    """Print warnings for the side effects that read-only mode has blocked, at most ten.

    The program may have caught these errors without reporting them. The side effect that caused
    `reported_error` is skipped.
    """
    effects = {
        text: target
        for text, target in blocked_effects().items()
        if text not in str(reported_error)
    }
    if effects:
        lines = [f"warning: blocked: {text}" for text in effects]
        print_to_stderr("\n".join([*lines, f"Hint: {allow_hint(list(effects.values()))}"]))


def allow_hint(targets: Sequence[str]) -> str:
    """Return an error hint that shows how to permit these targets with `--allow`."""
    options = " ".join(f"--allow {shlex.quote(target)}" for target in dict.fromkeys(targets))
    return (
        f"this command runs the program in read-only mode; pass {options}, or skip this action "
        f"when {READ_ONLY_VARIABLE} is set"
    )


def require_declaration(component: object, kind: str, name: str) -> None:
    """Reject a connector or catalog in read-only mode unless it declares `side_effect_free`.

    Args:
        component: The class or factory, which has not been called yet, or an instance.
        kind: The kind of component, for the error message.
        name: The name under which SQL statements refer to the component.

    Raises:
        ReadOnlyError: If the declaration is missing and `--allow` does not name the component.
    """
    if is_read_only() and not (getattr(component, "side_effect_free", False) or is_allowed(name)):
        override = "" if _guard is None else f", or pass --allow {name}"
        raise ReadOnlyError(
            f"{kind} {name!r} cannot be used in read-only mode",
            detail="it does not declare that planning is free of side effects",
            hint=f"set `side_effect_free = True` on its class if that is true{override}",
        )


def reject_write(action: str) -> None:
    """Raise an error in read-only mode. flowyarn's own clients call this before a write.

    Raises:
        ReadOnlyError: If read-only mode is active, unless `--allow '*'` was passed.
    """
    if is_read_only() and not is_allowed(EVERYTHING):
        raise ReadOnlyError(f"cannot {action} in read-only mode")
