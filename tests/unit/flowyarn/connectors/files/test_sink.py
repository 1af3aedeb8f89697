import dataclasses
import gc
import io
import pickle
import sys
from pathlib import Path

import pytest

from flowyarn.common.serialization import Encoder
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.connectors.files.sink import FileSink
from flowyarn.connectors.files.sink_config import (
    BucketAssigner,
    OutputFileConfig,
    RollingPolicy,
    strftime_format,
)
from flowyarn.errors import ClusterUnreachableError, ConfigurationError, OutputError
from flowyarn.formats.csv.format import CsvBulkWriters, CsvSchema
from flowyarn.formats.parquet import ParquetBulkWriters
from flowyarn.io import filesystems
from flowyarn.records.batch import RecordBatch


def sink_of(path, **options):
    builder = FileSink.for_row_format(str(path), Encoder.simple_string_encoder())
    builder.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())
    for name, value in options.items():
        builder = getattr(builder, name)(value)
    return pickle.loads(pickle.dumps(builder.build()))


def batch(*rows):
    return RecordBatch.from_rows(list(rows))


def commit(sink, writer):
    committables = pickle.loads(pickle.dumps(writer.prepare_commit()))
    committer = sink.create_committer()
    committer.commit(committables)
    committer.commit(committables)
    return committables


def visible(directory):
    files = directory.rglob("*")
    return sorted(file for file in files if file.is_file() and not file.name.startswith("."))


def all_files(directory):
    return [file for file in directory.rglob("*") if file.is_file()]


def test_only_committed_files_are_visible(tmp_path, writer_context):
    sink = sink_of(tmp_path)
    writer = sink.create_writer(writer_context())
    writer.write_batch(batch("a", "b"), 0)
    (file,) = all_files(tmp_path)
    assert file.name.startswith(".part-") and ".inprogress." in file.name
    writer.flush(True)
    assert visible(tmp_path) == []
    commit(sink, writer)
    (file,) = all_files(tmp_path)
    assert file.name.startswith("part-") and file.name.endswith("-0")
    assert file.read_text() == "a\nb\n"
    writer.close()


def test_close_without_commit_leaves_no_files(tmp_path, writer_context):
    sink = sink_of(tmp_path, with_rolling_policy=RollingPolicy.default_rolling_policy(part_size=2))
    writer = sink.create_writer(writer_context())
    writer.write_batch(batch("a"), 0)
    writer.write_batch(batch("b"), 0)
    assert len(all_files(tmp_path)) == 2
    writer.close()
    assert all_files(tmp_path) == []


def test_files_roll_by_size_and_time(tmp_path, writer_context):
    policy = RollingPolicy.default_rolling_policy(4, 1000, 500)
    sink = sink_of(tmp_path, with_rolling_policy=policy, with_bucket_check_interval=100)
    context = writer_context()
    writer = sink.create_writer(context)
    writer.write_batch(batch("abc"), 0)  # Fills the file.
    writer.write_batch(batch("d"), 0)
    for _ in range(4):
        context.advance(100)
    writer.write_batch(batch("e"), 0)  # The file is still active.
    for _ in range(5):
        context.advance(100)
    writer.write_batch(batch("f"), 0)  # The previous file was inactive for 500 ms.
    writer.flush(False)
    commit(sink, writer)
    assert [file.read_text() for file in visible(tmp_path)] == ["abc\n", "d\ne\n"]
    writer.flush(True)
    commit(sink, writer)
    assert len(visible(tmp_path)) == 3
    writer.close()


@pytest.mark.parametrize(("age_ms", "check_ms"), [(1, 100), (1000, 1000), (120_000, 60_000)])
def test_bucket_check_interval_follows_rolling_policy(tmp_path, age_ms, check_ms):
    policy = RollingPolicy.default_rolling_policy(1024, age_ms, 200_000)
    assert sink_of(tmp_path, with_rolling_policy=policy).check_interval_ms == check_ms


def test_writer_requests_a_commit_when_a_part_file_reaches_its_size_limit(tmp_path, writer_context):
    policy = RollingPolicy.default_rolling_policy(part_size=3)
    context = writer_context(bounded=False)
    writer = sink_of(tmp_path, with_rolling_policy=policy).create_writer(context)
    writer.write_batch(batch("a"), 0)
    assert not context.commit_requested
    writer.write_batch(batch("b"), 0)
    assert context.commit_requested
    writer.close()


def test_file_is_not_committed_after_interrupted_write(tmp_path, writer_context, monkeypatch):
    schema = CsvSchema.builder().add_string_column("a").build()
    sink = FileSink.for_bulk_format(str(tmp_path), CsvBulkWriters.for_schema(schema)).build()
    writer = sink.create_writer(writer_context(bounded=False))
    writer.write_batch(batch(("x",)), 0)

    def interrupted(self, data):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr("flowyarn.connectors.files.sink.CountedFile.write", interrupted)
        with pytest.raises(KeyboardInterrupt):
            for _ in range(1000):
                writer.write_batch(batch(("x" * 10_000,)), 0)
    writer.flush(True)
    assert writer.prepare_commit() == [] and all_files(tmp_path) == []
    writer.close()


@pytest.mark.parametrize("rolls", [False, True])
@pytest.mark.parametrize("error", [ClusterUnreachableError, RuntimeError])
def test_writer_removes_files_that_it_cannot_close(
    tmp_path, writer_context, monkeypatch, error, rolls
):
    class UnclosableFile(io.FileIO):
        def close(self):
            if not self.closed:
                super().close()
                raise error("the server is dead")

    monkeypatch.setattr(filesystems, "create", lambda path: UnclosableFile(path, "w"))
    writer = sink_of(tmp_path).create_writer(writer_context(bounded=False))
    writer.write_batch(batch("lost"), 0)
    if rolls:
        with pytest.raises(error, match="the server is dead"):
            writer.flush(end_of_input=True)
    assert all_files(tmp_path)
    writer.close()
    assert all_files(tmp_path) == []


@pytest.mark.parametrize("step", ["create", "finish"])
def test_failure_of_bulk_format_leaves_no_file(tmp_path, writer_context, monkeypatch, step):
    class ObjectStoreFile(io.BytesIO):
        def __init__(self, path):
            self.path = Path(path)

        def close(self):
            if not self.closed:
                self.path.write_bytes(self.getvalue())
                super().close()

    def fail(*arguments):
        raise ValueError("the format failed")

    factory = CsvBulkWriters.for_schema(CsvSchema.builder().add_string_column("a").build())
    bulk_writer = factory.create(io.BytesIO(), factory.get_row_type())
    monkeypatch.setattr(type(factory if step == "create" else bulk_writer), step, fail)
    monkeypatch.setattr(filesystems, "create", ObjectStoreFile)
    sink = FileSink.for_bulk_format(str(tmp_path), factory).build()
    writer = sink.create_writer(writer_context(bounded=False))
    with pytest.raises(ValueError, match="the format failed") as failure:
        writer.write_batch(batch(("x",)), 0)
        writer.flush(end_of_input=True)
    writer.close()
    del failure  # its traceback refers to the file
    gc.collect()
    assert all_files(tmp_path) == []


def test_in_progress_file_is_committed_at_checkpointed_length(tmp_path, writer_context):
    sink = sink_of(tmp_path)
    old = sink.create_writer(writer_context(checkpointed=True))
    old.write_batch(batch("kept"), 0)
    old.flush(False)
    assert old.prepare_commit() == []
    state = pickle.loads(pickle.dumps(old.snapshot_state(1)))
    old.write_batch(batch("lost"), 0)
    other = tmp_path / ".part-1-0.inprogress.another-job.0-1"
    other.touch()

    sink.clean_up("job-sink", state, lambda _: False)
    old.write_batch(batch("late record from an unreachable writer"), 0)
    (file,) = visible(tmp_path)
    assert file.read_text() == "kept\n"
    sink.clean_up("job-sink", state, lambda _: False)
    assert sorted(all_files(tmp_path)) == sorted([file, other]), "another job's files must remain"
    old.close()

    writer = sink.create_writer(writer_context(attempt="second", restored=1), state)
    writer.write_batch(batch("new"), 0)
    writer.flush(True)
    commit(sink, writer)
    writer.close()
    assert sorted(file.read_text() for file in visible(tmp_path)) == ["kept\n", "new\n"]


@pytest.mark.parametrize("is_shown", [False, True])
def test_running_job_loses_no_data_when_another_job_restores_its_savepoint(
    tmp_path, writer_context, is_shown
):
    sink = sink_of(tmp_path)
    writer = sink.create_writer(writer_context(checkpointed=True))
    writer.write_batch(batch("before"), 0)
    writer.flush(False)
    savepoint = pickle.loads(pickle.dumps(writer.snapshot_state(1)))
    writer.write_batch(batch("after"), 0)
    if not is_shown:
        sink.clean_up("another-sink", savepoint, lambda _: False)
        (file,) = visible(tmp_path)
        assert file.read_text() == "before\n"
    writer.flush(True)
    commit(sink, writer)
    writer.close()
    sink.clean_up("another-sink", savepoint, lambda _: False)
    (file,) = all_files(tmp_path)
    assert file.read_text() == "before\nafter\n"


def test_checkpointed_in_progress_file_survives_writer_close(tmp_path, writer_context):
    policy = RollingPolicy.default_rolling_policy(part_size=6)
    sink = sink_of(tmp_path, with_rolling_policy=policy)
    writer = sink.create_writer(writer_context(checkpointed=True))
    writer.write_batch(batch("kept"), 0)
    writer.flush(False)
    state = writer.snapshot_state(1)
    writer.write_batch(batch("lost"), 0)  # Fills the file.
    writer.write_batch(batch("lost"), 0)
    assert len(all_files(tmp_path)) == 2
    writer.close()
    assert len(all_files(tmp_path)) == 1
    sink.clean_up("job-sink", state, lambda _: False)
    assert [file.read_text() for file in all_files(tmp_path)] == ["kept\n"]


def test_files_roll_on_checkpoint_if_file_system_can_lose_open_files(writer_context):
    import fsspec

    memory = fsspec.filesystem("memory")
    try:
        sink = sink_of("memory://sink")
        writer = sink.create_writer(writer_context(checkpointed=True))
        writer.write_batch(batch("a"), 0)
        writer.flush(False)
        assert writer.snapshot_state(1) == []
        commit(sink, writer)
        writer.close()
        (file,) = memory.ls("/sink", detail=False)
        assert memory.cat(file) == b"a\n" and file.startswith("/sink/part-")
    finally:
        memory.rm("/sink", recursive=True)


def test_missing_file_counts_as_committed_unless_written_on_another_machine(
    tmp_path, writer_context, caplog
):
    sink = sink_of(tmp_path)
    writer = sink.create_writer(writer_context())
    writer.write_batch(batch("a"), 0)
    writer.flush(True)
    (pending,) = commit(sink, writer)
    (file,) = visible(tmp_path)
    file.unlink()
    assert not sink.create_committer().commit([pending])
    assert "Cannot commit a file that no longer exists" in caplog.text
    elsewhere = dataclasses.replace(pending, directory_id=pending.directory_id + 1)
    with pytest.raises(OutputError, match="it was written on another machine"):
        sink.create_committer().commit([elsewhere])


def test_commit_is_retried_while_hdfs_is_unavailable(tmp_path, writer_context, monkeypatch):
    sink = sink_of(tmp_path)
    writer = sink.create_writer(writer_context())
    writer.write_batch(batch("a"), 0)
    writer.flush(True)
    pending = writer.prepare_commit()

    def away(*_):
        raise ClusterUnreachableError("no NameNode")

    with monkeypatch.context() as patch:
        patch.setattr(filesystems, "rename", away)
        assert sink.create_committer().commit(pending) == pending
    assert not sink.create_committer().commit(pending)
    assert len(visible(tmp_path)) == 1


def test_checkpoint_rolling_policy_produces_one_part_file_per_checkpoint(tmp_path, writer_context):
    sink = sink_of(tmp_path, with_rolling_policy=RollingPolicy.on_checkpoint_rolling_policy())
    writer = sink.create_writer(writer_context())
    for text in ("a", "b"):
        writer.write_batch(batch(text), 0)
        writer.flush(False)
        assert len(commit(sink, writer)) == 1
        assert writer.snapshot_state(1) == []
    assert len(visible(tmp_path)) == 2
    writer.close()


def test_part_names_and_time_buckets_follow_configuration(tmp_path, writer_context):
    config = OutputFileConfig.builder().with_part_prefix("p").with_part_suffix(".txt").build()
    assert (config.get_part_prefix(), config.get_part_suffix()) == ("p", ".txt")
    buckets = BucketAssigner.date_time_bucket_assigner("yyyy/MM-dd--HH'h'", "UTC")
    sink = sink_of(tmp_path, with_output_file_config=config, with_bucket_assigner=buckets)
    context = writer_context()
    writer = sink.create_writer(context)
    writer.write_batch(batch("a"), 0)
    context.clock.advance(3_600_000)
    writer.write_batch(batch("b"), 0)
    writer.flush(True)
    commit(sink, writer)
    first, second = visible(tmp_path)
    assert first.parent.name != second.parent.name and first.parent.name.endswith("h")
    assert first.name.startswith("p-") and first.name.endswith("-0.txt")
    writer.close()


class ByLetter(BucketAssigner):
    def get_bucket_id(self, element, processing_time_ms):
        return element[0]


def test_custom_bucket_assigner_routes_records(tmp_path, writer_context):
    builder = FileSink.for_row_format(str(tmp_path), Encoder.simple_string_encoder())
    sink = builder.with_bucket_assigner(ByLetter()).build()
    writer = sink.create_writer(writer_context())
    writer.write_batch(batch("a1", "b1", "a2"), 0)
    writer.flush(True)
    commit(sink, writer)
    assert [(file.parent.name, file.read_text()) for file in visible(tmp_path)] == [
        ("a", "a1\na2\n"),
        ("b", "b1\n"),
    ]
    writer.close()


class Upper(Encoder):
    def encode(self, element, stream):
        stream.write(element.upper().encode())


def test_custom_encoder_is_used(tmp_path, writer_context):
    sink = FileSink.for_row_format(str(tmp_path), Upper()).build()
    writer = sink.create_writer(writer_context())
    writer.write_batch(batch("a", "b"), 0)
    writer.flush(True)
    commit(sink, writer)
    assert visible(tmp_path)[0].read_text() == "AB"
    writer.close()


def test_bulk_format_sink_rolls_part_files_only_on_checkpoint(tmp_path, writer_context):
    schema = CsvSchema.builder().add_string_column("a").add_number_column("b").build()
    builder = FileSink.for_bulk_format(str(tmp_path), CsvBulkWriters.for_schema(schema))
    sink = builder.build()
    assert sink.prefers_columns
    writer = sink.create_writer(writer_context())
    writer.write_batch(batch({"a": "x", "b": 1}, ("y", 2)), 0)
    typed = RecordBatch.from_rows([("z", 3)], type_info=Types.TUPLE([Types.STRING(), Types.INT()]))
    writer.write_batch(typed, 0)
    writer.flush(False)
    commit(sink, writer)
    assert visible(tmp_path)[0].read_text() == "x,1\ny,2\nz,3\n"
    writer.close()
    with pytest.raises(ConfigurationError, match="roll on checkpoints only"):
        builder.with_rolling_policy(RollingPolicy.default_rolling_policy())


def test_aborted_parquet_file_raises_no_unraisable_exception(tmp_path, writer_context, monkeypatch):
    """The pyarrow writer tries to write the footer when it is garbage collected."""
    unraisable = []
    monkeypatch.setattr(sys, "unraisablehook", unraisable.append)
    kind = Types.ROW_NAMED(["n"], [Types.LONG()])
    sink = FileSink.for_bulk_format(str(tmp_path), ParquetBulkWriters.for_row_type(kind)).build()
    writer = sink.create_writer(writer_context(input_type=kind))
    writer.write_batch(RecordBatch.from_rows([Row(n=1)], type_info=kind), 0)
    writer.close()
    del writer
    gc.collect()
    assert unraisable == [] and list(tmp_path.iterdir()) == []


def test_invalid_date_format_and_time_zone_are_rejected():
    with pytest.raises(ConfigurationError, match="'EEE'"):
        BucketAssigner.date_time_bucket_assigner("EEE")
    with pytest.raises(ConfigurationError, match="time zone 'Mars/Phobos'"):
        BucketAssigner.date_time_bucket_assigner(timezone_id="Mars/Phobos")


def test_java_date_format_converts_to_strftime():
    assert strftime_format("yyyyMMdd--HH'%x'mm:ss") == "%Y%m%d--%H%%x%M:%S"
