from __future__ import annotations

import json
from concurrent.futures import Future
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from flowyarn.deployment.yarn.application_options import Acl
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.resource_manager import ResourceManager
from flowyarn.deployment.yarn.rest_submission import RestSubmitter
from flowyarn.deployment.yarn.skein_client import ApplicationRequest, new_security
from flowyarn.errors import ClusterError

ID = "application_1_0007"


@pytest.fixture
def request_(tmp_path: Path) -> ApplicationRequest:
    (tmp_path / "job 1.ZIP").write_bytes(b"a job")
    environment = tmp_path / "env.tar.gz"
    environment.write_bytes(b"environment")
    return ApplicationRequest(
        name="counting",
        queue="q",
        user="me",
        specification=ClusterSpecification(
            job_manager_mib=768,
            job_manager_vcores=1,
            task_manager_mib=512,
            task_manager_vcores=2,
            slots=2,
        ),
        files={"env": f"local://{environment}", "job.zip": str(tmp_path / "job 1.ZIP")},
        task_manager_files={"env": f"local://{environment}"},
        master_script="exec a",
        task_manager_script="exec b",
        environ={"A": "1"},
        archives=frozenset({"env"}),
        tags=frozenset({"flowyarn", "b"}),
        max_attempts=2,
        view_acl=Acl(("eve",), ("ops",)),
        modify_acl=Acl(("bob",)),
        gpus=1,
        task_manager_node_label="gpu",
    )


@pytest.fixture
def submitter(yarn: Any, hadoop: HadoopConfiguration) -> RestSubmitter:
    yarn.answers["/apps/new-application"] = {"application-id": ID}
    yarn.answers["/apps"] = {}
    security: Future[Any] = Future()
    security.set_result(new_security())
    return RestSubmitter(hadoop, ResourceManager(hadoop), security)


def test_submission_posts_the_application_request_to_the_yarn_rest_api(
    yarn: Any, submitter: RestSubmitter, request_: ApplicationRequest, tmp_path: Path
) -> None:
    import skein

    assert submitter.submit(request_) == ID
    method, path, body = yarn.requests[-1]
    assert (method, path) == ("POST", "/ws/v1/cluster/apps?user.name=me")
    submission = json.loads(body)
    assert (submission["application-id"], submission["queue"], submission["max-app-attempts"]) == (
        ID,
        "q",
        2,
    )
    assert submission["resource"] == {"memory": 768, "vCores": 1}
    assert submission["application-tags"] == {"tag": ["b", "flowyarn"]}
    container = submission["am-container-spec"]
    environ = {entry["key"]: entry["value"] for entry in container["environment"]["entry"]}
    assert (environ["A"], environ["SKEIN_APPLICATION_ID"]) == ("1", ID)
    assert environ["CLASSPATH"].startswith("{{CLASSPATH}}<CPS>./*<CPS>{{HADOOP_CONF_DIR}}<CPS>")
    directory = tmp_path / "user/me/.skein" / ID
    assert f".ApplicationMaster local://{directory}/unused >" in str(container["commands"])
    acls = {entry["key"]: entry["value"] for entry in container["application-acls"]["entry"]}
    assert acls == {"VIEW_APP": "eve ops", "MODIFY_APP": "bob "}
    files = {entry["key"]: entry["value"] for entry in container["local-resources"]["entry"]}
    assert set(files) == {"env", "job.zip", ".skein.crt", ".skein.pem", ".skein.proto"}
    assert (files["env"]["type"], files["env"]["visibility"]) == ("ARCHIVE", "PRIVATE")
    assert files["env"]["resource"] == f"local://{tmp_path}/env.tar.gz"
    job = files["job.zip"]
    assert (job["type"], job["visibility"], job["size"]) == ("FILE", "APPLICATION", 5)
    uploaded = Path(job["resource"].removeprefix("local://"))
    assert uploaded.parent == directory and uploaded.suffix == ".zip"
    assert uploaded.stat().st_mtime_ns // 1_000_000 == job["timestamp"]

    proto = skein.proto.ApplicationSpec.FromString((directory / "skein.proto").read_bytes())
    service = skein.ApplicationSpec.from_protobuf(proto).services["taskmanager"]
    assert (service.resources.gpus, service.node_label, proto.max_attempts) == (1, "gpu", 1)
    assert list(proto.acls.ui_users) == ["me", "bob"]
    assert service.script == "bash .skein.sh ><LOG_DIR>/taskmanager.log 2>&1"
    assert set(service.files) == {"env", ".skein.sh", ".skein.crt", ".skein.pem"}
    script = Path(service.files[".skein.sh"].source.removeprefix("local://"))
    assert script.read_text() == "export MALLOC_ARENA_MAX=1\nexec b"


def test_public_files_have_public_visibility_in_all_containers(
    yarn: Any, submitter: RestSubmitter, request_: ApplicationRequest, tmp_path: Path
) -> None:
    import skein

    submitter.submit(replace(request_, public_urls=frozenset({request_.files["env"]})))
    entries = json.loads(yarn.requests[-1][2])["am-container-spec"]["local-resources"]["entry"]
    assert [entry["key"] for entry in entries if entry["value"]["visibility"] == "PUBLIC"] == [
        "env"
    ]
    content = (tmp_path / "user/me/.skein" / ID / "skein.proto").read_bytes()
    spec = skein.ApplicationSpec.from_protobuf(skein.proto.ApplicationSpec.FromString(content))
    assert spec.services["taskmanager"].files["env"].visibility == "PUBLIC"


def test_rejected_submission_removes_uploaded_files(
    yarn: Any, submitter: RestSubmitter, request_: ApplicationRequest, tmp_path: Path
) -> None:
    yarn.answers["/apps"] = 400
    with pytest.raises(ClusterError, match="YARN rejected the application(?! for queue)") as raised:
        submitter.submit(request_)
    assert raised.value.detail == "no"
    assert not list((tmp_path / "user/me/.skein").iterdir())


@pytest.mark.parametrize(
    ("answer", "believed"),
    [
        ({"rmLoginUser": "yarn", "requestedUser": "me"}, True),
        ({"rmLoginUser": "yarn", "requestedUser": "dr.who"}, False),
        (None, False),
        (403, False),
    ],
)
def test_client_detects_whether_yarn_accepts_user_name(
    yarn: Any, hadoop: HadoopConfiguration, answer: Any, believed: bool
) -> None:
    yarn.answers["/userinfo"] = answer
    assert ResourceManager(hadoop).authenticates_user() is believed
