import json
import signal
import threading

import pytest
from rest_server import FakeCluster

from flowyarn.client.listener import job_listener, set_listener
from flowyarn.datastream.executor import Pipeline, find_executor
from flowyarn.datastream.operator_specs import DiscardSpec, LegacySourceSpec
from flowyarn.datastream.transformations import OperatorTransformation
from flowyarn.deployment.local import LocalExecutor
from flowyarn.deployment.remote import RemoteExecutor
from flowyarn.errors import ClusterUnreachableError
from flowyarn_engine.graph import job_graph_pb2 as pb

JOB = "ab" * 16


def pipeline(**configuration):
    source = OperatorTransformation(name="in", spec=LegacySourceSpec(function=None))
    sink = OperatorTransformation(name="out", inputs=(source,), spec=DiscardSpec(), is_sink=True)
    return Pipeline(name="job", sinks=[sink], configuration=configuration)


@pytest.fixture
def server(tmp_path, monkeypatch):
    """Yield a fake REST server that accepts any job."""
    monkeypatch.setenv("FLOW_PID_DIR", str(tmp_path))
    cluster = FakeCluster()
    cluster.answers["POST", "/v1/jobs"] = 202, {"jobUrl": f"/jobs/{JOB}"}
    yield cluster
    cluster.close()


class Listener:
    def __init__(self):
        self.heard = []

    def before(self, pipeline):
        self.heard.append(pipeline.name)

    def submitted(self, job_id, *cluster):
        self.heard += [job_id, *cluster]

    def follow(self, client, *, attached, embedded):
        self.heard.append((attached, embedded))
        return client


@pytest.fixture
def listener():
    listener = Listener()
    set_listener(listener)
    yield listener
    set_listener(None)


def test_job_is_canceled_if_its_submission_is_interrupted(server):
    def interrupt(body):
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        return 202, {"jobUrl": f"/jobs/{JOB}"}

    server.answers["POST", "/v1/jobs"] = interrupt
    with pytest.raises(KeyboardInterrupt):
        RemoteExecutor().submit(pipeline(**{"rest.address": server.address}), attached=True)
    assert server.requests[-1][:2] == ("PATCH", f"/v1/jobs/{JOB}?mode=cancel")


def test_remote_executor_uploads_the_job_graph_and_notifies_the_job_listener(server, listener):
    address = {"rest.address": server.address}
    client = RemoteExecutor().submit(pipeline(**address), attached=True)
    assert str(client.get_job_id()) == JOB
    web = f"http://{server.address}"
    assert listener.heard == [
        "job",
        (True, False),
        JOB,
        f"JobManager Web Interface: {web}",
        f"Output: flow logs -m {web} {JOB}",
    ]
    _, (_, _, headers, body) = server.requests
    boundary = headers["Content-Type"].split("boundary=")[1].encode()
    graph = pb.JobGraph.FromString(body.split(b"\r\n\r\n", 1)[1].split(b"\r\n--" + boundary)[0])
    assert (graph.name, len(graph.vertices), graph.format_version) == ("job", 1, 1)
    assert graph.owner
    for digest in graph.blobs:
        assert f'name="blob-{digest}"'.encode() in body


def test_submitting_to_an_unreachable_cluster_raises_an_error(server):
    assert job_listener().follow("client", attached=True, embedded=False) == "client"
    with pytest.raises(ClusterUnreachableError):
        RemoteExecutor().submit(
            pipeline(**{"rest.address": "127.0.0.1", "rest.port": "1"}), attached=True
        )


@pytest.mark.parametrize(("target", "kind"), [("local", LocalExecutor), ("remote", RemoteExecutor)])
def test_executor_for_each_deployment_target_returns_the_execution_plan(target, kind):
    executor = find_executor(target)
    assert isinstance(executor, kind)
    nodes = json.loads(executor.plan(pipeline()))["nodes"]
    assert [node["type"] for node in nodes] == ["Source: in", "Sink: out"]
