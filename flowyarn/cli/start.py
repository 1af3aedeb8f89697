"""Console script entry points that exit without a traceback on Ctrl-C during startup."""

from __future__ import annotations

import importlib
import signal


def flow() -> int:
    """Run `flow` and return its exit code."""
    return _run("flowyarn.cli.main", "flow")


def yarn_session() -> int:
    """Run `yarn-session` and return its exit code."""
    return _run("flowyarn.cli.yarn_session", "yarn_session")


def kubernetes_session() -> int:
    """Run `kubernetes-session` and return its exit code."""
    return _run("flowyarn.cli.kubernetes_session", "kubernetes_session")


def _run(module: str, function: str) -> int:
    previous_handler = signal.getsignal(signal.SIGINT)
    if previous_handler is signal.default_int_handler:
        # Imports are slow on the first run. Let Ctrl-C end the process without a traceback in the
        # meantime.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    run = getattr(importlib.import_module(module), function)
    signal.signal(signal.SIGINT, previous_handler)
    code: int = run()
    return code
