import pytest

from flowyarn.common.time import Duration
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.base import Boundedness
from flowyarn.io.file_source import (
    FileEnumeratorProvider,
    FileSource,
    FileSplitAssignerProvider,
    StreamFormat,
)
from flowyarn.io.file_splits import split_bytes, split_file
from flowyarn.io.filesystems import FileInfo


def builder(path):
    return FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(path))


@pytest.mark.parametrize("size", [1, 9, 10, 14, 15, 16, 100, 101])
def test_splits_cover_the_file(size):
    splits = split_file(FileInfo("x", size), 10)
    assert splits[0].start == 0 and splits[-1].end == size
    assert all(a.end == b.start for a, b in zip(splits, splits[1:], strict=False))
    assert all(5 <= split.end - split.start <= 15 for split in splits) or size < 5
    assert len({split.split_id for split in splits}) == len(splits)


def test_relative_path_is_looked_up_in_the_task_directory_before_the_program_directory(
    tmp_path, monkeypatch, drive
):
    for name in ("program/both", "program/programs", "task/both"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(name)
    monkeypatch.chdir(tmp_path / "program")
    sources = [builder(name).build() for name in ("both", "programs")]

    def assigned_names():
        contexts = []
        for source in sources:
            driver = drive(source)
            driver.enumerator.handle_split_request(0)
            driver.context.run_async()
            contexts.append(driver.context)
        return [context.assigned[0][1].path for context in contexts]

    programs = [f"{tmp_path}/program/both", f"{tmp_path}/program/programs"]
    assert assigned_names() == programs
    monkeypatch.chdir(tmp_path / "task")
    assert assigned_names() == ["both", programs[1]]


def test_split_size_depends_on_the_input_size_and_the_parallelism():
    assert split_bytes(0, 1) == 4 << 20
    assert split_bytes(80 << 20, 2) == 10 << 20
    assert split_bytes(1 << 40, 2) == 64 << 20
    assert split_bytes(20 << 20, 2) == 4 << 20
    assert split_bytes(1 << 20, 2) == 512 << 10
    assert split_bytes(1 << 10, 2) == 4 << 20


def test_continuous_monitoring_discovers_new_files(tmp_path, drive):
    source = builder(tmp_path).monitor_continuously(Duration.of_millis(10)).build()
    assert source.boundedness is Boundedness.CONTINUOUS_UNBOUNDED
    (tmp_path / "a").write_text("1")
    driver = drive(source, parallelism=2)
    context, enumerator = driver.context, driver.enumerator
    enumerator.handle_split_request(0)
    context.run_async()
    assert [split.path for _, split in context.assigned] == [str(tmp_path / "a")]
    enumerator.handle_split_request(0)
    context.run_async()
    assert len(context.assigned) == 1 and not context.ended
    (tmp_path / "b").write_text("2")
    state = enumerator.snapshot_state(1)
    context.run_async()
    assert [split.path for _, split in context.assigned[1:]] == [str(tmp_path / "b")]

    restored = source.create_enumerator(context, state)
    restored.handle_split_request(0)
    del context.assigned[:]
    context.pending.clear()
    restored.start()
    context.run_async()
    assert [split.path for _, split in context.assigned] == [str(tmp_path / "b")]


def test_static_file_set_signals_no_more_splits(tmp_path, drive):
    (tmp_path / "a").write_text("1")
    driver = drive(builder(tmp_path).build(), parallelism=2)
    context, enumerator = driver.context, driver.enumerator
    enumerator.handle_split_request(0)
    assert enumerator.snapshot_state(1) == ([], [], False)
    context.run_async()
    enumerator.handle_split_request(0)
    assert [subtask for subtask, _ in context.assigned] == [0] and context.ended == [0]
    state = enumerator.snapshot_state(2)
    restored = driver.source.create_enumerator(context, state)
    restored.start()
    assert not context.pending
    restored.handle_split_request(0)
    assert context.ended == [0, 0]


def test_listing_errors_fail_the_job(tmp_path, drive):
    driver = drive(builder(tmp_path / "none").monitor_continuously(Duration.of_millis(10)).build())
    ((work, handler, _),) = driver.context.pending
    with pytest.raises(InputError, match="none does not exist"):
        work()
    with pytest.raises(ValueError, match="mine"):
        handler(None, ValueError("mine"))


@pytest.mark.parametrize(
    ("enumerator", "streaming", "batch"),
    [
        (FileEnumeratorProvider.default_splittable_file_enumerator(), 1, 2),
        (FileEnumeratorProvider.default_non_splittable_file_enumerator(), 1, 1),
        (FileEnumeratorProvider.block_splitting_file_enumerator(), 2, 2),
    ],
)
def test_split_count_depends_on_enumerator_and_runtime_mode(
    tmp_path, drive, enumerator, streaming, batch
):
    (tmp_path / "a").write_text("1\n" * 50_000)
    source = builder(tmp_path).set_file_enumerator(enumerator).build()
    assert len(drive(source, parallelism=2).splits()) == streaming
    assert len(drive(source, parallelism=2, batch=True).splits()) == batch


def test_file_source_builder_applies_valid_options_and_rejects_invalid_ones(tmp_path, drive):
    (tmp_path / "a").write_text("1\n" * 50_000)
    static = builder(tmp_path).monitor_continuously(Duration.of_days(1)).process_static_file_set()
    static.set_split_assigner(FileSplitAssignerProvider.locality_aware_split_assigner())
    assert static.build().boundedness is Boundedness.BOUNDED
    assert len(drive(static.build(), 2).splits()) == 1
    with pytest.raises(ConfigurationError, match="interval must be positive"):
        builder(tmp_path).monitor_continuously(Duration.of_millis(0))
    with pytest.raises(ConfigurationError, match="at least one path"):
        FileSource.for_record_stream_format(StreamFormat.text_line_format())
    with pytest.raises(ConfigurationError, match="paths must not be empty"):
        builder("")
