import pytest

from flowyarn.metrics import Counter, Distribution, Meter, Metric, MetricGroup, metricbase


def test_exported_names_match_pyflink():
    assert metricbase.__all__ == ["Counter", "Distribution", "Meter", "Metric", "MetricGroup"]
    assert all(issubclass(kind, Metric) for kind in (Counter, Meter, Distribution))


@pytest.mark.parametrize("contract", [Counter, Distribution, Meter, MetricGroup])
def test_metric_interfaces_are_abstract(contract):
    with pytest.raises(TypeError):
        contract()
