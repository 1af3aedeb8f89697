"""Tests of writing and reading job archives in a directory."""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.errors import StateError
from flowyarn_engine.jobmanager.monitoring import archive
from flowyarn_engine.jobmanager.monitoring.archivist import (
    Archivist,
    archive_directories,
    archived_jobs,
)

A, B = "a" * 32, "b" * 32


def summary(job_id: str) -> dict[str, Any]:
    times = {"start-time": 1, "end-time": 3, "duration": 2}
    return {"jid": job_id, "name": "prices", "state": "FINISHED", "tasks": {"total": 1}, **times}


def answers(job: Any) -> dict[str, Any]:
    return {"/jobs/overview": {"jobs": [summary(job.id)]}, f"/jobs/{job.id}": {"name": "prices"}}


def publish(directory: Path, *job_ids: str, **settings: int) -> None:
    async def run() -> None:
        archivist = Archivist(answers, str(directory), **settings)
        for job_id in job_ids:
            archivist.publish(SimpleNamespace(id=job_id))  # type: ignore[arg-type]
        await archivist.close()

    asyncio.run(run())


def test_each_job_archive_in_the_directory_is_read_only_once(tmp_path: Path) -> None:
    directory = tmp_path / "new" / "directory"
    publish(directory, A, B, A)
    assert sorted(path.name for path in directory.iterdir()) == [A, B]
    (directory / ("c" * 32)).write_text("something else")
    jobs = archived_jobs(str(directory), {})
    assert sorted(jobs) == [A, B]
    assert jobs[A].respond(f"/jobs/{A}") == {"name": "prices"}
    assert jobs[A].respond("/jobs/another") is None
    (directory / A).write_text("")
    (directory / B).unlink()
    assert archived_jobs(str(directory), jobs) == {A: jobs[A]}


@pytest.mark.parametrize("text", ["", "[]", '{"archive": []}', '{"archive": [{"path": "/"}]}'])
def test_malformed_archive_is_rejected(text: str) -> None:
    with pytest.raises(StateError, match="not a valid job archive"):
        archive.read(text)


def test_archive_format_matches_flink() -> None:
    text = archive.serialize(answers(SimpleNamespace(id=A)))
    [overview, _] = json.loads(text)["archive"]
    assert overview == {"path": "/jobs/overview", "json": json.dumps({"jobs": [summary(A)]})}


def test_history_server_defaults_to_the_job_manager_archive_directory() -> None:
    values = {"jobmanager.archive.fs.dir": "/ended"}
    assert archive_directories(Configuration({})) == []
    assert archive_directories(Configuration(values)) == ["/ended"]
    values["historyserver.archive.fs.dir"] = "/a,/b"
    assert archive_directories(Configuration(values)) == ["/a", "/b"]


def with_overview(**changes: Any) -> str:
    job = {key: value for key, value in (summary(B) | changes).items() if value is not None}
    return archive.serialize({"/jobs/overview": {"jobs": [job]}})


@pytest.mark.parametrize(
    "text",
    [
        with_overview(**{"end-time": None}),
        with_overview(**{"start-time": "yesterday"}),
        with_overview(name="\ud800"),
        with_overview(jid=A, name="reuses the ID of another job"),
        with_overview(extra=float("nan")),
        with_overview(extra=json.loads("[" * 500 + "]" * 500)),
        "[" * 100_000,
        json.dumps({"archive": [{"path": "/jobs/overview", "json": "[" * 100_000}]}),
        None,
    ],
    ids=lambda _: "",
)
def test_invalid_archive_is_skipped(text: str | None, tmp_path: Path) -> None:
    publish(tmp_path, A)
    if text is None:
        os.mkfifo(tmp_path / B)
    else:
        (tmp_path / B).write_text(text)
    assert [job.overview for job in archived_jobs(str(tmp_path), {}).values()] == [summary(A)]


def test_archive_in_a_shared_directory_is_private_by_default(tmp_path: Path) -> None:
    tmp_path.chmod(0o1777)
    publish(tmp_path, A)
    publish(tmp_path, B, mode=0o640)
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()}
    assert modes == {A: 0o600, B: 0o640}
