"""A stateful exactly-once job on YARN, whose input the test feeds between faults."""

from __future__ import annotations

import re
import subprocess
import uuid
from collections.abc import Sequence
from contextlib import suppress

import psutil
from company import JOB_SIZES, application_of, succeeded
from hadoop import User, wait_until

#: The word that identifies each process in its command line.
JVM = "com.anaconda.skein.ApplicationMaster"
SUPERVISOR = "flowyarn_engine.entrypoint.yarn.supervisor"
JOB_MANAGER = "flowyarn_engine.entrypoint.yarn.job_manager"
TASK_MANAGER = "flowyarn_engine.entrypoint.yarn.task_manager"

PROGRAM = """
import sys
from flowyarn.common import Duration, Encoder, Types, WatermarkStrategy
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors import file_system as fs

directory, name = sys.argv[1:]
lines = fs.StreamFormat.text_line_format()
source = fs.FileSource.for_record_stream_format(lines, directory + "/in")
sink = fs.FileSink.for_row_format(directory + "/out", Encoder.simple_string_encoder())
env = StreamExecutionEnvironment.get_execution_environment()
env.enable_checkpointing(500)
(
    env.from_source(
        source.monitor_continuously(Duration.of_millis(200)).build(),
        WatermarkStrategy.no_watermarks(),
        "in",
    )
    .map(lambda line: (int(line), 1))
    .key_by(lambda pair: pair[0] % 3)
    .reduce(lambda total, pair: (pair[0], total[1] + 1))
    .map(lambda pair: "%d,%d" % pair, Types.STRING())
    .sink_to(sink.with_rolling_policy(fs.RollingPolicy.on_checkpoint_rolling_policy()).build())
)
env.execute(name)
"""


class Ledger:
    """A job that emits each input number with the running count of its key.

    Args:
        user: The user who runs the job.
        command: The `flow` command that starts its cluster.
        sizes: The flags that size the containers.
    """

    def __init__(
        self,
        user: User,
        command: Sequence[str] = ("run", "-d", "-m", "yarn-cluster"),
        sizes: Sequence[str] = JOB_SIZES,
    ):
        self._user, self._command, self._sizes = user, command, sizes
        self._files = user.hadoop.filesystem
        self._directory = user.new_url()
        self._count = 0
        self.name = f"ledger-{uuid.uuid4().hex[:8]}"
        self.arguments = [self._directory, self.name]
        self.application_id = ""
        (user.work / "ledger.py").write_text(PROGRAM)
        self._files.makedirs(f"{self._directory}/in")
        self._files.client.set_owner(self._files._strip_protocol(self._directory), user.name)

    def run(self, *options: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        """Start the job in a new application."""
        flags = (*self._sizes, *options)
        result = self._user.flow(*self._command, *flags, "ledger.py", *self.arguments)
        assert result.returncode == code, result.stdout + result.stderr
        if code == 0:
            self.application_id = application_of(result.stdout)
        return result

    def processes(self, role: str) -> list[psutil.Process]:
        """Return the application's processes in a role."""
        return self._user.hadoop.processes(self.application_id, role)

    def process(self, role: str) -> psutil.Process:
        [process] = self.processes(role)
        return process

    def feed(self) -> None:
        """Add a file with 30 numbers to the input."""
        numbers = range(self._count, self._count + 30)
        with self._files.open(f"{self._directory}/next", "wb") as file:
            file.write("".join(f"{number}\n" for number in numbers).encode())
        self._files.mv(f"{self._directory}/next", f"{self._directory}/in/{self._count}")
        self._count = numbers.stop

    def make_progress(self) -> None:
        """Feed more input, and wait until all input is committed."""
        self.feed()
        wait_until(lambda: len({row[0] for row in self._rows()}) == self._count, "the output")

    def survive(self, role: str) -> None:
        """Kill a process while input is in flight, and wait for new output."""
        self.feed()
        self.process(role).kill()
        self.make_progress()

    def wait_until_gone(self) -> None:
        wait_until(lambda: not self._user.hadoop.processes(self.application_id), "the containers")

    def check(self) -> None:
        """Assert that every number is in the output once, and that no count was lost."""
        self.make_progress()
        rows = self._rows()
        assert sorted(number for number, _ in rows) == list(range(self._count))
        for key in range(3):
            counts = sorted(count for number, count in rows if number % 3 == key)
            assert counts == list(range(1, self._count // 3 + 1))

    def finish(self) -> None:
        """Check the output, cancel the job, and wait for the end of its application."""
        self.check()
        target = ("-yid", self.application_id)
        [job_id] = re.findall("[0-9a-f]{32}", succeeded(self._user.flow("list", *target)))
        succeeded(self._user.flow("cancel", *target, job_id))
        assert self._user.hadoop.wait_for_state(self.application_id)["finalStatus"] == "KILLED"

    def _rows(self) -> list[tuple[int, ...]]:
        while True:
            with suppress(FileNotFoundError):  # the sink has renamed a file meanwhile
                paths = self._files.find(f"{self._directory}/out")
                visible = [path for path in paths if "/." not in path and "/_" not in path]
                lines = b"".join(map(self._files.cat_file, visible)).split()
                return [tuple(map(int, line.split(b","))) for line in lines]
