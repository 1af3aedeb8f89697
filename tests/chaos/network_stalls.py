"""Judges how long a job's output stalled after a network fault had ended."""

from __future__ import annotations

import itertools
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from hosts import Host
from processes import await_condition

from tests.chaos.network_faults import JOB_MANAGER, TASK_MANAGERS, Injected

#: After a fault between flowyarn's own processes, output resumes within this time plus the restart
#: delay, whatever the value of `heartbeat.timeout`.
OWN_RECOVERY_S: Final = 15.0
#: A probe counts as stalled if it has no success for this long. It tries every two seconds.
_PROBE_STALL_S: Final = 5.0


class Probe:
    """An independent client of an external system, on a host that the job also uses.

    Args:
        system: "Kafka", "HDFS" or "ZooKeeper".
        host: The client's host.
        servers: The hosts of the system.
        address: The server's address for `network_probe.py`.
    """

    def __init__(self, system: str, host: Host, servers: Sequence[Host], address: str) -> None:
        self.system, self.host, self.servers = system, host, servers
        self._address = address
        self._successes = host.directory / f"probe-{system}.times"
        self._successes.touch()
        self._successes.with_suffix(".paused").touch()
        self.start()

    def start(self) -> None:
        """Start the client. Call this again after its host has rebooted."""
        program = Path(__file__).with_name("network_probe.py")
        command = ["python", program, self.system, self._address, self._successes]
        self.host.start(command, f"probe-{self.system}.log")

    def await_first_success(self) -> None:
        await_condition(self._successes.read_text, pause_s=0.1)

    def is_affected_by(self, fault: Injected) -> bool:
        return any(fault.link.joins(self.host, server) for server in self.servers)

    def follow(self, fault: Injected) -> None:
        """Pause the client unless the fault affects it, because its writes keep servers busy."""
        marker = self._successes.with_suffix(".paused")
        if self.is_affected_by(fault):
            marker.unlink(missing_ok=True)
        else:
            marker.touch()

    def stalled_until(self, start: float, end: float) -> float | None:
        """Return the end of the client's last stall in the period, or `None` if it had none."""
        times = [float(line) for line in self._successes.read_text().splitlines()]
        inside = [moment for moment in times if moment > start] or [time.monotonic()]
        gaps = itertools.pairwise([start, *inside])
        ends = [min(b, end) for a, b in gaps if a < end and b - a > _PROBE_STALL_S]
        return max(ends, default=None)


@dataclass(frozen=True)
class Stall:
    """The longest time without new output between the end of a fault and the next fault.

    Attributes:
        external_s: The part of the stall during which an independent client was stalled too.
            It is 0 unless the stall exceeds its limit.
        evidence: Names that client.
    """

    fault: Injected
    duration_s: float
    limit_s: float
    external_s: float = 0
    evidence: str = ""

    @property
    def is_too_long(self) -> bool:
        return self.duration_s - self.external_s > self.limit_s

    def __str__(self) -> str:
        description = f"stall of {self.duration_s:.1f} s (limit {self.limit_s:g} s)"
        return f"{description}; {self.evidence}" if self.evidence else description


@dataclass(frozen=True)
class StallJudge:
    """Applies the limits for a cluster's `heartbeat.timeout` and a job's restart delay."""

    heartbeat_timeout_s: float
    restart_delay_s: float
    probes: Sequence[Probe] = ()

    def limit_s(self, fault: Injected) -> float:
        recovery_s = 2 * self.heartbeat_timeout_s
        if fault.link.target in (TASK_MANAGERS, JOB_MANAGER) and not fault.is_permanent:
            recovery_s = min(recovery_s, OWN_RECOVERY_S)
        return recovery_s + self.restart_delay_s + fault.allowance_s

    def judge(self, fault: Injected, start: float, end: float) -> Stall:
        """Judge a stall from `start` to `end`.

        If a probe whose route had the fault was stalled too, the limit applies from its recovery.
        """
        stall = Stall(fault, end - start, self.limit_s(fault))
        # A probe never replaces an evicted connection, so its stall says nothing about the server.
        if not stall.is_too_long or fault.is_permanent:
            return stall
        for probe in self.probes:
            if probe.is_affected_by(fault):
                recovered = probe.stalled_until(start, end)
                if recovered is not None and recovered - start > stall.external_s:
                    evidence = (
                        f"an independent {probe.system} client on {probe.host} was stalled for "
                        f"the first {recovered - start:.1f} s"
                    )
                    stall = Stall(fault, end - start, stall.limit_s, recovered - start, evidence)
        return stall


def summary(stalls: Sequence[Stall], heartbeat_timeout_s: float) -> str:
    """Return a table of the faults by kind, followed by the stalls of external systems."""
    row = "{:<22}{:<16}{:>6}{:>21}{:>15}{:>10}".format
    lines = [row("Fault", "Toward", "Count", "Longer than timeout", "Longest stall", "Too long")]

    def label(stall: Stall) -> tuple[str, str]:
        return stall.fault.kind, stall.fault.link.target

    for (kind, target), group in itertools.groupby(sorted(stalls, key=label), label):
        of_kind = list(group)
        long_faults = sum(stall.fault.duration_s > heartbeat_timeout_s for stall in of_kind)
        longest_s = max(stall.duration_s - stall.external_s for stall in of_kind)
        too_long = sum(stall.is_too_long for stall in of_kind)
        lines.append(row(kind, target, len(of_kind), long_faults, f"{longest_s:.1f} s", too_long))
    if external := [stall for stall in stalls if stall.external_s]:
        lines.append("The table omits the recovery of an external system from these stalls:")
        lines += [f"    {s.fault.kind} ({s.fault.details}): {s}" for s in external]
    return "\n".join(lines)
