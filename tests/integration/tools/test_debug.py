"""`flow debug` replays failed calls of user functions, for every kind of operator."""

import asyncio
import datetime
import os
import pty
import random
import re
import runpy
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import pytest
from doc_pages import file_of
from processes import await_condition
from standalone import StandaloneCluster

from flowyarn.client.failed_calls import calls_of, find_local, unpack
from flowyarn.common import Configuration, Row, Time, Types, WatermarkStrategy
from flowyarn.datastream import (
    AggregateFunction,
    AsyncDataStream,
    AsyncFunction,
    BroadcastProcessFunction,
    CoProcessFunction,
    KeyedProcessFunction,
    MapFunction,
    ProcessWindowFunction,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.connectors import NumberSequenceSource
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    ReducingStateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.window import EventTimeSessionWindows, TumblingEventTimeWindows
from flowyarn.errors import FlowyarnError
from flowyarn.records.failed_call import FailedCall
from flowyarn.table import AggregateFunction as TableAggregate
from flowyarn.table import DataTypes, StreamTableEnvironment
from flowyarn.table.udf import udaf, udf, udtf
from flowyarn.testing import CollectSink
from flowyarn.testing.failed_call_replay import create_replay
from flowyarn.tools.deployed_program import DeployedProgram
from flowyarn_engine.entrypoint.job_state import local_failed_calls

PAYMENTS = [
    {"card": f"c{n % 3}", "amount": n, "at": n * 1000, "day": datetime.date(2026, 12, 1 + n)}
    for n in range(1, 8)
] + [{"card": "c1", "amount": 0, "at": 9000, "day": None}]


class Ratio(MapFunction):
    def open(self, runtime_context):
        self.seen = []

    def map(self, value):
        value = dict(value)
        self.seen.append(value["amount"])
        return 1 / value["amount"]


class Usual(KeyedProcessFunction):
    def open(self, runtime_context):
        self.last = runtime_context.get_list_state(ListStateDescriptor("last", Types.LONG()))
        self.paid = runtime_context.get_state(ValueStateDescriptor("paid", Types.LONG()))
        self.days = runtime_context.get_map_state(
            MapStateDescriptor("days", Types.LONG(), Types.PICKLED_BYTE_ARRAY())
        )
        self.most = runtime_context.get_reducing_state(
            ReducingStateDescriptor("most", max, Types.LONG())
        )

    def process_element(self, value, ctx):
        if not value["amount"]:
            raise ValueError(self.describe_state(ctx))
        self.last.add(value["amount"])
        self.paid.update((self.paid.value() or 0) + value["amount"])
        self.days.put(value["amount"], value["day"])
        self.most.add(value["amount"])

    def describe_state(self, ctx):
        days = sorted(self.days.items())
        return f"{ctx.get_current_key()} {list(self.last.get())} {self.paid.value()} {days}"


class Unready(MapFunction):
    def open(self, runtime_context):
        self.rate = 1 / len(runtime_context.get_task_name()[:0])

    def map(self, value):
        return value


class Asked(AsyncFunction):
    async def async_invoke(self, value):
        await asyncio.sleep(0)
        return [1 / value["amount"]]


class Late(KeyedProcessFunction):
    def process_element(self, value, ctx):
        ctx.timer_service().register_event_time_timer(value["at"] + 1)

    def on_timer(self, timestamp, ctx):
        if ctx.get_current_key() == "c2":
            raise ValueError(f"{timestamp} {ctx.get_current_key()} {ctx.timestamp()}")


class Both(CoProcessFunction):
    def process_element1(self, value, ctx):
        return [value]

    def process_element2(self, value, ctx):
        return [1 / value["amount"]]


class Mean(AggregateFunction):
    def create_accumulator(self):
        return Row(total=0, count=0)

    def add(self, value, accumulator):
        return Row(total=accumulator.total + value["amount"], count=1 / value["amount"])

    def get_result(self, accumulator):
        return accumulator.total

    def merge(self, a, b):
        return a


class Spread(ProcessWindowFunction):
    def process(self, key, context, elements):
        amounts = [element["amount"] for element in elements]
        yield key, context.window().start, max(amounts) / min(amounts)


class Limits(BroadcastProcessFunction):
    descriptor = MapStateDescriptor("limits", Types.STRING(), Types.LONG())

    def process_element(self, value, ctx):
        yield value["amount"] / (ctx.get_broadcast_state(self.descriptor).get("least") or 0)

    def process_broadcast_element(self, value, ctx):
        ctx.get_broadcast_state(self.descriptor).put("least", 0)


class Sum(TableAggregate):
    def create_accumulator(self):
        return [0]

    def accumulate(self, accumulator, value):
        accumulator[0] += 1 / value

    def get_value(self, accumulator):
        return accumulator[0]


@udf(result_type=DataTypes.DOUBLE())
def part_of(amount, day):
    return float(Decimal(1) / amount)


@udtf(result_types=[DataTypes.DOUBLE()])
def parts(amount):
    yield 1 / amount


def keyed(stream):
    return stream.key_by(lambda payment: payment["card"])


def timed(stream):
    strategy = WatermarkStrategy.for_monotonous_timestamps()
    strategy = strategy.with_timestamp_assigner(lambda payment, _: payment["at"])
    return stream.assign_timestamps_and_watermarks(strategy)


def windows(stream):
    return keyed(timed(stream)).window(TumblingEventTimeWindows.of(Time.seconds(20)))


def query(text):
    def make(stream):
        t_env = StreamTableEnvironment.create(stream.get_execution_environment())
        typed = stream.map(
            lambda payment: Row(payment["amount"], payment["day"]),
            Types.ROW_NAMED(["amount", "day"], [Types.LONG(), Types.SQL_DATE()]),
        )
        t_env.create_temporary_view("payments", typed)
        t_env.create_temporary_function("part_of", part_of)
        t_env.create_temporary_function("parts", parts)
        total = udaf(Sum(), result_type=DataTypes.DOUBLE())
        t_env.create_temporary_function("total", total)
        return t_env.to_changelog_stream(t_env.sql_query(text))

    return make


def limited(stream):
    env = stream.get_execution_environment()
    limits = env.from_collection([1]).broadcast(Limits.descriptor)
    return stream.connect(limits).process(Limits())


def joined(stream):
    other = timed(stream).key_by(lambda payment: payment["card"])
    return (
        timed(stream)
        .join(other)
        .where(lambda payment: payment["card"])
        .equal_to(lambda payment: payment["card"])
        .window(EventTimeSessionWindows.with_gap(Time.seconds(20)))
        .apply(lambda left, right: left["amount"] / right["amount"])
    )


KINDS = {
    "map": lambda stream: stream.map(Ratio()),
    "lambda": lambda stream: stream.map(lambda payment: 1 / payment["amount"]),
    "builtin": lambda stream: stream.map(lambda payment: payment["day"] and "1" or "?").map(int),
    "filter": lambda stream: stream.filter(lambda payment: 1 / payment["amount"] > 0),
    "flat_map": lambda stream: stream.flat_map(lambda payment: [1 / payment["amount"]]),
    "process": lambda stream: keyed(stream).process(Usual()),
    "open": lambda stream: stream.map(Unready()),
    "async": lambda stream: AsyncDataStream.unordered_wait(stream, Asked(), Time.seconds(9), 2),
    "second input": lambda stream: stream.connect(stream).process(Both()),
    "timer": lambda stream: keyed(timed(stream)).process(Late()),
    "window": lambda stream: windows(stream).process(Spread()),
    "aggregate": lambda stream: windows(stream).aggregate(Mean()),
    "reduce": lambda stream: keyed(stream).reduce(
        lambda a, b: {**a, "amount": a["amount"] / b["amount"]}
    ),
    "join": joined,
    "broadcast": limited,
    "key": lambda stream: stream.key_by(lambda payment: 1 / payment["amount"]).map(
        lambda record: record
    ),
    "SQL function": query("SELECT part_of(amount, day) FROM payments"),
    "SQL table function": query("SELECT p FROM payments, LATERAL TABLE(parts(amount)) AS t(p)"),
    "SQL aggregate": query("SELECT total(amount) FROM payments"),
}


@pytest.fixture
def run_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("FLOW_RUN_DIR", str(tmp_path / "run"))
    return tmp_path / "run"


def calls_and_dead_letters(job: str, tmp_path: Path) -> Path:
    directory = find_local(job)
    assert directory is not None
    return unpack(local_failed_calls(directory.name) or b"", tmp_path / "calls")


def failed(kind: str, *, parallelism: int = 1, backend: str = "hashmap") -> str:
    """Run a job that fails, and return its error message."""
    configuration = Configuration()
    configuration.set_string("state.backend.type", backend)
    env = StreamExecutionEnvironment.get_execution_environment(configuration)
    env.set_parallelism(parallelism)
    KINDS[kind](env.from_collection(PAYMENTS)).print()
    with pytest.raises(FlowyarnError) as raised:
        env.execute(kind)
    return str(raised.value)


def check_fails_again(kind: str, message: str) -> FailedCall:
    """Replay a job's failed call, and check that it fails at the same line with the same
    message.
    """
    directory = find_local(kind)
    assert directory is not None, "no failed call was saved"
    call = FailedCall(calls_of(directory)[0].read_text())
    program = DeployedProgram(directory)
    with (
        pytest.raises((ArithmeticError, ValueError)) as raised,
        create_replay(call, program.graph, program.blob) as replay,
    ):
        replay.prepare()()
    assert str(raised.value) in message, "the replay raised a different error"
    if call.data["line"]:
        last = traceback.extract_tb(raised.value.__traceback__)[-1]
        assert (last.filename, last.lineno) == tuple(call.data["line"])
    return call


@pytest.mark.slow(except_for=["map", "lambda", "builtin", "filter"])
@pytest.mark.parametrize("kind", KINDS)
def test_replaying_a_failed_user_function_call_raises_the_same_error(
    kind: str, run_directory: Path
) -> None:
    check_fails_again(kind, failed(kind))


@pytest.mark.slow
def test_recording_of_a_failed_function_call_includes_rocksdb_state_at_parallelism_2(
    run_directory: Path,
) -> None:
    call = check_fails_again("process", failed("process", parallelism=2, backend="rocksdb"))
    state = {name: value for name, _, _, value in call.data["state"]}
    assert state["last"] == [1, 4, 7] and state["paid"] == 12 and state["most"] == 7
    assert call.data["key"] == "c1"


def test_recordings_of_failed_function_calls_are_accessible_only_to_their_owner(
    run_directory: Path,
) -> None:
    failed("map")
    directory = find_local("map")
    assert directory is not None
    for path in (directory.parent, *directory.rglob("*")):
        assert path.stat().st_mode & 0o077 == 0, path


@pytest.fixture
def refunds() -> str:
    """The example program from the debugging guide."""
    return file_of("operations/debugging.md", "refunds.py")


def flow(*arguments: str, stdin: str = "") -> str:
    """Run `flow` on a pseudo-terminal, type `describe_state`, and return the output."""
    terminal, its = pty.openpty()
    command = [sys.executable, "-m", "flowyarn.cli.main", *arguments]
    with subprocess.Popen(command, stdin=its, stdout=its, stderr=its) as process:
        os.close(its)
        os.write(terminal, stdin.encode())
        output = b""
        try:
            while data := os.read(terminal, 4096):
                output += data
        except OSError:  # the terminal's other end is closed
            pass
        os.close(terminal)
    assert process.returncode == 0, output.decode()
    return output.decode().replace("\r\n", "\n")


#: Failure kind -> (expression to evaluate in pdb, expected output).
ASKED = {
    "map": ("value['at'], self.seen[:3]", "(9000, [1, 2, 3])"),
    "filter": ("payment['card'], payment['at']", "('c1', 9000)"),
    "process": ("list(self.last.get()), self.paid.value()", "([1, 4, 7], 12)"),
    "second input": ("value['at'] + 1", "9001"),
    "timer": ("timestamp, ctx.get_current_key()", "(2001, 'c2')"),
    "aggregate": ("'total', accumulator.total", "('total', 12)"),
    "join": ("left['card'], right['at']", "('c1', 9000)"),
    "async": ("value['at'] + 1", "9001"),
    "SQL function": ("amount, day", "(0, None)"),
    "SQL aggregate": ("value, accumulator[0] > 2", "(0, True)"),
}


@pytest.mark.extended(except_for=["join"])
@pytest.mark.parametrize("kind", ASKED)
@pytest.mark.slow
def test_flow_debug_without_arguments_opens_pdb_at_the_failing_line(
    kind: str, run_directory: Path
) -> None:
    failed(kind)
    question, answer = ASKED[kind]
    output = flow("debug", stdin=f"p {question}\nq\n")
    file, line = re.findall(r"line +(\S+), line (\d+)", output)[0]
    assert file == __file__ and f"> {file}({line})" in output
    assert f"{answer}\n" in output.partition("(Pdb)")[2]


@pytest.mark.extended
def test_flow_debug_turns_a_failure_into_a_regression_test_that_passes_only_with_the_fix(
    run_directory: Path, tmp_path: Path, refunds: str
) -> None:
    program, test = tmp_path / "refunds.py", tmp_path / "test_refunds.py"
    program.write_text(refunds)
    first = subprocess.run([sys.executable, program], capture_output=True, text=True, check=False)
    assert "ZeroDivisionError" in first.stderr
    program.write_text("# what was deployed is another file\n" + refunds)
    output = flow("debug", "refund-alerts", stdin="p value['card'], count\nq\n")
    assert '-> yield value["card"], total / count' in output and "('4929-2', 0)" in output

    program.write_text(refunds.replace("total / count", "total / count if count else None"))
    output = flow("debug", "refund-alerts", "--mask", "card", "--test", str(test), str(program))
    assert "('card-1', None)" in output
    assert "4929" not in test.read_text(), "a customer's card"
    written = runpy.run_path(str(test))["test_refunds_process_element"]
    written()
    program.write_text(refunds)
    with pytest.raises(AssertionError, match="ZeroDivisionError") as failure:
        written()
    assert "failed_call.py" not in str(failure.getrepr()), "pytest shows flowyarn's source"


@pytest.mark.extended
def test_flow_debug_downloads_the_recording_of_a_failed_function_call_from_the_cluster(
    start_cluster: Callable[..., StandaloneCluster],
) -> None:
    cluster = start_cluster(task_managers=1, slots=2)
    environment = cluster.environment()
    KINDS["window"](environment.from_collection(PAYMENTS)).print()
    with pytest.raises(FlowyarnError, match="ZeroDivisionError"):
        environment.execute("takings")
    output = flow(
        "debug", "-m", f"localhost:{cluster.rest_port}", "takings", stdin="p sorted(amounts)\nq\n"
    )
    assert "[0, 1, 4, 7]" in output
    match = re.search(
        r"Failed calls downloaded job=\w+ by=user (\d+)", cluster.output("job_manager")
    )
    assert match is not None and int(match[1]) == os.getuid()


class Doubled(KeyedProcessFunction):
    """Fails on some multiples of 7, either before or after emitting a record."""

    def process_element(self, value, ctx):
        if value % 70 == 7:
            raise ValueError(f"no {value}")
        yield value
        if value % 70 == 14:
            yield 1 / 0


def odd(value):
    if value % 70 == 21:
        raise ValueError(value)
    return value


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_records_are_dead_lettered_exactly_once(
    seed: int, run_directory: Path, tmp_path: Path
) -> None:
    """No record is lost or duplicated when the job fails and recovers from a checkpoint."""
    rng = random.Random(seed)
    count, fails_at = 3000, rng.randrange(500, 3000)
    configuration = Configuration()
    for key, value in {
        "task.dead-letter.max-records": "1000",
        "execution.checkpointing.interval": "20 ms",
        "execution.checkpointing.dir": str(tmp_path / "checkpoints"),
        "restart-strategy.type": "fixed-delay",
        "restart-strategy.fixed-delay.delay": "1 ms",
    }.items():
        configuration.set_string(key, value)
    env = StreamExecutionEnvironment.get_execution_environment(configuration)
    env.set_parallelism(seed + 1)
    fails = tmp_path / "fails"
    fails.touch()

    def kill_once(value):
        time.sleep(0.0002)
        if value == fails_at and fails.exists():
            fails.unlink()
            if seed:  # with seed 0, the job runs in the test process
                os.kill(os.getpid(), signal.SIGKILL)
            raise SystemExit
        return value

    numbers = env.from_source(
        NumberSequenceSource(0, count - 1), WatermarkStrategy.no_watermarks(), "numbers"
    )
    stream = numbers.map(kill_once).map(odd).filter(odd).flat_map(lambda n: [odd(n)])
    doubled = stream.key_by(lambda n: n % 5).process(Doubled())
    with doubled.execute_and_collect("numbers") as results:
        came = sorted(results)
    directory = calls_and_dead_letters("numbers", tmp_path)
    dead_letters = [
        FailedCall.from_file(path) for path in calls_of(directory) if path.parent.name != "calls"
    ]
    records = sorted(call.data["arguments"][0] for call in dead_letters)
    assert records == [n for n in range(count) if n % 70 in (7, 14, 21)]
    assert came == [n for n in range(1, count) if n % 70 not in (7, 14, 21)]


class Sieve(KeyedProcessFunction):
    """Fails on some numbers and timers unless `mended` is true."""

    def __init__(self, mended):
        self.mended = mended

    def process_element(self, value, ctx):
        if value % 70 == 7 and not self.mended:
            raise ValueError(value)
        ctx.timer_service().register_event_time_timer(value + 1)
        yield value, ctx.timestamp()

    def on_timer(self, timestamp, ctx):
        if timestamp % 70 == 15 and not self.mended:
            raise ValueError(timestamp)
        yield "timer", timestamp


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_fixed_job_reprocesses_dead_letters(seed: int, run_directory: Path, tmp_path: Path) -> None:
    """Each record is processed exactly once, despite a killed process and rescaling."""
    rng = random.Random(seed)
    count, fails = 3000, tmp_path / "fails"
    strategy = WatermarkStrategy.for_monotonous_timestamps()
    strategy = strategy.with_timestamp_assigner(lambda n, _: n)

    def kill_once(value):
        time.sleep(0.0003)
        if fails.exists() and rng.random() < 0.01:
            fails.unlink()
            os.kill(os.getpid(), signal.SIGKILL)
        return value

    def job(mended, parallelism, more):
        configuration = Configuration()
        for key, value in {
            "task.dead-letter.max-records": "1000",
            "execution.checkpointing.interval": "20 ms",
            "execution.checkpointing.dir": str(tmp_path / "checkpoints"),
            "restart-strategy.type": "fixed-delay",
            "restart-strategy.fixed-delay.delay": "1 ms",
            "execution.state-recovery.ignore-unclaimed-state": "true",
            **more,
        }.items():
            configuration.set_string(key, value)
        env = StreamExecutionEnvironment.get_execution_environment(configuration)
        env.set_parallelism(parallelism)

        def sieved(value):
            if value % 70 == 21 and not mended:
                raise ValueError(value)
            return value

        numbers = env.from_source(NumberSequenceSource(0, count - 1), strategy, "numbers")
        stream = numbers.uid("numbers").map(kill_once).map(sieved).uid("sieved")
        sink = CollectSink()
        stream.key_by(lambda n: n % 5).process(Sieve(mended)).uid("sieve").sink_to(sink).uid(
            str(mended)
        )
        return env.execute_async("numbers"), sink

    first, before = job(False, seed + 1, {})
    await_condition(lambda: len(before.records) > rng.randrange(200, 3000))
    savepoint = first.stop_with_savepoint(False, str(tmp_path)).result()
    directory = calls_and_dead_letters("numbers", tmp_path)
    fails.touch()
    more = {
        "execution.state-recovery.path": savepoint,
        "execution.state-recovery.dead-letter-path": str(directory),
    }
    second, after = job(True, 3 - seed, more)
    second.get_job_execution_result().result()
    came = before.records + after.records
    assert not fails.exists(), "the job was not killed"
    assert sorted(record for record in came if record[0] != "timer") == [
        (n, n) for n in range(count)
    ]
    assert sorted(n for name, n in came if name == "timer") == list(range(1, count + 1))


class Hasty(KeyedProcessFunction):
    """Changes its state before it fails."""

    def open(self, runtime_context):
        self.seen = runtime_context.get_list_state(ListStateDescriptor("seen", Types.LONG()))

    def process_element(self, value, ctx):
        self.seen.add(value)
        if value == 5:
            raise ValueError(list(self.seen.get()))


def test_repeated_failure_records_the_state_as_it_was_before_the_function_changed_it(
    run_directory: Path,
) -> None:
    configuration = Configuration()
    configuration.set_string("restart-strategy.type", "fixed-delay")
    configuration.set_string("restart-strategy.fixed-delay.attempts", "1")
    configuration.set_string("restart-strategy.fixed-delay.delay", "1 ms")
    env = StreamExecutionEnvironment.get_execution_environment(configuration)
    env.set_parallelism(1)
    env.from_collection([1, 2, 3, 5]).key_by(lambda n: n % 2).process(Hasty()).print()
    with pytest.raises(FlowyarnError, match=re.escape("[1, 3, 5]")):
        env.execute("hasty")
    directory = find_local("hasty")
    assert directory is not None
    second, first = [FailedCall.from_file(path).data["state"][0][3] for path in calls_of(directory)]
    assert (first, second) == ([1, 3, 5], [1, 3])


OWN_CLASSES = """
from dataclasses import dataclass
from enum import Enum
from flowyarn.datastream import StreamExecutionEnvironment

class Kind(Enum):
    REFUND = 1

@dataclass
class Payment:
    kind: Kind
    amount: float

    def share(self):
        return 1 / self.amount

env = StreamExecutionEnvironment.get_execution_environment()
env.from_collection([Payment(Kind.REFUND, 0)]).map(lambda payment: payment.share()).print()
env.execute("shares")
"""


@pytest.mark.extended
def test_flow_debug_restores_records_that_are_instances_of_user_defined_classes(
    run_directory: Path, tmp_path: Path
) -> None:
    program = tmp_path / "shares.py"
    program.write_text(OWN_CLASSES)
    subprocess.run([sys.executable, program], capture_output=True, check=False)
    output = flow("debug", "shares", stdin="p self.kind\nu\np type(payment)\nq\n")
    assert "<Kind.REFUND: 1>" in output and "-> return 1 / self.amount" in output
    program.write_text(OWN_CLASSES.replace("return 1 /", "return 1 +"))
    assert "result    1" in flow("debug", "shares", str(program))
