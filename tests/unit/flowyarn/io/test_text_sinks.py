import os
import uuid

import pyarrow as pa
import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.errors import OutputError, StateError
from flowyarn.io import filesystems as fs
from flowyarn.io.text_sinks import CsvFileSink, TextFileSink
from flowyarn.records.batch import RecordBatch

PAIR = Types.TUPLE([Types.STRING(), Types.LONG()])


def write(sink, context, *rows, commit=True):
    writer = sink.create_writer(context)
    for row in rows:
        writer.write_batch(RecordBatch.from_rows([row]), 0)
    writer.flush(True)
    committables = writer.prepare_commit()
    if commit:
        committer = sink.create_committer()
        assert not committer.commit(committables)
        assert not committer.commit(committables)  # repeated, as after a recovery
    writer.close()


def visible(directory):
    return sorted(path.name for path in directory.iterdir() if not path.name.startswith("."))


def hidden(directory):
    return sorted(path.name for path in directory.iterdir() if path.name.startswith("."))


def test_sink_with_parallelism_one_writes_a_single_file_at_the_given_path(tmp_path, writer_context):
    write(TextFileSink(tmp_path / "out"), writer_context(), "a", ("b", 1), None)
    assert (tmp_path / "out").read_text() == "a\n('b', 1)\nNone\n"
    assert hidden(tmp_path) == []


def test_relative_path_resolves_in_program_directory(tmp_path, writer_context, monkeypatch):
    (tmp_path / "task").mkdir()
    monkeypatch.chdir(tmp_path)
    sink = TextFileSink("out")
    monkeypatch.chdir("task")
    write(sink, writer_context(), "a")
    assert visible(tmp_path) == ["out", "task"] and not visible(tmp_path / "task")


def test_parallel_subtasks_write_into_directory(tmp_path, writer_context):
    for index in range(2):
        write(TextFileSink(tmp_path / "out"), writer_context(index, 2), f"from {index}")
    assert visible(tmp_path / "out") == ["1", "2"]
    assert (tmp_path / "out" / "2").read_text() == "from 1\n"


def test_subtasks_replace_a_file_with_their_directory_at_once(
    tmp_path, writer_context, monkeypatch
):
    path, remove = tmp_path / "out", fs.remove
    path.write_text("old")
    sink = TextFileSink(path, overwrite=True)

    def remove_after_the_other_subtask(target):
        monkeypatch.setattr(fs, "remove", remove)
        write(sink, writer_context(0, 2), "first")
        remove(target)

    monkeypatch.setattr(fs, "remove", remove_after_the_other_subtask)
    write(sink, writer_context(1, 2), "second")
    assert [(path / name).read_text() for name in visible(path)] == ["first\n", "second\n"]


def test_bounded_output_is_hidden_until_end_of_input(tmp_path, writer_context):
    sink = TextFileSink(tmp_path / "out")
    writer = sink.create_writer(writer_context())
    writer.write_batch(RecordBatch.from_rows(["a"]), 0)
    writer.flush(False)
    assert writer.prepare_commit() == []
    assert visible(tmp_path) == []
    writer.close()
    assert hidden(tmp_path) == []


def test_unbounded_output_is_readable_while_written(tmp_path, writer_context):
    writer = TextFileSink(tmp_path / "out").create_writer(writer_context(bounded=False))
    for number in range(3):
        writer.write_batch(RecordBatch.from_rows([number]), 0)
        assert (tmp_path / "out").read_text().split() == [str(n) for n in range(number + 1)]
    writer.flush(True)
    assert writer.prepare_commit() == []
    writer.close()
    assert visible(tmp_path) == ["out"] and hidden(tmp_path) == []


def test_unbounded_output_is_appended_to_after_restart(tmp_path, writer_context):
    for attempt_number in range(3):
        context = writer_context(bounded=False)
        context.attempt_number, context.has_run = attempt_number, attempt_number > 0
        writer = TextFileSink(tmp_path / "out").create_writer(context)
        writer.write_batch(RecordBatch.from_rows([attempt_number]), 0)
        writer.close()
    assert (tmp_path / "out").read_text() == "0\n1\n2\n"


@pytest.mark.parametrize("checkpointed", [False, True])
def test_restarted_sink_does_not_overwrite_an_existing_file_that_it_did_not_write(
    tmp_path, writer_context, checkpointed
):
    (tmp_path / "out").write_text("old")
    context = writer_context(bounded=False, checkpointed=checkpointed)
    context.attempt_number = 1  # attempt 0 failed before processing records
    with pytest.raises(OutputError, match="out already exists"):
        TextFileSink(tmp_path / "out").create_writer(context)
    assert (tmp_path / "out").read_text() == "old"


def test_writer_that_is_closed_before_processing_starts_creates_no_file(tmp_path, writer_context):
    for _ in range(2):
        TextFileSink(tmp_path / "out").create_writer(writer_context(bounded=False)).close()
    assert visible(tmp_path) == hidden(tmp_path) == []


def test_restart_creates_new_file_if_file_system_cannot_append(writer_context):
    directory = f"memory://{uuid.uuid4()}"
    for attempt_number in range(2):
        context = writer_context(bounded=False)
        context.attempt_number, context.has_run = attempt_number, attempt_number > 0
        writer = TextFileSink(f"{directory}/out").create_writer(context)
        writer.write_batch(RecordBatch.from_rows([attempt_number]), 0)
        writer.flush(True)
        writer.close()
    assert [info.path.rpartition("/")[2] for info in fs.list_files(directory)] == ["out", "out.1"]


def test_an_empty_stream_writes_an_empty_file(tmp_path, writer_context):
    write(TextFileSink(tmp_path / "deep" / "out"), writer_context())
    assert (tmp_path / "deep" / "out").read_text() == ""


def test_existing_file_is_replaced_only_if_overwrite_is_enabled(tmp_path, writer_context):
    (tmp_path / "out").write_text("old")
    with pytest.raises(OutputError, match="out already exists") as raised:
        write(TextFileSink(tmp_path / "out"), writer_context(), "a")
    assert "overwrite=True" in raised.value.hint
    assert (tmp_path / "out").read_text() == "old"
    write(TextFileSink(tmp_path / "out", overwrite=True), writer_context(), "a")
    assert (tmp_path / "out").read_text() == "a\n"
    with pytest.raises(OutputError, match="already exists"):
        write(TextFileSink(tmp_path / "out"), writer_context(0, 2), "a")
    write(TextFileSink(tmp_path / "out", overwrite=True), writer_context(0, 2), "a")
    assert visible(tmp_path / "out") == ["1"]
    with pytest.raises(OutputError, match="a directory with that name exists"):
        write(TextFileSink(tmp_path / "out", overwrite=True), writer_context(), "a")


@pytest.mark.parametrize("bounded", [True, False])
@pytest.mark.parametrize("parallelism", [1, 2])
def test_named_pipe_is_written_in_place(tmp_path, writer_context, bounded, parallelism):
    path = tmp_path / "pipe"
    os.mkfifo(path)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    sink = TextFileSink(path, overwrite=True)
    for index in range(parallelism):
        context = writer_context(index, parallelism, bounded=bounded, checkpointed=True)
        write(sink, context, f"from {index}")
    assert os.read(reader, 100).decode() == "from 0\nfrom 1\n"[: 7 * parallelism]
    os.close(reader)
    assert path.is_fifo() and list(tmp_path.iterdir()) == [path] and sink.target is None


@pytest.mark.parametrize("directory", ["", "memory://"])
@pytest.mark.parametrize("checkpoints", [0, 2])
def test_commit_fails_instead_of_overwriting_a_file_created_by_another_writer(
    tmp_path, writer_context, directory, checkpoints
):
    path = f"{directory or tmp_path}/{uuid.uuid4()}/out"
    sink = TextFileSink(path)
    writer = sink.create_writer(writer_context(checkpointed=checkpoints > 0))
    for _ in range(1 + checkpoints):
        writer.write_batch(RecordBatch.from_rows(["ours"]), 0)
        writer.flush(False)
    writer.flush(True)
    results = writer.prepare_commit()
    fs.write_durably(path, lambda file: file.write(b"theirs"))
    with pytest.raises(OutputError, match="created by another writer") as raised:
        sink.create_committer().commit(results)
    assert raised.value.suppresses_restarts
    writer.close()
    contents = []
    for location in (path, raised.value.detail.rpartition(" ")[2]):
        with fs.open_input(location) as file:
            contents.append(file.read())
    assert contents == [b"theirs", b"ours\n" * (1 + checkpoints)]


def test_first_write_fails_instead_of_overwriting_a_file_created_in_the_meantime(
    tmp_path, writer_context
):
    writer = TextFileSink(tmp_path / "out").create_writer(writer_context(bounded=False))
    (tmp_path / "out").write_text("theirs")
    with pytest.raises(OutputError, match="already exists"):
        writer.write_batch(RecordBatch.from_rows(["ours"]), 0)
    writer.close()
    assert (tmp_path / "out").read_text() == "theirs"


def test_output_of_earlier_attempt_is_replaced(tmp_path, writer_context):
    """A bounded part of an unbounded job commits, then restarts without a checkpoint."""
    for number in range(2):
        context = writer_context()
        context.has_run = number > 0
        write(TextFileSink(tmp_path / "out"), context, number)
    assert (tmp_path / "out").read_text() == "1\n"


def test_overwrite_removes_files_left_by_an_earlier_run_with_higher_parallelism(
    tmp_path, writer_context
):
    for index in range(3):
        write(TextFileSink(tmp_path / "out"), writer_context(index, 3), "old")
    sink = TextFileSink(tmp_path / "out", overwrite=True)
    for index in range(2):
        write(sink, writer_context(index, 2), "new")
    assert visible(tmp_path / "out") == ["1", "2"]


class Job:
    """A simulated job that restores a sink from its checkpoints at any parallelism."""

    def __init__(self, sink, **options):
        self.sink = sink
        self.options = {"checkpointed": True, **options}
        self.state = []
        self.checkpoint_id = None
        self.writers = []
        self.attempts = 0

    def start(self, parallelism):
        for writer in self.writers:
            writer.close()
        if self.checkpoint_id is not None:
            self.sink.clean_up("job-sink", self.state, lambda _: False)
        share = -(-len(self.state) // parallelism)
        self.attempts += 1
        self.writers = [
            self.sink.create_writer(
                self._context(index, parallelism), self.state[index * share : (index + 1) * share]
            )
            for index in range(parallelism)
        ]

    def _context(self, index, parallelism):
        context = self.options["context"](
            index,
            parallelism,
            attempt=f"{self.attempts}-{index}",
            restored=self.checkpoint_id,
            **{name: value for name, value in self.options.items() if name != "context"},
        )
        context.attempt_number, context.has_run = self.attempts - 1, self.attempts > 1
        return context

    def write(self, text):
        for index, writer in enumerate(self.writers):
            writer.write_batch(RecordBatch.from_rows([f"{text}{index}"]), 0)

    def checkpoint(self, end=False):
        for writer in self.writers:
            writer.flush(end)
        committables = [
            committable for writer in self.writers for committable in writer.prepare_commit()
        ]
        self.state = [state for writer in self.writers for state in writer.snapshot_state(1)]
        self.checkpoint_id = (self.checkpoint_id or 0) + 1
        assert not self.sink.create_committer().commit(committables)


def text_below(path):
    files = [path] if path.is_file() else sorted(path.iterdir())
    return {file.name: file.read_text().split() for file in files}


@pytest.mark.parametrize(
    ("parallelism", "expected"),
    [
        ((1, 1, 1), {"out": ["a0", "b0", "c0"]}),
        ((2, 2, 2), {"1": ["a0", "b0", "c0"], "2": ["a1", "b1", "c1"]}),
        ((1, 2, 1), {"out": ["a0", "b0", "b1", "c0"]}),
        ((2, 1, 2), {"1": ["a0", "a1", "b0", "c0"], "2": ["c1"]}),
    ],
)
def test_final_output_contains_the_checkpointed_records_from_before_each_restart(
    tmp_path, writer_context, parallelism, expected
):
    job = Job(TextFileSink(tmp_path / "out"), context=writer_context)
    job.start(parallelism[0])
    job.write("lost, before any checkpoint")
    for letter, subtasks in zip("abc", parallelism, strict=True):
        job.start(subtasks)
        job.write(letter)
        assert visible(tmp_path) == []
        job.checkpoint(end=letter == "c")
        if letter != "c":
            job.write("lost")
    for writer in job.writers:
        writer.close()
    assert text_below(tmp_path / "out") == expected
    job.sink.clean_up("job-sink", [], lambda _: False)
    assert visible(tmp_path) == ["out"] and not hidden(tmp_path)


def start_from(state, path, writer_context):
    """Create a writer for another job, restored from the first job's checkpoint."""
    context = writer_context(checkpointed=True, restored=1)
    context.sink_id = f"{path.name}-sink"
    return TextFileSink(path).create_writer(context, state)


def test_multiple_jobs_can_restore_from_same_checkpoint(tmp_path, writer_context):
    first = Job(TextFileSink(tmp_path / "first"), context=writer_context)
    first.start(1)
    first.write("a")
    first.checkpoint()
    first.write("lost")
    first.writers[0].close()
    left = hidden(tmp_path)
    for name in ("second", "third"):
        writer = start_from(first.state, tmp_path / name, writer_context)
        writer.write_batch(RecordBatch.from_rows(["b"]), 0)
        writer.flush(True)
        assert not TextFileSink(tmp_path / name).create_committer().commit(writer.prepare_commit())
        writer.close()
        assert (tmp_path / name).read_text() == "a0\nb\n"
        assert hidden(tmp_path) == left


def test_restore_fails_job_if_in_progress_file_is_missing(tmp_path, writer_context):
    first = Job(TextFileSink(tmp_path / "first"), context=writer_context)
    first.start(1)
    first.write("a")
    first.checkpoint()
    state = first.state
    first.checkpoint(end=True)  # renames the file to its final name
    with pytest.raises(
        StateError, match=r"output file .*inprogress.* refers to no longer exists"
    ) as raised:
        start_from(state, tmp_path / "second", writer_context)
    assert raised.value.suppresses_restarts
    assert visible(tmp_path) == ["first"] and not hidden(tmp_path)


@pytest.mark.parametrize(
    ("parallelism", "expected"),
    [
        ((1, 1), {"out": {"out": ["a0", "b0"]}}),
        ((2, 2), {"out": {"1": ["a0", "b0"], "2": ["a1", "b1"]}}),
        ((1, 2), {"out": {"out": ["a0"]}, "out.1-job": {"1": ["b0"], "2": ["b1"]}}),
        ((2, 1), {"out": {"1": ["a0"], "2": ["a1"]}, "out.1-job": {"out.1-job": ["b0"]}}),
    ],
)
def test_unbounded_output_is_truncated_to_checkpoint_on_restore(
    tmp_path, writer_context, parallelism, expected
):
    job = Job(TextFileSink(tmp_path / "out"), context=writer_context, bounded=False)
    for _ in range(2):
        job.start(parallelism[0])
        job.write("a")
    job.checkpoint()
    job.write("lost")
    zombies, job.writers = job.writers, []
    for _ in range(2):
        job.start(parallelism[1])
        job.write("b")
        for writer in zombies:
            writer.write_batch(RecordBatch.from_rows(["late"]), 0)
    for writer in [*job.writers, *zombies]:
        writer.close()
    assert {name: text_below(tmp_path / name) for name in visible(tmp_path)} == expected
    assert not hidden(tmp_path)


def test_jobs_restored_from_savepoint_write_separate_files(tmp_path, writer_context):
    first = Job(TextFileSink(tmp_path / "out"), context=writer_context, bounded=False)
    first.start(1)
    first.write("a")
    first.checkpoint()
    first.write("b")  # after the savepoint
    expected = {"out": ["a0", "b0", "d0"]}
    for job_id in ("second", "third"):
        state = first.state
        for attempt in range(2):  # a restart resumes that job's file
            context = writer_context(checkpointed=True, bounded=False, restored=1 + attempt)
            context.job_id, context.sink_id = job_id, f"{job_id}-sink"
            writer = TextFileSink(tmp_path / "out").create_writer(context, state)
            writer.write_batch(RecordBatch.from_rows([attempt]), 0)
            writer.flush(False)
            state = writer.snapshot_state(2)
            writer.write_batch(RecordBatch.from_rows(["lost" if attempt == 0 else "kept"]), 0)
            writer.close()
        expected[f"out.1-{job_id}"] = ["0", "1", "kept"]
    first.write("d")
    first.writers[0].close()
    contents = {name: (tmp_path / name).read_text().split() for name in visible(tmp_path)}
    assert contents == expected


def test_checkpoint_of_unbounded_output_fails_if_open_files_cannot_be_persisted(writer_context):
    context = writer_context(bounded=False, checkpointed=True)
    writer = TextFileSink(f"memory://{uuid.uuid4()}/out").create_writer(context)
    with pytest.raises(OutputError, match="an unbounded stream cannot be written to memory:"):
        writer.flush(False)
    writer.close()


def test_checkpoint_closes_files_if_the_file_system_cannot_persist_open_files(writer_context):
    directory = f"memory://{uuid.uuid4()}"
    job = Job(TextFileSink(f"{directory}/out"), context=writer_context)
    job.start(1)
    for letter in "abc":
        job.write(letter)
        job.checkpoint()
    job.write("lost")
    job.start(1)
    job.write("d")
    job.checkpoint(end=True)
    job.sink.clean_up("job-sink", [], lambda _: False)
    [info] = fs.list_files(directory)
    assert fs.open_input(info.path).read() == b"a0\nb0\nc0\nd0\n"
    assert fs.names(directory) == ["out"]


def test_typed_records_are_formatted_as_in_java(tmp_path, writer_context):
    write(TextFileSink(tmp_path / "out"), writer_context(input_type=PAIR), ("a", 1))
    assert (tmp_path / "out").read_text() == "(a,1)\n"


def test_csv_sink_writes_rows(tmp_path, writer_context):
    rows = [("a", 1), Row("b c", None), [1.5, True], "x"]
    write(CsvFileSink(tmp_path / "out"), writer_context(), *rows)
    assert (tmp_path / "out").read_text() == "a,1\nb c,\n1.5,True\nx\n"
    typed = Types.TUPLE([Types.DOUBLE(), Types.BOOLEAN()])
    sink = CsvFileSink(tmp_path / "typed", False, "|", ";")
    write(sink, writer_context(input_type=typed), (1e10, True), (None, False))
    assert (tmp_path / "typed").read_text() == "1.0E10;true|;false|"


def test_csv_sink_writes_columnar_batches(tmp_path, writer_context):
    columns = pa.record_batch([pa.array(["a", None, 'q"']), pa.array([1, 2, None])], ["f0", "f1"])
    for part, expected in ((columns.slice(0, 2), "a,1\n,2\n"), (columns, 'a,1\n,2\nq",\n')):
        batch = RecordBatch.from_columns(part, PAIR)
        sink = CsvFileSink(tmp_path / "out", overwrite=True)
        writer = sink.create_writer(writer_context(input_type=PAIR))
        writer.write_batch(batch, 0)
        writer.flush(True)
        sink.create_committer().commit(writer.prepare_commit())
        writer.close()
        assert (tmp_path / "out").read_text() == expected


def test_text_sink_writes_to_fsspec_file_system(writer_context):
    import fsspec

    memory = fsspec.filesystem("memory")
    try:
        write(TextFileSink("memory://out/x"), writer_context(), "a")
        assert memory.cat("/out/x") == b"a\n"
        assert memory.ls("/out", detail=False) == ["/out/x"]
    finally:
        memory.rm("/out", recursive=True)
