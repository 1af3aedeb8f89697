"""Shared code of cluster processes: arguments, configuration, logging, readiness and shutdown.

A process that cannot start prints the error to standard error and exits with a nonzero code.
SIGTERM and SIGINT trigger a graceful shutdown. `FLOW_READY_FILE`, `FLOW_LOG_FILE` and
`FLOW_PID_DIR` are set by `flowyarn/deployment/standalone.py`.
"""

from __future__ import annotations

import argparse
import asyncio
import faulthandler
import logging
import logging.config
import os
import resource
import signal
import socket
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.file import LOGGING_FILE, find_config_dir, load_configuration
from flowyarn.errors import ConfigurationError, FlowyarnError
from flowyarn.hadoop.hdfs import DATA_NODE_TIMEOUT_VARIABLE
from flowyarn.system.shipped_glibc import shipped_glibc
from flowyarn.system.standard_streams import print_to_stderr
from flowyarn.system.user import user_name
from flowyarn_engine.entrypoint.kafka_login import install_kafka_login
from flowyarn_engine.taskmanager.diagnostics import log_handlers
from flowyarn_engine.taskmanager.diagnostics.output import rotate_standard_streams
from flowyarn_engine.taskmanager.diagnostics.task_logging import (
    FILE_VARIABLE,
    LEVEL_VARIABLE,
    ROTATION_VARIABLE,
)

logger = logging.getLogger(__name__)

_LINE = "%(asctime)s %(levelname)-5s %(name)-48s - %(message)s"

_STDERR: Final = 2
#: Seconds that an exiting process waits for its threads, which may be blocked on a file system.
THREADS_S: Final = 5.0

#: The main function of a process. It receives the configuration and an event that signals shutdown.
ProcessMain = Callable[[Configuration, asyncio.Event], Awaitable[None]]


def run_process(
    kind: str,
    main: ProcessMain,
    arguments: Sequence[str] | None = None,
    end_s: float | None = None,
) -> int:
    """Run `main` as the main function of this process and return the exit code.

    Args:
        kind: The process name in the help text and log file name, such as "jobmanager" or
            "taskmanager".
        main: The main function. It raises `FlowyarnError` if it cannot start or continue.
        arguments: The command-line arguments, or None to use `sys.argv`.
        end_s: The shutdown timeout in seconds after a signal, or None for no limit.
    """
    # Every connection uses a file descriptor, and unauthenticated clients can connect too. Raise
    # the usual limit of 1,024, which would be reached quickly.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        config_dir, dynamic = _parse(kind, arguments)
        configuration = load_configuration(config_dir, dynamic)
        configure_logging(configuration, kind, config_dir)
        if (path := log_file(configuration, kind)) is not None:
            # Slots and operator coordinators run in separate processes. They inherit these
            # environment variables and so log to the same file as this process.
            os.environ[FILE_VARIABLE] = str(path)
            os.environ[LEVEL_VARIABLE] = logging.getLevelName(logging.getLogger().level)
            _share_rotation(path, configuration.get(options.LOG_MAX))
        timeout_s = configuration.get(options.HEARTBEAT_TIMEOUT).to_seconds()
        os.environ[DATA_NODE_TIMEOUT_VARIABLE] = str(timeout_s)
        if glibc := shipped_glibc():
            logger.info("The node's glibc is too old; using the client's in %s", glibc)
        _log_in_to_kerberos(configuration)
        install_kafka_login(configuration)
        asyncio.run(_run(configuration, main, end_s))
    except FlowyarnError as error:
        if logging.root.handlers:  # without handlers, logging would duplicate the message on stderr
            logger.error("Fatal error in %s: %s", kind, error)
        print_to_stderr(f"error: {error}")
        return error.exit_code
    except KeyboardInterrupt:
        return 130
    return 0


def _log_in_to_kerberos(configuration: Configuration) -> None:
    """Log in with the configured keytab, if any. Slots and coordinators inherit the login.

    The configuration of a YARN or Kubernetes cluster contains neither of the two paths.
    """
    keytab = configuration.get(options.KERBEROS_KEYTAB)
    conf = configuration.get(options.KERBEROS_CONF)
    if keytab or conf:
        from flowyarn.hadoop.security.kerberos import log_in

        log_in(keytab, configuration.get(options.KERBEROS_PRINCIPAL), conf)


def _share_rotation(log: Path, backups: int) -> None:
    """Make slot logs and this process's .out and .err files rotate like its log file."""
    bytes_max = log_handlers.LOG_BYTES_MAX
    for handler in logging.getLogger().handlers:
        if isinstance(handler, log_handlers.RotatingFileHandler):
            bytes_max, backups = handler.file.bytes_max, handler.file.backups
    os.environ[ROTATION_VARIABLE] = f"{bytes_max} {backups}"
    rotate_standard_streams(map(log.with_suffix, (".out", ".err")), bytes_max, backups)


def end_within(seconds: float) -> None:
    """Force this process to exit after `seconds`, replacing any earlier deadline.

    Python cannot stop a thread that is blocked on a file system or a server, and waits for it at
    exit. At the deadline, the process dumps its thread stacks to standard error and exits with code
    1.
    """
    faulthandler.dump_traceback_later(seconds, file=_STDERR, exit=True)


def cancel_exit_deadline() -> None:
    """Cancel the deadline set by `end_within`, so that the process keeps running."""
    faulthandler.cancel_dump_traceback_later()


def announce_ready() -> None:
    """Notify the launching process that this process is ready."""
    # Remove FLOW_READY_FILE from the environment, so that child processes do not signal readiness
    # by touching the file again.
    path = os.environ.pop("FLOW_READY_FILE", None)
    if path:
        Path(path).touch()


def secret_file(configuration: Configuration) -> Path:
    """Return the configured path of the cluster secret, by default `~/.flowyarn/secret`.

    Raises:
        ConfigurationError: If no path is configured and the user has no home directory.
    """
    configured = configuration.get(options.SECRET_FILE)
    if configured:
        return Path(configured).expanduser()
    try:
        return Path.home() / ".flowyarn" / "secret"
    except RuntimeError as error:
        raise ConfigurationError(
            "cannot locate the cluster secret because this user has no home directory",
            hint="set HOME or security.internal.secret-file",
        ) from error


def configure_logging(
    configuration: Configuration, kind: str, config_dir: str | None = None
) -> None:
    """Configure logging, using `logging.yaml` from the configuration directory if it exists.

    The log file is $FLOW_LOG_FILE or a file in `env.log.dir`. If neither is set, the process logs
    to standard error and ignores `logging.yaml`.
    """
    level = configuration.get(options.LOG_LEVEL)
    level = {"OFF": "CRITICAL", "WARN": "WARNING"}.get(level, level)
    path = log_file(configuration, kind)
    if path is None:
        _log_to(logging.StreamHandler(), level)
        return
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    log_handlers.make_private(path)
    directory = find_config_dir(config_dir)
    settings_file = directory / LOGGING_FILE if directory is not None else None
    log_max = configuration.get(options.LOG_MAX)
    if settings_file is not None and settings_file.is_file():
        placeholders = {"{log_file}": str(path), "{log_max}": log_max}
        _configure_logging_from_file(settings_file, placeholders, level)
    else:
        handler = log_handlers.RotatingFileHandler(
            path, maxBytes=log_handlers.LOG_BYTES_MAX, backupCount=log_max, encoding="utf-8"
        )
        _log_to(handler, level)


def _configure_logging_from_file(path: Path, placeholders: dict[str, Any], level: str) -> None:
    """Configure logging from a YAML file in Python's `dictConfig` format."""
    import yaml

    try:
        settings = yaml.safe_load(path.read_text(encoding="utf-8"))
        settings = _with_line_formatter(_fill_in(settings, placeholders))
        settings.setdefault("disable_existing_loggers", False)
        settings.setdefault("root", {}).setdefault("level", level)
        logging.config.dictConfig(settings)
    except (OSError, ValueError, TypeError, AttributeError, yaml.YAMLError) as error:
        reason = str(error.__cause__ or error)
        raise ConfigurationError(
            f"invalid logging configuration in {path}", detail=reason
        ) from error


def _log_to(handler: logging.Handler, level: str) -> None:
    handler.setFormatter(log_handlers.LineFormatter(_LINE))
    logging.basicConfig(level=level, handlers=[handler])


def _with_line_formatter(settings: dict[str, Any]) -> dict[str, Any]:
    """Make `LineFormatter` the default for all formatters and handlers."""
    formatters = {"flowyarn": {}, **settings.get("formatters", {})}
    for formatter in formatters.values():
        if "()" not in formatter:
            formatter.setdefault("class", f"{log_handlers.__name__}.LineFormatter")
    for handler in settings.get("handlers", {}).values():
        handler.setdefault("formatter", "flowyarn")
    return {**settings, "formatters": formatters}


def log_file(configuration: Configuration, kind: str) -> Path | None:
    """Return this process's log file, or None if it logs to standard error."""
    explicit_path = os.environ.get("FLOW_LOG_FILE")
    if explicit_path:
        return Path(explicit_path)
    directory = configuration.get(options.LOG_DIR)
    if not directory:
        return None
    host = socket.gethostname()
    name = f"flowyarn-{user_name()}-{kind}-{os.getpid()}-{host}.log"
    return Path(directory).expanduser() / name


def _fill_in(value: Any, placeholders: dict[str, Any]) -> Any:
    if isinstance(value, dict):
        return {key: _fill_in(item, placeholders) for key, item in value.items()}
    if isinstance(value, list):
        return [_fill_in(item, placeholders) for item in value]
    return placeholders.get(value, value) if isinstance(value, str) else value


def _parse(kind: str, arguments: Sequence[str] | None) -> tuple[str | None, dict[str, str]]:
    parser = argparse.ArgumentParser(
        prog=kind,
        description=f"Run a flowyarn {kind} process. Usually started with `flow cluster {kind} "
        "start`.",
    )
    parser.add_argument(
        "--configDir", metavar="DIRECTORY", help="the directory that contains flow-conf.yaml"
    )
    parser.add_argument(
        "-D",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        dest="properties",
        help="set an option, overriding the configuration file; may be repeated",
    )
    parsed = parser.parse_args(arguments)
    dynamic = {}
    for text in parsed.properties:
        key, separator, value = text.partition("=")
        if not separator or not key:
            parser.error(f"-D {text}: expected key=value")
        dynamic[key] = value
    return parsed.configDir, dynamic


async def _run(configuration: Configuration, main: ProcessMain, end_s: float | None) -> None:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()

    def end() -> None:
        stop.set()
        if end_s is not None:
            end_within(end_s)

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, end)
    try:
        await main(configuration, stop)
    finally:
        end_within(THREADS_S)
