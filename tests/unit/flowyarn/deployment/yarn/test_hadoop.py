import zipfile
from pathlib import Path

import pytest

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration, check_tools
from flowyarn.errors import ConfigurationError


def _configuration(directory: Path, **files: dict[str, str]) -> HadoopConfiguration:
    for name, values in files.items():
        body = "".join(
            f"<property><name>{k}</name><value> {v} </value></property>" for k, v in values.items()
        )
        path = directory / f"{name.replace('_', '-')}.xml"
        path.write_text(f"<configuration>{body}</configuration>")
    return HadoopConfiguration.load({"HADOOP_CONF_DIR": str(directory), "HADOOP_USER_NAME": "me"})


def test_configuration_provides_default_fs_resource_manager_and_user(tmp_path: Path) -> None:
    hadoop = _configuration(
        tmp_path,
        core_site={"fs.defaultFS": "hdfs://nn:9000/"},
        yarn_site={"yarn.resourcemanager.hostname": "rm"},
    )
    assert hadoop.default_fs == "hdfs://nn:9000"
    assert hadoop.resource_manager_urls == ["http://rm:8088"]
    assert hadoop.user == "me" and not hadoop.kerberos


def test_configuration_expands_variables(tmp_path: Path) -> None:
    hadoop = _configuration(
        tmp_path,
        yarn_site={
            "host": "rm",
            "yarn.resourcemanager.hostname": "${host}.example",
            "yarn.resourcemanager.webapp.address": "${yarn.resourcemanager.hostname}:99",
            "loop": "${loop}",
        },
    )
    assert hadoop.resource_manager_urls == ["http://rm.example:99"]
    assert "loop" in hadoop.get("loop")


def test_ha_configuration_lists_all_resource_manager_urls(tmp_path: Path) -> None:
    hadoop = _configuration(
        tmp_path,
        yarn_site={
            "yarn.resourcemanager.ha.enabled": "true",
            "yarn.resourcemanager.ha.rm-ids": "a, b",
            "yarn.resourcemanager.hostname.a": "one",
            "yarn.resourcemanager.webapp.address.b": "two:80",
        },
    )
    assert hadoop.resource_manager_urls == ["http://one:8088", "http://two:80"]


def test_https_only_policy_selects_https_url(tmp_path: Path) -> None:
    hadoop = _configuration(
        tmp_path,
        yarn_site={"yarn.http.policy": "HTTPS_ONLY", "yarn.resourcemanager.hostname": "rm"},
    )
    assert hadoop.resource_manager_urls == ["https://rm:8090"]


@pytest.mark.parametrize("values", [{}, {"fs.defaultFS": "file:///"}])
def test_local_default_file_system_is_rejected(tmp_path: Path, values: dict[str, str]) -> None:
    with pytest.raises(ConfigurationError, match="not shared by all nodes"):
        _ = _configuration(tmp_path, core_site=values).default_fs


def test_missing_or_malformed_hadoop_configuration_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="HADOOP_CONF_DIR is not set"):
        HadoopConfiguration.load({})
    with pytest.raises(ConfigurationError, match="does not exist"):
        HadoopConfiguration.load({"HADOOP_CONF_DIR": str(tmp_path / "none")})
    (tmp_path / "yarn-site.xml").write_text("<configuration>")
    with pytest.raises(ConfigurationError, match=r"yarn-site\.xml cannot be read"):
        HadoopConfiguration.load({"HADOOP_CONF_DIR": str(tmp_path)})


def test_configuration_is_loaded_from_hadoop_home_if_hadoop_conf_dir_is_unset(
    tmp_path: Path,
) -> None:
    (tmp_path / "etc" / "hadoop").mkdir(parents=True)
    hadoop = HadoopConfiguration.load({"HADOOP_HOME": str(tmp_path)})
    assert hadoop.directory == tmp_path / "etc" / "hadoop"


def test_prerequisite_check_fails_if_the_yarn_or_java_command_is_missing(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="`yarn` command"):
        check_tools({"PATH": str(tmp_path)})
    (tmp_path / "yarn").touch(0o755)
    with pytest.raises(ConfigurationError, match="Java was not found on this machine"):
        check_tools({"PATH": str(tmp_path)})
    with pytest.raises(ConfigurationError, match="Java was not found in JAVA_HOME"):
        check_tools({"PATH": str(tmp_path), "JAVA_HOME": str(tmp_path)})
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "java").touch(0o755)
    check_tools({"PATH": str(tmp_path), "JAVA_HOME": str(tmp_path)})


def test_yarn_site_file_for_the_application_master_has_a_short_liveness_timeout(
    tmp_path: Path,
) -> None:
    """The short expiry makes skein send heartbeats, with container requests, twice a second."""
    properties = {"yarn.resourcemanager.hostname": "rm", "a": "${b}"}
    hadoop = _configuration(tmp_path, yarn_site=properties)
    site = tmp_path / "other"
    site.mkdir()
    hadoop.write_site_of_master(tmp_path / "yarn-site.jar")
    with zipfile.ZipFile(tmp_path / "yarn-site.jar") as jar:
        jar.extractall(site)
    written = HadoopConfiguration.load({"HADOOP_CONF_DIR": str(site)}).values
    assert written == {
        **properties,
        "yarn.am.liveness-monitor.expiry-interval-ms": "1000",
        "yarn.resourcemanager.am.max-attempts": "1",
    }
