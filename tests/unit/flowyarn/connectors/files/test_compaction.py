"""Tests for compaction of small files, including recovery from a crash at any point."""

from __future__ import annotations

import functools
import itertools
import pickle
from pathlib import Path

import pytest

from flowyarn.common import Encoder
from flowyarn.common.typeinfo import Types
from flowyarn.connectors.files.compaction import SmallFile, awaits_more_files
from flowyarn.connectors.files.compactors import FileCompactor, FileCompactStrategy
from flowyarn.connectors.files.sink import FileSink
from flowyarn.connectors.files.sink_config import BucketAssigner, RollingPolicy
from flowyarn.errors import ClusterUnreachableError, ConfigurationError, OutputError
from flowyarn.formats.avro.files import AvroBulkWriters, AvroSchema
from flowyarn.formats.parquet import ParquetBulkWriters
from flowyarn.io import filesystems as fs
from flowyarn.io.part_file import Part
from flowyarn.records.batch import RecordBatch

CONCAT = FileCompactor.concat_file_compactor()


class Killed(BaseException):
    """A simulated process kill, which `except Exception` does not catch."""


class FirstLetter(BucketAssigner):
    def get_bucket_id(self, element, processing_time_ms):
        return element[0]


def strategy(checkpoints=None, size=None):
    builder = FileCompactStrategy.builder()
    if checkpoints is not None:
        builder.enable_compaction_on_checkpoint(checkpoints)
    if size is not None:
        builder.set_size_threshold(size)
    return builder.build()


def sink_of(path, compact_strategy, compactor=CONCAT):
    builder = FileSink.for_row_format(str(path), Encoder.simple_string_encoder())
    builder.with_bucket_assigner(FirstLetter()).enable_compact(compact_strategy, compactor)
    builder.with_rolling_policy(RollingPolicy.on_checkpoint_rolling_policy())
    return pickle.loads(pickle.dumps(builder.build()))


def prepared(sink, writer_context, *checkpoints):
    """Return the committables of two subtasks, given a list of records per checkpoint."""
    committables = []
    for subtask in (0, 1):
        context = writer_context(subtask, 2, f"attempt{subtask}", checkpointed=True)
        writer = sink.create_writer(context)
        for context.checkpoint_id, records in enumerate(checkpoints, 1):
            subtask_records = [f"{record}.{subtask}" for record in records]
            writer.write_batch(RecordBatch.from_rows(subtask_records), 0)
            writer.flush(False)
            committables += writer.prepare_commit()
        writer.close()
    return pickle.loads(pickle.dumps(committables))


def shown(directory):
    """Return the path and lines of each file that is visible to readers of `directory`."""
    return [(info.path, _read(info.path).split()) for info in fs.list_files(str(directory))]


def _read(path):
    with fs.open_input(path) as file:
        return file.read().decode()


def lines(directory):
    return sorted(line for _, lines in shown(directory) for line in lines)


def test_compaction_produces_one_file_per_bucket(tmp_path, writer_context):
    sink = sink_of(tmp_path, strategy(checkpoints=2))
    committables = prepared(sink, writer_context, ["a1", "b1"], ["a2"])
    committer = sink.create_committer()
    assert committer.commit(committables) == []
    assert committer.commit(committables[:1]) == [], "a checkpoint may repeat committables"
    files = shown(tmp_path)
    assert [lines for _, lines in files] == [["a1.0", "a1.1", "a2.0", "a2.1"], ["b1.0", "b1.1"]]
    assert all(Path(path).name.startswith("compacted-part-") for path, _ in files)
    assert not list(tmp_path.glob(".*"))


def small(bucket, number, checkpoint_id, size):
    return SmallFile(
        f"/out/{bucket}/{number}", (Part("", size, True),), 0, checkpoint_id=checkpoint_id
    )


@pytest.mark.parametrize(
    ("compact_strategy", "at", "waits"),
    [
        (strategy(checkpoints=1), 1, []),
        (strategy(checkpoints=2), 1, ["a0", "a1", "b0"]),
        (strategy(checkpoints=2), 2, []),
        (strategy(checkpoints=2), 3, ["a2", "b1"]),
        (strategy(size=10), 3, ["a2", "b0", "b1"]),
        (strategy(size=9), 3, ["a2"]),
        (strategy(checkpoints=9, size=25), 3, ["a0", "a1", "a2", "b0", "b1"]),
    ],
)
def test_compaction_waits_until_the_checkpoint_count_or_size_threshold_is_reached(
    compact_strategy, at, waits
):
    there = {
        "a0": small("a", 0, 1, 10),
        "a1": small("a", 1, 1, 10),
        "a2": small("a", 2, 2 if at < 3 else 3, 1),
        "b0": small("b", 0, 1, 4),
        "b1": small("b", 1, 2 if at < 3 else 3, 5),
    }
    there = {name: file for name, file in there.items() if file.checkpoint_id <= at}
    verdicts = awaits_more_files(list(there.values()), compact_strategy, at)
    assert [name for name, is_waiting in zip(there, verdicts, strict=True) if is_waiting] == waits


class Disk:
    """A fault injector for file system writes. All calls after the first `left` raise `Killed`."""

    CALLS = ("create", "rename", "remove", "sync", "write_all")

    def __init__(self, patch, directory):
        self.left = 0
        self.directory = directory
        for name in self.CALLS:
            patch.setattr(fs, name, functools.partial(self._call, getattr(fs, name)))

    def _call(self, real, *arguments):
        self.left -= 1
        if self.left < 0:
            raise Killed
        result = real(*arguments)
        seen = lines(self.directory)
        assert len(seen) == len(set(seen)), "a reader sees a record twice"
        return result


@pytest.mark.extended(except_for=["disk"])
@pytest.mark.parametrize("where", ["disk", "object store"])
def test_compaction_recovers_from_crash_at_any_point(tmp_path, writer_context, monkeypatch, where):
    import fsspec

    expected = sorted(f"{record}.{sub}" for record in ("a1", "a2", "b2", "a3") for sub in (0, 1))
    for step in itertools.count():
        directory = tmp_path / str(step) if where == "disk" else f"memory://killed/{step}"
        sink = sink_of(directory, strategy(checkpoints=1))
        committables = prepared(sink, writer_context, ["a1"], ["a2", "b2"], ["a3"])
        before = [committable for committable in committables if committable.checkpoint_id < 3]
        with monkeypatch.context() as patch:
            disk = Disk(patch, directory)
            disk.left = step
            try:
                sink.create_committer().commit(before)
                died = False
            except Killed:
                died = True
            # The next committer groups the files differently and may also crash.
            disk.left = step // 2
            after = sink_of(directory, strategy(checkpoints=3))
            try:
                after.create_committer().commit(committables)
            except Killed:
                disk.left = 1_000_000
                after.create_committer().commit(committables)
            disk.left = 1_000_000
            after.clean_up("job-sink", committables, lambda _: False)
        assert lines(directory) == expected
        hidden = [name for name in fs.names(str(directory)) if name.startswith(".")]
        assert hidden == []
        if not died:
            break
    assert step > 15, "the test must cover many crash points"
    if where == "object store":
        fsspec.filesystem("memory").rm("/killed", recursive=True)


def test_sink_cleanup_completes_an_interrupted_compaction(tmp_path, writer_context, monkeypatch):
    """The restored checkpoint may not reference files that were compacted after it."""
    sink = sink_of(tmp_path, strategy(checkpoints=1))
    committables = prepared(sink, writer_context, ["a1"])
    with monkeypatch.context() as patch:
        patch.setattr(fs, "remove", lambda path: (_ for _ in ()).throw(Killed))
        with pytest.raises(Killed):
            sink.create_committer().commit(committables)
    assert lines(tmp_path) == []
    sink.clean_up("job-sink", [], lambda _: False)
    assert lines(tmp_path) == ["a1.0", "a1.1"]


def test_commit_is_retried_while_hdfs_is_unavailable(tmp_path, writer_context, monkeypatch):
    sink = sink_of(tmp_path, strategy(checkpoints=1))
    committables = prepared(sink, writer_context, ["a1"])
    committer = sink.create_committer()

    def away(*_):
        raise ClusterUnreachableError("no NameNode")

    for name in ("names", "exists", "create", "rename", "remove"):
        with monkeypatch.context() as patch:
            patch.setattr(fs, name, away)
            assert committer.commit(committables) == committables
    assert committer.commit(committables) == []
    assert lines(tmp_path) == ["a1.0", "a1.1"]


def test_commit_fails_if_the_files_to_compact_were_written_on_another_machine(
    tmp_path, writer_context
):
    sink = sink_of(tmp_path, strategy(checkpoints=1))
    committable, *_ = prepared(sink, writer_context, ["a1"])
    part = Part(committable.parts[0].path.replace("attempt0", "elsewhere"), 5, closed=True)
    elsewhere = SmallFile(
        committable.target, (part,), committable.directory_id + 1, checkpoint_id=1
    )
    with pytest.raises(OutputError, match="it was written on another machine"):
        sink.create_committer().commit([elsewhere])


def test_commit_fails_if_input_file_was_deleted(tmp_path, writer_context):
    sink = sink_of(tmp_path, strategy(checkpoints=1))
    first, second = prepared(sink, writer_context, ["a1"])
    committer = sink.create_committer()
    committer.commit([first])
    Path(second.parts[0].path).unlink()
    with pytest.raises(OutputError, match="was deleted before it was compacted"):
        committer.commit([first, second])


class Newest(FileCompactor):
    def compact(self, input_files, output_stream):
        with fs.open_input(input_files[-1]) as file:
            output_stream.write(file.read())


def test_compaction_supports_delimiter_and_custom_compactor(tmp_path, writer_context):
    for name, compactor, expected in [
        ("delimiter", FileCompactor.concat_file_compactor(b"--\n"), ["a1.0", "--", "a1.1"]),
        ("own", Newest(), ["a1.1"]),
    ]:
        sink = sink_of(tmp_path / name, strategy(size=1000), compactor)
        sink.create_committer().commit(prepared(sink, writer_context, ["a1"]))
        assert [lines for _, lines in shown(tmp_path / name)] == [expected]


def test_identical_file_compactor_leaves_files_unchanged(tmp_path, writer_context):
    sink = sink_of(tmp_path, strategy(size=1000), FileCompactor.identical_file_compactor())
    committables = prepared(sink, writer_context, ["a1"])
    assert not sink.defers_commits
    sink.create_committer().commit(committables)
    assert [lines for _, lines in shown(tmp_path)] in ([["a1.0"], ["a1.1"]], [["a1.1"], ["a1.0"]])


def test_cancelled_job_commits_pending_files_uncompacted(tmp_path, writer_context):
    sink = sink_of(tmp_path, strategy(size=1000))
    committer = sink.create_committer()
    committer.skip_slow_work()
    committer.commit(prepared(sink, writer_context, ["a1"]))
    assert sorted(lines for _, lines in shown(tmp_path)) == [["a1.0"], ["a1.1"]]


def test_pending_files_are_committed_after_compaction_is_disabled(tmp_path, writer_context):
    committables = prepared(sink_of(tmp_path, strategy(size=1000)), writer_context, ["a1"])
    builder = FileSink.for_row_format(str(tmp_path), Encoder.simple_string_encoder())
    builder.disable_compact().build().create_committer().commit(committables)
    assert lines(tmp_path) == ["a1.0", "a1.1"]


def test_invalid_compaction_settings_are_rejected(tmp_path, writer_context):
    with pytest.raises(ConfigurationError, match="needs a checkpoint count"):
        FileCompactStrategy.builder().build()
    with pytest.raises(ConfigurationError, match="size_threshold must be greater than 0"):
        FileCompactStrategy.builder().set_size_threshold(0)
    schema = AvroSchema.parse_string('{"type": "record", "name": "r", "fields": []}')
    kind = Types.ROW_NAMED(["a"], [Types.INT()])
    for writers in (
        AvroBulkWriters.for_generic_record(schema),
        ParquetBulkWriters.for_row_type(kind),
    ):
        builder = FileSink.for_bulk_format(str(tmp_path), writers)
        with pytest.raises(ConfigurationError, match="delimiter is not supported for files"):
            builder.enable_compact(strategy(size=1), FileCompactor.concat_file_compactor(b"-"))
    with pytest.raises(ConfigurationError, match="enable_compact requires checkpointing"):
        sink_of(tmp_path, strategy(size=1)).create_writer(writer_context(bounded=False))
