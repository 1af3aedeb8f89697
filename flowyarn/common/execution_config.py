"""Re-export of `ExecutionConfig` at the import path that PyFlink uses."""

from flowyarn.config.execution_config import ExecutionConfig

__all__ = ["ExecutionConfig"]
