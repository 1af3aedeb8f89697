"""`flow profile` recommends msgspec for a running job that spends its time in `json`."""

from __future__ import annotations

import json
from collections.abc import Callable

import msgspec
import pytest
from processes import await_condition
from standalone import StandaloneCluster

from flowyarn.cli.main import flow
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.io.discard import DiscardingSink

pytestmark = [pytest.mark.integration, pytest.mark.slow]


def test_profile_recommends_msgspec_only_for_the_vertex_that_calls_json(
    start_cluster: Callable[..., StandaloneCluster], capsys: pytest.CaptureFixture[str]
) -> None:
    port = start_cluster(task_managers=1, slots=1).rest_port
    env = StreamExecutionEnvironment.create_remote_environment("127.0.0.1", port)
    env.set_parallelism(1)
    document = json.dumps([{"id": number} for number in range(100)])
    for name, function in {
        "standard": lambda _: len(json.loads(document)),
        "msgspec": lambda _: len(msgspec.json.decode(document)),
    }.items():
        env.from_sequence(0, 2**60).map(function).name(name).sink_to(DiscardingSink())
    job = env.execute_async()

    def profile(vertex: str) -> str:
        options = ["--seconds", "1", "--vertex", vertex, "-m", f"127.0.0.1:{port}"]
        flow(["profile", str(job.get_job_id()), *options])
        return capsys.readouterr().out

    await_condition(lambda: "msgspec.json.decode" in profile("standard"))
    await_condition(lambda: "<lambda>" in (output := profile("msgspec")) and "json" not in output)
    job.cancel().result()
