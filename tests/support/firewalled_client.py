"""A client whose Python code can connect only to the ResourceManagers, on any test cluster.

This needs no firewall rules. tests/network/test_client_firewall.py uses real ones.
"""

from __future__ import annotations

import json
from urllib.parse import urlsplit

from hadoop import User

from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.hadoop import site_files

# The HDFS client is native code, which raises no audit events.
_HOOK = """
import errno, sys

def check(event, arguments):
    if event == "socket.connect" and isinstance(arguments[1], tuple):
        if arguments[1][1] not in {ports}:
            raise OSError(errno.EHOSTUNREACH, "No route to host")

sys.addaudithook(check)
"""


def only_resource_managers(user: User) -> dict[str, str]:
    """Return the environment variables that put a command of `user` behind the firewall."""
    conf_dir = user.hadoop.conf_dir
    hadoop = HadoopConfiguration(conf_dir, site_files.read(conf_dir / "yarn-site.xml"), user.name)
    ports = [urlsplit(url).port for url in hadoop.resource_manager_urls]
    directory = user.directory / "firewall"
    directory.mkdir(exist_ok=True)
    (directory / "sitecustomize.py").write_text(_HOOK.format(ports=ports))
    return {"PYTHONPATH": str(directory)}


def check_web_proxy(user: User, application_id: str) -> None:
    """Check the commands of the owner of a session that has a TaskManager."""
    environ, cluster = only_resource_managers(user), ("-yid", application_id)
    listed = user.flow("list", "--json", *cluster, environ=environ)
    assert listed.returncode == 0 and "using YARN's web proxy" in listed.stderr, listed.stderr
    json.loads(listed.stdout)
    logs = user.flow("logs", *cluster, environ=environ)
    assert "cannot connect to the NodeManagers" in logs.stderr
    assert "JobManager is up" in logs.stdout and "TaskManager is up" in logs.stdout, logs.stderr
    canceled = user.flow("cancel", *cluster, "0" * 32, environ=environ)
    assert canceled.returncode == 1 and "Hint: open TCP port" in canceled.stderr, canceled.stderr
