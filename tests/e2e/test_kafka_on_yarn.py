"""Kafka with Kerberos on YARN nodes that have glibc 2.17 and no Kerberos software."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
from client_environment import create_client_environment
from company import application_of, running_company, succeeded
from hadoop import Hadoop, User, running_cluster
from kafka_copy import VALUES, Copy
from kafka_server import KafkaServer
from run_directory import scratch_directory
from services import Service, service_directory

pytestmark = pytest.mark.extended

NODES = ("--glibc", "2.17", "--nodes", "1")
SIZES = ("-m", "yarn-cluster", "-yjm", "1024", "-ytm", "1024")

# A job that reports the Kerberos software of its node, and the keytabs in its container.
PROBE = """
import json
from flowyarn.datastream import StreamExecutionEnvironment

def probe(_):
    import os, pathlib, shutil
    container = pathlib.Path(os.environ["HADOOP_CONF_DIR"]).parent
    files = [path for path in container.iterdir() if path.is_file()]
    return json.dumps({
        "keytabs": [path.name for path in files if path.read_bytes()[:2] == b"\\x05\\x02"],
        "software": [
            *filter(None, [shutil.which("kinit")]),
            *(path.name for name in ("libsasl*", "libkrb5*", "libgssapi*")
              for path in pathlib.Path("/usr").rglob(name)),
        ],
    })

env = StreamExecutionEnvironment.get_execution_environment()
with env.from_collection([1]).map(probe).execute_and_collect() as results:
    print("found", *results)
"""


class Site(NamedTuple):
    """A user of a Hadoop cluster, a broker, and the user's options and Kafka client properties."""

    user: User
    kafka: KafkaServer
    keytab_options: tuple[str, ...]
    properties: dict[str, str]


@pytest.fixture(scope="module", params=["simple", "kerberos"])
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    """Start Hadoop with or without Kerberos, and a broker that requires Kerberos."""
    if shutil.which("micromamba") is None:
        pytest.skip("needs micromamba")
    with ExitStack() as stack:
        directory, services = scratch_directory(), stack.enter_context(service_directory())
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        client = create_client_environment(directory / "client", "kafka")
        if request.param == "kerberos":
            running = running_company(client, "--kerberos", *NODES)
            company = stack.enter_context(running)
            user, keytab = company.alice, company.home / "kerberos" / "alice.keytab"
            realm = add_broker_principal(company.home / "kerberos", services / "realm")
            conf = [f"-Dsecurity.kerberos.krb5-conf.path={realm}/krb5.conf"]
        else:
            home = directory / "hadoop"
            stack.enter_context(running_cluster(home, *NODES))
            users, cache = directory / "users", directory / "cache"
            user = Hadoop(home / "conf", home / "bin", users, cache, client).user()
            realm = stack.enter_context(Service.running("kerberos")).directory / "data"
            keytab, conf = realm / "flow.keytab", []
            user.environ["KRB5_CONFIG"] = str(realm / "krb5.conf")  # the nodes have no such file
        kafka = KafkaServer("kafka", services)
        properties = kafka.trust(realm)
        kafka.start()
        stack.callback(kafka.stop)
        certificate = Path(properties.pop("ssl.truststore.location"))
        properties["ssl.truststore.certificates"] = certificate.read_text()
        yield Site(user, kafka, (f"-Dsecurity.kerberos.login.keytab={keytab}", *conf), properties)


def add_broker_principal(kdc: Path, directory: Path) -> Path:
    """Add the broker to Hadoop's realm, and return `directory` with the files that it needs."""
    directory.mkdir(mode=0o755)
    shutil.copyfile(kdc / "krb5.conf", directory / "krb5.conf")
    environ = {
        "KRB5_CONFIG": str(kdc / "krb5.conf"),
        "KRB5_KDC_PROFILE": str(kdc / "kdc.conf"),
        "PATH": f"{os.environ['PATH']}:/usr/sbin",
    }
    for command in (["addprinc", "-randkey"], ["ktadd", "-k", f"{directory}/kafka.keytab"]):
        subprocess.run(["kadmin.local", *command, "kafka/127.0.0.1"], env=environ, check=True)
    (directory / "kafka.keytab").chmod(0o644)  # the broker has its own account
    return directory


def test_job_is_exactly_once_after_a_crash(site: Site) -> None:
    copy = Copy(site.kafka, site.user.work)
    options = (*site.keytab_options, "-Dsecurity.kerberos.login.contexts=Client,KafkaClient")
    ran = site.user.flow("run", *SIZES, *options, *copy.arguments(site.properties), timeout=400)
    application_id = application_of(succeeded(ran))
    assert copy.written() == VALUES
    assert "SIGKILL" in succeeded(site.user.flow("logs", "-yid", application_id))


def test_task_managers_get_no_keytab_without_the_login_context(site: Site) -> None:
    (site.user.work / "probe.py").write_text(PROBE)
    ran = site.user.flow("run", *SIZES, *site.keytab_options, "probe.py", timeout=400)
    report = json.loads(succeeded(ran).partition("found ")[2].splitlines()[0])
    assert report == {"keytabs": [], "software": []}
