"""Data exchange between two slot processes: CPU time per record, and GB/s.

    python benchmarks/exchange.py [--rounds 5] [--ways unix tcp tls] [--only rows|columns]

A producer process and a consumer process are each set up like a slot process, with a DataPlane.
`unix` is the transport between slots on one machine. `tls` is the transport between machines, and
`tcp` is the same without encryption. For `tls` and `tcp`, the processes have different local
addresses, so that they do not use shared memory.

Columnar batches have the schema (string key, int64, double), 32 bytes per record, and the consumer
sums one column. Row batches hold the same data as Python tuples, and the consumer sums one field.
CPU time is the user and system time of all threads of both processes, from before the first record
is emitted until the last record is read.

Columnar runs alternate with a baseline ("floor"). The baseline writes the same batches to a
blocking socket as length-prefixed Arrow IPC messages and reads them in a plain loop.
"""

from __future__ import annotations

import argparse
import gc
import os
import random
import resource
import socket
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.common.typeinfo import Types
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.graph import job_graph_pb2 as jg
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.network.elements import EndOfInput
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.certificates import issue_certificates
from flowyarn_engine.taskmanager.process.slot import GC_THRESHOLD
from flowyarn_engine.taskmanager.process.zygote_client import child_environment
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox

TYPE = Types.ROW_NAMED(["k", "ts", "v"], [Types.STRING(), Types.LONG(), Types.DOUBLE()])
_RESULT = struct.Struct("<dq")
_LENGTH = struct.Struct("<q")


def cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


#: Bind host and certificates per transport. 127.2 is 127.0.0.2 but is not detected as loopback.
WAYS: dict[str, dict[str, Any]] = {
    "unix": {"bind_host": "127.0.0.1"},
    "tcp": {"bind_host": "127.2"},
    "tls": {
        "bind_host": "127.0.0.2",
        "certificates": pb.Certificates(**vars(issue_certificates(b"s" * 32))),
    },
}


def plane(name: str, task_manager: str, work_dir: str, way: str) -> DataPlane:
    start = pb.StartSlot(
        slot_id=name,
        task_manager=task_manager,
        work_dir=work_dir,
        secret=b"s" * 32,
        epoch="1",
        **WAYS[way],
    )
    return DataPlane(start, on_error=lambda error: print(error, file=sys.stderr))


def edge() -> Any:
    return jg.JobEdge(index=0, partitioner=jg.FORWARD, buffer_timeout_ms=100)


def consume(address: Any, work_dir: str, way: str, touch: Callable[[Any], Any]) -> bytes:
    """Read all input in the consumer process; return its CPU seconds and record count, packed."""
    data_plane = plane("consumer", "elsewhere", work_dir, way)
    channel = pb.InputChannel(producer_attempt="a", edge=0, address=address)
    deployment = pb.TaskDeployment(
        attempt=pb.ExecutionAttempt(id="b"),
        edges=[edge()],
        gates=[pb.InputGate(edge=0, channels=[channel])],
    )
    gate = data_plane.input_gate(deployment)
    mailbox = SlotMailbox(data_plane.io)
    gate.on_available(mailbox.wake)
    records = 0
    before = cpu_s()
    while True:
        polled = gate.poll()
        if polled is None:
            mailbox.wait(None)
        elif isinstance(polled[1], RecordBatch):
            records += len(polled[1])
            touch(polled[1])
        elif isinstance(polled[1], EndOfInput):
            break
    used = cpu_s() - before
    data_plane.close()
    return _RESULT.pack(used, records)


def measure(
    batches: Sequence[RecordBatch], touch: Callable[[Any], Any], way: str
) -> tuple[float, float, float]:
    """Send the batches and return (wall seconds, producer CPU seconds, consumer CPU seconds)."""
    with tempfile.TemporaryDirectory() as work_dir:
        address_in, address_out = os.pipe()
        result_in, result_out = os.pipe()
        pid = os.fork()
        if pid == 0:
            address = pb.DataAddress.FromString(os.read(address_in, 1000))
            os.write(result_out, consume(address, work_dir, way, touch))
            os._exit(0)
        data_plane = plane("producer", "here", work_dir, way)
        deployment = pb.TaskDeployment(
            attempt=pb.ExecutionAttempt(id="a"),
            edges=[edge()],
            partitions=[pb.ResultPartition(edge=0, num_channels=1)],
        )
        (partition,) = data_plane.result_partitions(deployment)
        mailbox = SlotMailbox(data_plane.io)
        partition.on_available(mailbox.wake)
        os.write(address_out, data_plane.address.SerializeToString())
        start_s, before = time.perf_counter(), cpu_s()
        for batch in batches:
            while not partition.available():
                mailbox.wait(None)
            partition.emit(batch)
        partition.broadcast(EndOfInput())
        partition.close(discard=False)
        # As in a slot process, buffered data is flushed to the socket while the main thread waits.
        finished: list[bool] = []
        data_plane.io.add_reader(result_in, lambda: finished.append(True))
        while not finished:
            mailbox.wait(None)
        data_plane.io.remove_reader(result_in)
        consumed_s, records = _RESULT.unpack(os.read(result_in, 1000))
        wall_s, produced_s = time.perf_counter() - start_s, cpu_s() - before
        data_plane.close()
        os.waitpid(pid, 0)
        for fd in (address_in, address_out, result_in, result_out):
            os.close(fd)
    assert records == sum(map(len, batches)), (records, sum(map(len, batches)))
    return wall_s, produced_s, consumed_s


def measure_bare(
    batches: Sequence[RecordBatch], touch: Callable[[Any], Any], way: str
) -> tuple[float, float, float]:
    """Measure the baseline: the same transfer as `measure`, without a data plane."""
    if way != "unix":
        with socket.create_server(("127.0.0.1", 0)) as listener:
            ours = socket.create_connection(listener.getsockname())
            theirs, _ = listener.accept()
        ours.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    else:
        ours, theirs = socket.socketpair()
    result_in, result_out = os.pipe()
    pid = os.fork()
    if pid == 0:
        ours.close()
        os.write(result_out, consume_bare(theirs, touch))
        os._exit(0)
    theirs.close()
    start_s, before = time.perf_counter(), cpu_s()
    for batch in batches:
        message = batch.columns().serialize()
        ours.sendall(_LENGTH.pack(len(message)))
        ours.sendall(message)
    ours.close()
    consumed_s, records = _RESULT.unpack(os.read(result_in, 1000))
    wall_s, produced_s = time.perf_counter() - start_s, cpu_s() - before
    os.waitpid(pid, 0)
    os.close(result_in)
    os.close(result_out)
    assert records == sum(map(len, batches)), (records, sum(map(len, batches)))
    return wall_s, produced_s, consumed_s


def consume_bare(sock: socket.socket, touch: Callable[[Any], Any]) -> bytes:
    """Run the consumer process of the baseline."""
    schema = make_columns(1).schema
    records = 0
    before = cpu_s()
    while length := sock.recv(_LENGTH.size, socket.MSG_WAITALL):
        message = pa.allocate_buffer(*_LENGTH.unpack(length))
        sock.recv_into(message, 0, socket.MSG_WAITALL)
        batch = RecordBatch.from_columns(pa.ipc.read_record_batch(message, schema), TYPE)
        records += len(batch)
        touch(batch)
    return _RESULT.pack(cpu_s() - before, records)


def make_columns(rows: int) -> pa.RecordBatch:
    rng = random.Random(1)
    keys = [f"sensor_{rng.randrange(10_000):05d}" for _ in range(rows)]
    stamps = [rng.randrange(1 << 40) for _ in range(rows)]
    values = [rng.random() for _ in range(rows)]
    return pa.record_batch(
        [pa.array(keys), pa.array(stamps, pa.int64()), pa.array(values)], names=["k", "ts", "v"]
    )


def sum_column(batch: RecordBatch) -> Any:
    return pc.sum(batch.columns().column(2))


def sum_field(batch: RecordBatch) -> float:
    total = 0.0
    for row in batch.rows():
        total += row[2]
    return total


def report(name: str, results: Sequence[tuple[float, float, float]], records: int, size: int):
    cpu_ns = [(produced + consumed) / records * 1e9 for _, produced, consumed in results]
    speed = [size / wall / 1e9 for wall, _, _ in results]
    sides = [statistics.median(result[i] / records * 1e9 for result in results) for i in (1, 2)]
    print(
        f"{name:28} {statistics.median(cpu_ns):8.1f} [{min(cpu_ns):.1f}..{max(cpu_ns):.1f}] "
        f"CPU-ns/record ({sides[0]:.1f} + {sides[1]:.1f})   {statistics.median(speed):5.2f} "
        f"[{min(speed):.2f}..{max(speed):.2f}] GB/s",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=list(WAYS))
    parser.add_argument("--only", choices=["rows", "columns"])
    options = parser.parse_args()
    if "PYTHONHASHSEED" not in os.environ:  # re-execute with a slot's environment
        os.execve(sys.executable, [sys.executable, *sys.argv], child_environment())
    gc.set_threshold(GC_THRESHOLD, *gc.get_threshold()[1:])
    pa.set_cpu_count(1)
    cases: list[tuple[str, list[RecordBatch], Callable[[Any], Any]]] = []
    if options.only != "rows":
        for kib in (32, 64, 256, 512, 1024, 4096):
            columns = RecordBatch.from_columns(make_columns(kib * 1024 // 32), TYPE)
            cases.append((f"columns {kib} KiB", [columns] * ((256 << 10) // kib), sum_column))
    if options.only != "columns":
        # Use distinct objects, because pickle encodes repeated objects as back-references.
        tuples = list(zip(*(c.to_pylist() for c in make_columns(65_536).columns), strict=True))
        for size in (1, 64, 256, 1024, 4096, 65_536):
            chunks = [tuples[offset : offset + size] for offset in range(0, len(tuples), size)]
            batches = [RecordBatch.from_rows(rows) for rows in chunks] * 6
            cases.append((f"rows {size}", batches, sum_field))
    for name, batches, touch in cases:
        records = sum(map(len, batches))
        sides = [measure, measure_bare] if touch is sum_column else [measure]
        rounds = [
            [side(batches, touch, way) for way in options.ways for side in sides]
            for _ in range(options.rounds)
        ]
        titles = [(way, side) for way in options.ways for side in sides]
        for (way, side), results in zip(titles, zip(*rounds, strict=True), strict=True):
            title = f"{name} {way}{', floor' * (side is measure_bare)}"
            report(title, results, records, records * 32)


if __name__ == "__main__":
    main()
