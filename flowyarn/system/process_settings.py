"""Copies a program's process-wide Python settings to the processes that run its functions.

Examples are the recursion limit, the decimal context and log levels. A job that runs without a
cluster at parallelism 1 calls user functions in the program's own process. With the same settings,
the functions produce the same results and log output in another process.
"""

from __future__ import annotations

import logging
import sys
import warnings
from dataclasses import dataclass
from importlib import import_module
from typing import Any, Final

#: The module, getter name and setter name of each setting.
_SETTINGS: Final = (
    ("sys", "getrecursionlimit", "setrecursionlimit"),
    ("sys", "get_int_max_str_digits", "set_int_max_str_digits"),
    ("csv", "field_size_limit", "field_size_limit"),
    ("decimal", "getcontext", "setcontext"),
)


@dataclass(frozen=True)
class LoggerSettings:
    """The settings of a logger in the user's program, for use in another process.

    `handled` is true if the logger has handlers. The handlers themselves are not copied and remain
    in the program's process.
    """

    level: int
    propagate: bool
    disabled: bool
    handled: bool


@dataclass(frozen=True)
class ProcessSettings:
    """The process-wide settings of a Python process.

    Attributes:
        values: The values of `_SETTINGS`, keyed by module and setter name.
        loggers: The root logger (named "") and all loggers with non-default settings.
        log_levels: The log levels by name.
        disabled_level: The level set by `logging.disable`.
        warnings_logged: Whether `logging.captureWarnings` is enabled.
    """

    values: dict[tuple[str, str], Any]
    loggers: dict[str, LoggerSettings]
    log_levels: dict[str, int]
    disabled_level: int
    warnings_logged: bool

    @classmethod
    def of_this_process(cls) -> ProcessSettings:
        """Capture the current settings, as seen by the calling thread."""
        return cls(
            values={
                # `import_module` waits if another thread is still importing the module.
                (module, write): getattr(import_module(module), read)()
                for module, read, write in _SETTINGS
                if module in sys.modules  # a module that is not loaded has its default settings
            },
            loggers=_loggers(),
            log_levels=logging.getLevelNamesMapping(),
            disabled_level=logging.root.manager.disable,
            warnings_logged=warnings.showwarning.__module__ == logging.__name__,
        )

    def apply(self) -> None:
        """Apply all settings except `loggers` to the current process."""
        for (module, write), value in self.values.items():
            getattr(import_module(module), write)(value)
        for name, level in self.log_levels.items():
            if logging.getLevelName(name) != level:
                logging.addLevelName(level, name)
        logging.disable(self.disabled_level)
        logging.captureWarnings(self.warnings_logged)


def _loggers() -> dict[str, LoggerSettings]:
    # Unlike `list(items())`, `copy` cannot be interrupted by a thread that creates a logger.
    loggers = {
        name: logger
        for name, logger in logging.root.manager.loggerDict.copy().items()
        if isinstance(logger, logging.Logger)
    }
    settings = {
        name: LoggerSettings(logger.level, logger.propagate, logger.disabled, bool(logger.handlers))
        for name, logger in {"": logging.root, **loggers}.items()
    }
    usual = LoggerSettings(logging.NOTSET, propagate=True, disabled=False, handled=False)
    return {name: logger for name, logger in settings.items() if not name or logger != usual}
