"""CPU time, latency and memory of Kafka-to-Kafka jobs, on a backlog and at steady rates."""

from __future__ import annotations

import gc
import statistics
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from string import Template

from confluent_kafka import Producer
from kafka_server import KafkaServer
from processes import await_condition

from benchmarks import measure, systems
from benchmarks.options import Options
from benchmarks.results import (
    BYTEWAX,
    FLINK,
    FLOWYARN,
    OVERLOADED,
    PYFLINK,
    WRONG,
    BenchmarkError,
    Section,
    Series,
)

from . import contenders, inputs
from .contenders import Contender, Request
from .inputs import Input, Message, MissingResultError, Result, WrongResultError

RATES = (1_000, 20_000)
_CHECKPOINT_INTERVAL_S = 5
#: A round contains a whole number of windows and checkpoint intervals.
_ROUND_S = 10
#: A job is overloaded if results are missing this long after its last input.
_GRACE_S = 5
#: The event-time rate of a backlog, and the size of the run that measures the cost of startup.
_BACKLOG_RATE, _TINY_BACKLOG = 10_000, 1_000
#: The defaults of the Java client send small batches, which would put Flink at a disadvantage.
_PRODUCER = {"linger.ms": "5", "batch.size": "262144"}
#: Flink's default of one hour exceeds the limit of the brokers.
_TRANSACTIONS = {"transaction.timeout.ms": "900000"}
_COMPRESSION = {"compression.type": "lz4"}
#: The contender that runs spending_msgspec.py. It takes turns with the systems of spending.py.
MSGSPEC = "flowyarn with msgspec"

_MAX_P99_MS = 250


@dataclass(frozen=True)
class _Job:
    """A job, and the systems that run it.

    Attributes:
        script: The SQL file in jobs/. None stands for spending.py.
        warm_up_s: The time for which a steady rate is applied before the first round.
        flink_options: Tuning for Flink only.
        max_ratio: The target for the CPU time on a backlog, relative to Flink.
        variant: The end of the case names of a variant, which is measured only on a backlog.
        is_secure: Whether the job uses TLS and a password, and all messages are compressed.
    """

    name: str
    create_input: inputs.InputFactory
    script: str | None = None
    format: str = "json"
    systems: tuple[str, ...] = (FLOWYARN, FLINK)
    warm_up_s: int = 15
    flink_options: Mapping[str, str] = field(default_factory=dict)
    max_ratio: float = 0.6
    variant: str = ""
    is_exactly_once: bool = False
    is_secure: bool = False

    def backlog_case(self) -> str:
        return f"{self.name}, backlog {self.variant}".rstrip()

    def steady_case(self, rate: int) -> str:
        return f"{self.name}, {rate:,} records/s"


_JOBS: dict[str, _Job] = {
    # The first timers fire after 32 seconds, and the state grows until then.
    "functions": _Job(
        "Python functions",
        inputs.SpendingInput,
        systems=(FLOWYARN, FLINK, PYFLINK, BYTEWAX),
        warm_up_s=33,
        max_ratio=2.6,  # 0.6 of version 0.1.0, which needed 4.3 times Flink's CPU time
    ),
    "json": _Job("SQL on JSON", inputs.RevenueInput, "revenue.sql"),
    "avro": _Job("SQL on Avro", inputs.AvroRevenueInput, "revenue.sql", "avro"),
    "debezium": _Job(
        "Debezium join",
        inputs.OrdersInput,
        "order_totals.sql",
        "debezium-json",
        flink_options={
            "table.exec.mini-batch.enabled": "true",
            "table.exec.mini-batch.allow-latency": "100 ms",
            "table.exec.mini-batch.size": "5000",
        },
    ),
}
_MAIN_CASES = tuple(_JOBS)
for _case in ("functions", "json"):
    _compared = replace(_JOBS[_case], systems=(FLOWYARN, FLINK))
    _JOBS[f"{_case}-exactly-once"] = replace(
        _compared, variant="with exactly-once output", is_exactly_once=True
    )
    _JOBS[f"{_case}-tls"] = replace(_compared, variant="with TLS and LZ4", is_secure=True)


def run(options: Options, selection: str = "jobs") -> Iterator[Series]:
    """Measure the "jobs" on a backlog and at each steady rate, or their "variants" on a backlog."""
    variants = [case for case in _JOBS if case not in _MAIN_CASES]
    for case in options.cases(variants if selection == "variants" else _MAIN_CASES):
        job = _JOBS[case]
        if not (names := options.included(*job.systems)):
            continue
        systems.install(names)
        if case == "functions" and FLOWYARN in names:
            names.insert(1, MSGSPEC)
        # A new broker frees the disk space of the previous job's topics.
        with systems.kafka_broker() as broker, ExitStack() as stack:
            trial = _Trial(job, broker, options)
            running = {name: stack.enter_context(closing(_start(name, job))) for name in names}
            yield from with_msgspec_cases(list(trial.measure(running)))


def with_msgspec_cases(results: Sequence[Series]) -> Iterator[Series]:
    """Report the runs with msgspec as a separate job of flowyarn, with a copy of Flink's runs."""
    yield from (series for series in results if series.system != MSGSPEC)
    msgspec_cases = {series.case for series in results if series.system == MSGSPEC}
    for series in results:
        if series.case in msgspec_cases and series.system in (MSGSPEC, FLINK):
            job, load = series.case.split(", ")
            system = FLOWYARN if series.system == MSGSPEC else FLINK
            yield replace(series, case=f"{job} with msgspec, {load}", system=system)


def missed_targets(section: Section, *_: str) -> Iterator[str]:
    """Yield each measured job that needs too much CPU or whose latency is too high."""
    cpu_ratios, core_ratios = section.ratios(FLINK, "cpu"), section.ratios(FLINK, "cores")

    def median(case: str, metric: str) -> float:
        series = section.find(case, FLOWYARN)
        return (series and series.median(metric)) or 0

    for name in _MAIN_CASES:
        job = _JOBS[name]
        if (ratio := cpu_ratios.get(case := job.backlog_case(), 0)) > job.max_ratio:
            yield f"{case} needs {ratio:.2f} times Flink's CPU (max {job.max_ratio})"
        if (ratio := core_ratios.get(case := job.steady_case(min(RATES)), 0)) > 1:
            yield f"{case} needs {ratio:.2f} times Flink's CPU (max 1)"
        for case in map(job.steady_case, RATES):
            if (series := section.find(case, FLOWYARN)) and series.error == OVERLOADED:
                yield f"{case}: flowyarn {OVERLOADED}"
            elif (p99_ms := median(case, "p99")) >= _MAX_P99_MS:
                yield f"{case} has a p99 latency of {p99_ms:.0f} ms (max {_MAX_P99_MS})"


def _start(system: str, job: _Job) -> Contender:
    if system == FLINK:
        return contenders.flink(job.flink_options)
    if system == MSGSPEC:
        return contenders.Flowyarn("spending_msgspec.py")
    if system == PYFLINK:
        return contenders.pyflink()
    return contenders.Bytewax() if system == BYTEWAX else contenders.Flowyarn()


@contextmanager
def _recording_errors(series: Series) -> Iterator[None]:
    try:
        yield
    except WrongResultError as error:
        series.error = f"{WRONG}{error}"
    except BenchmarkError as error:
        series.error = str(error)


def _security(broker: KafkaServer) -> dict[str, str]:
    """Return the Java client's properties for the listener with TLS, which flowyarn translates."""
    secure = broker.secure
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    login = f'username="{secure["sasl.username"]}" password="{secure["sasl.password"]}"'
    return {
        "security.protocol": secure["security.protocol"],
        "sasl.mechanism": secure["sasl.mechanism"],
        "sasl.jaas.config": f"{module} required {login};",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": secure["ssl.ca.location"],
    }


class _Trial:
    """The measurements of one job."""

    def __init__(self, job: _Job, broker: KafkaServer, options: Options) -> None:
        self._job, self._broker, self._options = job, broker, options
        self._servers = broker.secure["bootstrap.servers"] if job.is_secure else broker.address
        self._consumer_properties = _security(broker) if job.is_secure else {}
        compression = _COMPRESSION if job.is_secure else {}
        transactions = _TRANSACTIONS if job.is_exactly_once else {}
        self._producer_properties = (
            _PRODUCER | self._consumer_properties | compression | transactions
        )
        settings = {"linger.ms": 5, "enable.idempotence": True, "log_level": 0, **compression}
        self._producer = Producer({"bootstrap.servers": broker.address, **settings})
        self._customers = self._backlog_topic(inputs.customer_snapshot())

    def measure(self, running: Mapping[str, Contender]) -> Iterator[Series]:
        """Measure every system at the steady rates and on a backlog."""
        self._warm_up(running)
        # The steady rates are first, because a JVM keeps the memory that a backlog needed.
        steady = []
        for rate in () if self._job.variant else RATES:
            duration_s = self._warm_up_s + self._options.rounds * _ROUND_S
            source = self._job.create_input(rate * duration_s, rate)
            for name, contender in running.items():
                steady.append(Series(self._job.steady_case(rate), name))
                with _recording_errors(steady[-1]):
                    self._measure_steady(contender, source, rate, steady[-1])
        yield from self._measure_backlog(running)
        yield from steady

    @property
    def _warm_up_s(self) -> int:
        return 5 if self._options.quick else self._job.warm_up_s

    def _backlog_size(self, system: str) -> int:
        size = 20_000 if self._options.quick else 1_000_000
        return size // 5 if system == PYFLINK else size

    def _warm_up(self, running: Mapping[str, Contender]) -> None:
        """Run the job twice in each JVM to trigger JIT compilation."""
        for name, contender in running.items():
            if isinstance(contender, contenders.Jvm):
                source = self._job.create_input(self._backlog_size(name) // 5, _BACKLOG_RATE)
                topic = self._backlog_topic(source.messages)
                for _ in range(2):
                    with self._request(topic, is_bounded=True) as request:
                        contender.run_bounded(request)

    def _measure_backlog(self, running: Mapping[str, Contender]) -> Iterable[Series]:
        """Measure the CPU microseconds per record, with the systems taking turns."""
        case = self._job.backlog_case()
        results = [Series(case, name, {"cpu": []}, self._backlog_size(name)) for name in running]
        sizes = {_TINY_BACKLOG, *(series.records for series in results)}
        sources = {size: self._job.create_input(size, _BACKLOG_RATE) for size in sizes}
        topics = {size: self._backlog_topic(source.messages) for size, source in sources.items()}

        def cpu_s(series: Series, size: int) -> float:
            with self._request(topics[size], is_bounded=True) as request:
                seconds = running[series.system].run_bounded(request)
            if size == series.records and not series.is_checked:
                sources[size].verify(self._read(request.output), is_bounded=True)
                series.is_checked = True
            return seconds

        for _ in range(self._options.rounds):
            for series in (series for series in results if not series.error):
                with _recording_errors(series):
                    extra_s = cpu_s(series, series.records) - cpu_s(series, _TINY_BACKLOG)
                    series.values["cpu"].append(extra_s / (series.records - _TINY_BACKLOG) * 1e6)
        return results

    def _measure_steady(
        self, contender: Contender, source: Input, rate: int, series: Series
    ) -> None:
        """Add the cores in use, the p99 latency in milliseconds and the memory in MiB."""
        # A garbage collection of the messages would stall the producer, which counts as latency.
        gc.freeze()
        topic = self._broker.new_topic(inputs.STEADY_PARTITIONS)
        first, per_round = rate * self._warm_up_s, rate * _ROUND_S
        series.records, series.values = len(source.messages), {"cores": [], "p99": [], "memory": []}
        with (
            self._request(topic, is_bounded=False) as request,
            contender.run_unbounded(request) as pid,
        ):
            # Shows that the job is running and that its checkpoints work.
            await_condition(lambda: contender.has_checkpoint(request), pause_s=0.1)
            start_s = time.time()

            def feed(indexes: range) -> float:
                """Send messages on schedule, and return the cores that the job used meanwhile."""
                begin_s, begin_cpu_s = time.time(), measure.cpu_s(pid)
                for index in indexes:
                    if index % (rate // 1000) == 0:
                        time.sleep(max(0.0, start_s + index / rate - time.time()))
                        self._producer.poll(0)
                    self._send(topic, inputs.STEADY_PARTITIONS, source.messages[index])
                return (measure.cpu_s(pid) - begin_cpu_s) / (time.time() - begin_s)

            feed(range(first))
            cores = [feed(range(i, i + per_round)) for i in range(first, series.records, per_round)]
            self._flush()
            memory_mib = measure.memory_mib(pid)
            time.sleep(_GRACE_S)
        try:
            causes = source.verify(self._read(request.output), is_bounded=False)
        except MissingResultError:
            series.error = OVERLOADED
            return
        # From the scheduled time, so that a stalled producer cannot hide a delay.
        latencies_ms = [
            append_time_ms - (start_s * 1000 + index * 1000 // rate)
            for index, append_time_ms in causes
            if index >= first
        ]
        series.is_checked = True
        p99_ms = statistics.quantiles(latencies_ms, n=100)[-1]
        series.values = {"cores": cores, "p99": [p99_ms], "memory": [memory_mib]}

    @contextmanager
    def _request(self, topic: str, is_bounded: bool) -> Iterator[Request]:
        """Create the output topic and the checkpoint directory of a run."""
        output = self._broker.new_topic(
            inputs.BACKLOG_PARTITIONS, **{"message.timestamp.type": "LogAppendTime"}
        )
        with tempfile.TemporaryDirectory() as checkpoints:
            yield Request(
                statements=self._statements(topic, output, is_bounded),
                servers=self._servers,
                input=topic,
                output=output,
                is_bounded=is_bounded,
                is_exactly_once=self._job.is_exactly_once,
                consumer=self._consumer_properties,
                producer=self._producer_properties,
                checkpoints=checkpoints,
                checkpoint_interval_s=_CHECKPOINT_INTERVAL_S,
                configuration={
                    "parallelism.default": str(contenders.PARALLELISM),
                    "execution.checkpointing.interval": f"{_CHECKPOINT_INTERVAL_S} s",
                    "execution.checkpointing.dir": f"file://{checkpoints}",
                    "restart-strategy.type": "none",
                },
            )

    def _statements(self, topic: str, output: str, is_bounded: bool) -> list[str]:
        if not self._job.script:
            return []
        servers = {"properties.bootstrap.servers": self._servers}
        source = {"connector": "kafka", "scan.startup.mode": "earliest-offset", **servers}
        source["scan.bounded.mode"] = "latest-offset" if is_bounded else "unbounded"
        source |= {f"properties.{key}": value for key, value in self._consumer_properties.items()}
        sink = {"connector": "upsert-kafka", "topic": output, **servers}
        sink |= {"key.format": "json", "value.format": "json"}
        sink |= {f"properties.{key}": value for key, value in self._producer_properties.items()}
        if self._job.is_exactly_once:
            sink["sink.delivery-guarantee"] = "exactly-once"
            sink["sink.transactional-id-prefix"] = output
        values = dict(
            input=topic,
            customers=self._customers,
            format=self._job.format,
            source_options=", ".join(f"'{key}' = '{value}'" for key, value in source.items()),
            sink_options=", ".join(f"'{key}' = '{value}'" for key, value in sink.items()),
        )
        # An option may contain a semicolon, so the script is split first.
        statements = (contenders.JOBS / self._job.script).read_text().split(";")[:-1]
        return [Template(statement).substitute(values) for statement in statements]

    def _backlog_topic(self, messages: Iterable[Message]) -> str:
        topic = self._broker.new_topic(inputs.BACKLOG_PARTITIONS)
        for index, message in enumerate(messages, 1):
            self._send(topic, inputs.BACKLOG_PARTITIONS, message)
            if index % 50_000 == 0:
                self._flush()
        self._flush()
        return topic

    def _send(self, topic: str, partitions: int, message: Message) -> None:
        partition = message.shard % partitions
        self._producer.produce(
            topic, message.value, partition=partition, timestamp=message.timestamp_ms
        )

    def _flush(self) -> None:
        if unsent := self._producer.flush(60):
            raise TimeoutError(f"the broker has not acknowledged {unsent} messages")

    def _read(self, topic: str) -> list[Result]:
        return [
            Result(message.key(), message.value(), message.timestamp()[1])
            for message in self._broker.read(topic)
        ]
