from flowyarn.tools.options import ClusterOptions
from flowyarn.tools.targets import REMOTE, find_target


def test_zookeeper_ha_leaves_rest_address_unset(tmp_path):
    """The leader's address can change before the job ends."""
    (tmp_path / "flow-conf.yaml").write_text("high-availability.type: zookeeper\n")
    target = find_target(ClusterOptions(config_dir=str(tmp_path)))
    assert target.name == REMOTE
    assert "rest.address" not in target.configuration
