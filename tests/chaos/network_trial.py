"""Chaos runs with network faults between separate hosts (`scripts/chaos --network`)."""

from __future__ import annotations

import random
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from endless_output import Output
from hosts import Host, Network

from tests.chaos.network_faults import JOB_MANAGER, TASK_MANAGERS, Injected, Link, inject
from tests.chaos.network_stalls import Probe, Stall, StallJudge

HEARTBEAT_TIMEOUT_S: Final = 10.0
RESTART_DELAY_S: Final = 1.0
#: The number of faults per cluster, unless fewer are requested.
FAULTS_PER_RUN: Final = 25
#: The output must continue for this long before the next fault begins.
_CALM_S: Final = 2.5
#: A run ends if the output has not resumed this long after the limit.
_GIVE_UP_S: Final = 120.0


class NetworkTrial(ABC):
    """A run that injects one network fault at a time into the endless job.

    A subclass starts the cluster and the job, and lists the links that can break.

    Args:
        seed: Determines the faults.
        count: The number of faults.
        calm: Whether to inject no faults.
        keep: Whether to keep the logs and output even if the run passes.

    Attributes:
        network: Exists while `run` is running.
        probes: `deploy` adds the independent clients of the external systems.
        stalls: The stall after each fault so far.
    """

    network: Network

    def __init__(
        self, seed: int, *, count: int = FAULTS_PER_RUN, calm: bool = False, keep: bool = False
    ) -> None:
        self.seed = seed
        self.chance = random.Random(seed)
        self.probes: list[Probe] = []
        self.stalls: list[Stall] = []
        self._count = 0 if calm else count
        self._keep = keep
        self._began = time.monotonic()

    @property
    def faults(self) -> int:
        return len(self.stalls)

    @abstractmethod
    def deploy(self, stack: ExitStack) -> Sequence[Output]:
        """Start the job on hosts of `network`, and return the output of each of its sinks.

        The cluster must use `HEARTBEAT_TIMEOUT_S`, and the job must use `RESTART_DELAY_S`.
        """

    @abstractmethod
    def links(self) -> Sequence[Link]:
        """Return the links that the job currently depends on."""

    def inject(self) -> Injected:
        """Begin the next fault. A subclass can add faults of its own."""
        return inject(self.chance, self.links(), HEARTBEAT_TIMEOUT_S)

    def run(self) -> list[str]:
        """Run the job and return the problems found. The directory is kept if there are any."""
        with ExitStack() as stack:
            self.network = stack.enter_context(Network())
            self.network.keep = True
            self.say(f"seed {self.seed}, logs and output in {self.network.directory}")
            outputs = self.deploy(stack)
            for probe in self.probes:
                probe.await_first_success()
            for output in outputs:
                output.progress()
            problems = self._disturb(outputs)
            problems += [problem for output in outputs for problem in output.problems()]
            self.network.keep = self._keep or bool(problems)
        if problems:
            self.say(f"FAILED, seed {self.seed}; logs and output are in {self.network.directory}")
            print(*(f"    {problem}" for problem in problems), sep="\n", flush=True)
        else:
            self.say(f"passed, {' and '.join(str(len(out)) for out in outputs)} exact records")
        return problems

    def say(self, message: str) -> None:
        """Print a message with the time of day, which also appears in the logs of the hosts."""
        elapsed_s = time.monotonic() - self._began
        print(f"{time.strftime('%H:%M:%S')} {elapsed_s:6.1f} s  {message}", flush=True)

    def _disturb(self, outputs: Sequence[Output]) -> list[str]:
        judge = StallJudge(HEARTBEAT_TIMEOUT_S, RESTART_DELAY_S, self.probes)
        problems = []
        for number in range(1, self._count + 1):
            fault = self.inject()
            for probe in self.probes:
                probe.follow(fault)
            name = f"fault {number}: {fault.kind} toward {fault.link.target} ({fault.details})"
            self.say(name if fault.is_permanent else f"{name} for {fault.duration_s:.1f} s")
            time.sleep(fault.duration_s)
            fault.end()
            ended = time.monotonic()
            has_resumed = self._await_calm(outputs, fault, judge.limit_s(fault) + _GIVE_UP_S)
            stalls = [judge.judge(fault, *output.longest_stall(ended)) for output in outputs]
            stall = max(stalls, key=lambda stall: (stall.is_too_long, stall.duration_s))
            self.stalls.append(stall)
            self.say(f"    {'TOO LONG: ' * stall.is_too_long}{stall}")
            if not has_resumed:
                return [*problems, f"{name}: the output did not resume; {stall}"]
            if stall.is_too_long:
                problems.append(f"{name}: {stall}")
        return problems

    def _await_calm(self, outputs: Sequence[Output], fault: Injected, timeout_s: float) -> bool:
        """Wait until the output has resumed and continued, and return whether it has."""
        if any(output.wait(timeout_s=timeout_s) is None for output in outputs):
            return False
        # The job can run for a while before it notices an evicted connection.
        time.sleep(_CALM_S + HEARTBEAT_TIMEOUT_S * fault.is_permanent)
        now = time.monotonic()
        return all(output.wait(now, timeout_s) is not None for output in outputs)


def cluster_links(job_manager: Host, task_managers: Sequence[Host]) -> list[Link]:
    """Return the links between the hosts of a job's own processes."""
    workers = list(dict.fromkeys(task_managers))
    remote = [host for host in workers if host is not job_manager]
    links = [Link(JOB_MANAGER, host, [job_manager]) for host in remote]
    links += [Link(JOB_MANAGER, job_manager, remote)] if remote else []
    for host in workers:
        others = [other for other in workers if other is not host]
        links += [Link(TASK_MANAGERS, host, [other]) for other in others]
        links += [Link(TASK_MANAGERS, host, others)] if len(others) > 1 else []
    return links


def server_links(system: str, servers: Sequence[Host], clients: Sequence[Host]) -> list[Link]:
    """Return the links from each client to all servers, and from each server to all clients."""
    clients = list(dict.fromkeys(clients))
    return [
        *(Link(system, server, clients) for server in servers),
        *(Link(system, client, servers) for client in clients),
    ]
