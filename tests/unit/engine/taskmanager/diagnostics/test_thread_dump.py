from __future__ import annotations

import json

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.log_files import handle_log_request


def test_thread_dump_reports_thread_stacks() -> None:
    chunk = handle_log_request(pb.LogRequest(request_id="7", threads=True), "")
    assert chunk.request_id == "7"
    by_name = {thread["threadName"]: thread for thread in json.loads(chunk.data)}
    stack = by_name["MainThread"]["stringifiedThreadInfo"]
    assert "test_thread_dump_reports_thread_stacks" in stack
    assert stack.startswith('"MainThread"\n') and stack.endswith("\n\n"), "clients join the stacks"
