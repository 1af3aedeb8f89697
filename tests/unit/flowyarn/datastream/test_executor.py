import pytest

from flowyarn.datastream.executor import find_executor
from flowyarn.errors import ConfigurationError


def test_executors_are_found_by_name():
    assert type(find_executor("local")).__name__ == "LocalExecutor"


def test_unknown_target_error_lists_available_targets():
    with pytest.raises(ConfigurationError, match="local, remote"):
        find_executor("nowhere")
