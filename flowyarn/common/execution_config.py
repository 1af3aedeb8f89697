"""`ExecutionConfig` at PyFlink's import path."""

from flowyarn.config.execution_config import ExecutionConfig

__all__ = ["ExecutionConfig"]
