import sys

import pytest

from flowyarn.errors import ConfigurationError
from flowyarn.table import EnvironmentSettings, TableEnvironment


def test_to_pandas_without_pandas_raises_with_install_hint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pandas", None)
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    with pytest.raises(ConfigurationError, match="pip install 'pandas"):
        tables.from_elements([(1,)], ["a"]).to_pandas()
