"""Tests of the interactive `flow sql` shell, in a pseudo-terminal with a terminal emulator."""

from __future__ import annotations

import re
import signal
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from processes import await_condition
from standalone import StandaloneCluster
from terminal import Terminal

from flowyarn.client.connect import connect
from flowyarn.client.listener import set_listener
from flowyarn.datastream.context import ContextEnvironment, set_context
from flowyarn.tools.sql.shell import Shell

pytestmark = pytest.mark.integration

FLOW_SQL = [str(Path(sys.executable).with_name("flow")), "sql", "-t", "local"]
PROMPT = r"^Flow SQL>\Z"
UP, RIGHT, LEFT, HOME, PAGE_DOWN = "\x1b[A", "\x1b[C", "\x1b[D", "\x1b[H", "\x1b[6~"
CTRL_C, CTRL_D = "\x03", "\x04"
TABLES = """
CREATE TABLE words (word STRING) WITH (
    'connector' = 'filesystem', 'path' = 'words', 'format' = 'csv',
    'source.monitor-interval' = '50 ms');
CREATE TABLE numbers (n INT) WITH (
    'connector' = 'datagen',
    'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '2000');
CREATE TABLE endless (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '20');
CREATE TABLE nowhere (n INT) WITH ('connector' = 'blackhole');
CREATE TABLE console (n INT) WITH ('connector' = 'print');
"""
CHECKPOINTS = """
SET 'execution.checkpointing.interval' = '100 ms';
SET 'execution.checkpointing.dir' = 'checkpoints';
"""

Start = Callable[[], Terminal]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    (tmp_path / "tables.sql").write_text(TABLES)
    (tmp_path / "words").mkdir()
    with ExitStack() as terminals:

        def start_shell() -> Terminal:
            terminal = Terminal([*FLOW_SQL, "-i", "tables.sql"], tmp_path, {"HOME": str(tmp_path)})
            terminals.enter_context(closing(terminal))
            terminal.expect(PROMPT)
            return terminal

        yield start_shell


@pytest.fixture
def cluster(start_cluster: Callable[..., StandaloneCluster]) -> StandaloneCluster:
    return start_cluster(task_managers=1, slots=2)


@pytest.fixture
def remote(cluster: StandaloneCluster, tmp_path: Path) -> Iterator[Terminal]:
    """A shell that is connected to `cluster`."""
    command = [*FLOW_SQL[:2], "-m", f"localhost:{cluster.rest_port}", "-i", "tables.sql"]
    (tmp_path / "tables.sql").write_text(TABLES)
    with closing(Terminal(command, tmp_path, {"HOME": str(tmp_path)})) as terminal:
        terminal.expect(PROMPT)
        yield terminal


def job_states(cluster: StandaloneCluster) -> list[str]:
    return [job["state"] for job in connect(cluster.client_options).get("/jobs/overview")["jobs"]]


def add_words(directory: Path, name: str, *words: str) -> None:
    (directory / name).write_text("\n".join(words))
    (directory / name).rename(directory / "words" / name)


def run(shell: Terminal, text: str, expected: str = "") -> None:
    """Enter statements on an empty screen, and wait for output followed by the prompt."""
    shell.type("clear\r")
    shell.expect(rf"\A{PROMPT}")
    shell.type(f"{text}\r")
    if expected:
        shell.expect(rf"(?s:{expected}.*){PROMPT}")


def test_editor_highlights_completes_and_recalls_statements(start: Start, tmp_path: Path) -> None:
    history = tmp_path / ".flow-sql-history"
    history.touch(0o644)
    shell = start()
    shell.type("SELECT 'a;' AS\rone; -- comment\r")
    shell.expect(rf"^        > one; -- comment\n(?s:.*)\|  a; \|\n.*\n1 row in set .*\n{PROMPT}")
    colors = [shell.screen.buffer[1][x].fg for x in (10, 17)]
    assert len({"default", *colors}) == 3

    shell.type("SELECT w. FROM wor\t")
    shell.expect("FROM words$")
    shell.type(f" w{LEFT * 13}\t")
    shell.expect(r"SELECT w\.word FROM words w")
    shell.type(CTRL_C)
    shell.expect(PROMPT)

    shell.paste("SELECT 1 + 1;\nSELECT nothing;\nSELECT 3 + 3;\n")
    shell.type("\r")
    shell.expect(rf"\|      2 \|(?s:.*)error: there is no column 'nothing'(?s:.*){PROMPT}")
    assert "6 |" not in shell.transcript

    shell.type(UP * 4)
    shell.expect(r"^Flow SQL> SELECT 'a;' AS\n        > one;\Z")
    shell.type(f"{CTRL_C}help\r")
    shell.expect(rf"^Commands: help(?s:.*){PROMPT}")
    shell.type("quit\r")
    assert shell.exit_code() == 0
    assert stat.S_IMODE(history.stat().st_mode) == 0o600


@pytest.mark.extended
def test_table_mode_updates_rows_in_place(start: Start, tmp_path: Path) -> None:
    shell = start()
    add_words(tmp_path, "first", "a", "日本")
    shell.type("SELECT word, COUNT(*) AS n FROM words GROUP BY word;\r")
    shell.expect(r"^2 rows .*\nq quit")
    add_words(tmp_path, "second", "a", "a")
    shell.expect(r"^\|    a \| 3 \|\n(.*\n)+q quit")
    shell.type("q")
    shell.expect(rf"^2 rows in set, query canceled .*\n{PROMPT}")
    rows = re.findall(r"^\|.*", shell.transcript, re.MULTILINE)
    assert sorted(rows) == ["|    a | 3 |", "| word | n |", "| 日本 | 1 |"]
    shell.type(CTRL_D)
    assert shell.exit_code() == 0


@pytest.mark.extended
def test_script_with_limit_cancels_its_job_without_loading_the_editor(tmp_path: Path) -> None:
    script = f"{TABLES}{CHECKPOINTS}SELECT * FROM endless LIMIT 2; -- two\n"
    command = [sys.executable, "-X", "importtime", *FLOW_SQL]
    ended = subprocess.run(
        command, input=script, cwd=tmp_path, text=True, capture_output=True, timeout=DEADLINE_S
    )
    assert ended.returncode == 0 and ended.stdout.endswith("2 rows in set\n"), ended.stderr
    assert "prompt_toolkit" not in ended.stderr
    assert not list(tmp_path.glob("checkpoints/*/chk-*/_metadata"))


@pytest.mark.extended
def test_history_is_restored_in_the_next_session(start: Start) -> None:
    first = start()
    first.type(f"SELECT\r42;\r{CTRL_D}")
    assert first.exit_code() == 0
    second = start()
    second.type("SET 'sql-client.display.show-line-numbers' = 'true';\r")
    second.expect(f"'true';\n{PROMPT}")
    second.type(UP * 2)
    second.expect(r"^Flow SQL> SELECT\n       2> 42;\Z")


@pytest.mark.extended
def test_large_result_is_paged_and_follows_a_resize(start: Start) -> None:
    shell = start()
    run(shell, "SELECT n, REPEAT('字', 20) AS a, REPEAT('b', 40) AS b, -n AS c FROM numbers;")
    shell.expect("^Rows 1984-2000 of 2000  FINISHED")
    shell.type(HOME + PAGE_DOWN)
    shell.expect(r"^\| +18 \| +字+\.\.\. \| b+\.\.\. \| +-18 \|$(?s:.*)^Rows 18-34 of 2000")
    shell.resize(40, 24)
    shell.expect(r"^\| +18 \| +字+\.\.\. \| b+\.\.\. \|$(?s:.*)columns 1-3 of 4")
    shell.type(RIGHT)
    shell.expect("columns 2-4 of 4")
    shell.type("q")
    shell.expect(rf"-34 \|\n.*\nRows 18-34 of 2000\n2000 rows in set .*\n{PROMPT}")


@pytest.mark.extended
def test_oldest_rows_are_dropped_beyond_the_limit(start: Start) -> None:
    shell = start()
    limit = "SET 'sql-client.execution.max-table-result.rows' = '2';"
    run(shell, f"{limit} SELECT * FROM numbers;", "Older rows were dropped")
    assert re.findall(r"\| (\d+) \|", shell.transcript) == ["1999", "2000"]


@pytest.mark.extended
@pytest.mark.parametrize("mode", ["changelog", "tableau"])
def test_ctrl_c_cancels_the_query_but_not_the_shell_or_its_jobs(
    start: Start, tmp_path: Path, mode: str
) -> None:
    shell = start()
    run(shell, "INSERT INTO nowhere SELECT * FROM endless;", "Job ID")
    add_words(tmp_path, "first", "a")
    run(shell, f"SET 'sql-client.execution.result-mode' = '{mode}'; SELECT COUNT(*) FROM words;")
    shell.expect(r"^\| \+I \| +1 \|")
    add_words(tmp_path, "second", "a")
    shell.expect(r"^\| -U \| +1 \|\n\| \+U \| +2 \|")
    shell.type(CTRL_C)
    shell.expect(rf"\+U(?s:.*){PROMPT}")
    run(shell, "SHOW JOBS;", "RUNNING")
    shell.type("exit\r")
    assert shell.exit_code() == 0
    assert "canceling this shell's jobs: 1" in shell.text


@pytest.mark.extended
def test_statements_typed_after_a_query_are_not_taken_as_keys_of_its_view(start: Start) -> None:
    shell = start()
    run(shell, "SELECT * FROM endless LIMIT 2;\rSELECT\r\t'q' AS q;", r"2 rows in set \(.*\| q \|")


@pytest.mark.extended
def test_failed_query_prints_its_error_and_keeps_the_shell(start: Start) -> None:
    shell = start()
    run(shell, "SELECT CAST(CONCAT('x', CAST(n AS STRING)) AS INT) FROM numbers;", "error: ")
    assert "q quit" not in shell.transcript


@pytest.mark.extended
def test_output_of_a_background_job_appears_above_the_prompt(start: Start) -> None:
    shell = start()
    run(shell, "INSERT INTO console SELECT 7 FROM endless;", "Job ID")
    shell.type("SELECT")
    shell.expect(r"(^\+I\[7\]\n){10}Flow SQL> SELECT\Z")


@pytest.mark.extended
def test_sigterm_during_a_query_restores_the_terminal(start: Start) -> None:
    shell = start()
    shell.type("SELECT * FROM endless;\r")
    shell.expect("q quit")
    shell.process.send_signal(signal.SIGTERM)
    assert shell.exit_code() == 128 + signal.SIGTERM
    assert shell.text.endswith("SELECT * FROM endless;") and not shell.screen.cursor.hidden


@pytest.mark.extended
@pytest.mark.parametrize("is_interactive", [True, False])
def test_sigterm_prints_a_statement_that_resumes_each_job(
    start: Start, tmp_path: Path, is_interactive: bool
) -> None:
    insert = "INSERT INTO nowhere SELECT * FROM endless;"
    if is_interactive:
        shell = start()
        shell.paste(CHECKPOINTS + insert * 2)
        shell.type("\r")
    else:
        shell = Terminal([*FLOW_SQL, "-e", TABLES + CHECKPOINTS + insert * 2], tmp_path, {})
    with ExitStack() if is_interactive else closing(shell):
        shell.resize(300, 24)
        shell.expect(r"Job ID.*\nJob ID")
        checkpoints = tmp_path / "checkpoints"
        # The second checkpoint shows that the first is complete.
        await_condition(
            lambda: len({path.parent for path in checkpoints.glob("*/chk-[2-9]*")}) == 2
        )
        shell.process.send_signal(signal.SIGTERM)
        assert shell.exit_code() == 128 + signal.SIGTERM
    assert "Traceback" not in shell.transcript
    first, _ = re.findall(r"SET 'execution.state-recovery.path' = .*;", shell.transcript)
    resumed = start()
    run(resumed, first + insert, "Job ID")
    assert "error" not in resumed.text


@pytest.mark.extended
def test_limit_q_and_ctrl_c_end_the_job_on_a_cluster(
    cluster: StandaloneCluster, remote: Terminal
) -> None:
    run(remote, "SELECT * FROM endless LIMIT 2;", "2 rows in set")
    for key in ("q", CTRL_C):
        run(remote, "SELECT * FROM endless;")
        remote.expect("q quit")
        remote.type(key)
        remote.expect(rf"query canceled(?s:.*){PROMPT}")
    await_condition(lambda: job_states(cluster) == ["CANCELED"] * 3)


@pytest.mark.extended
def test_ctrl_c_before_the_result_is_displayed_cancels_the_query(
    cluster: StandaloneCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_context(ContextEnvironment(target="remote", configuration=cluster.client_options))
    try:
        shell = Shell(
            is_embedded=False,
            as_json=False,
            verbose=False,
            cluster=lambda: connect(cluster.client_options),
        )
        set_listener(shell.listener)
        monkeypatch.setattr(
            shell.listener, "submitted", lambda *_: signal.raise_signal(signal.SIGINT)
        )
        with pytest.raises(KeyboardInterrupt):
            shell.run(f"{TABLES}SELECT * FROM endless")
    finally:
        set_listener(None)
        set_context(None)
    await_condition(lambda: job_states(cluster) == ["CANCELED"])


@pytest.mark.extended
@pytest.mark.parametrize(
    ("mode", "key", "error"),
    [
        ("table", "", "lost the connection to the JobManager"),
        ("tableau", "", "lost the connection to the JobManager"),
        ("table", "q", "cannot cancel the query"),
    ],
)
def test_loss_of_the_cluster_during_a_query_is_reported_below_its_rows(
    cluster: StandaloneCluster, remote: Terminal, mode: str, key: str, error: str
) -> None:
    run(remote, f"SET 'sql-client.execution.result-mode' = '{mode}'; SELECT 7 FROM endless;")
    remote.expect(r" 7 \|$")
    cluster.job_manager.kill()
    cluster.job_manager.wait()
    remote.type(key)
    remote.expect(rf" 7 \|$(?s:.*)^error: {error}(?s:.*)may still be running(?s:.*){PROMPT}")
    run(remote, "SELECT 1;", "1 row in set")


@pytest.mark.extended
def test_error_in_a_query_is_not_attributed_to_a_running_insert(start: Start) -> None:
    shell = start()
    run(shell, "INSERT INTO nowhere SELECT * FROM endless; SELECT x FROM words;", "no column 'x'")
    assert "still running" not in shell.text
