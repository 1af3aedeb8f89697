"""Random network faults between the hosts of a running job."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import hosts
from hosts import Connection, Host

#: The targets whose links join only flowyarn's own processes.
TASK_MANAGERS, JOB_MANAGER = "TaskManagers", "JobManager"

#: Ranges of a fault's duration, as multiples of `heartbeat.timeout`.
_SHORT, _LONG = (0.1, 0.8), (1.2, 2.5)
#: Range of the one-way delay in seconds.
_DELAY_S: Final = (0.05, 1.5)
_KINDS: Final = {
    "partition": 5,
    "one-way drop": 4,
    "reset": 4,
    "delay": 3,
    "packet loss": 1,
    "evicted connections": 2,
}


@dataclass(frozen=True)
class Link:
    """The routes between one host and some peers.

    Attributes:
        target: The kind of process at the other end, such as `TASK_MANAGERS` or "Kafka".
    """

    target: str
    host: Host
    peers: Sequence[Host]

    def joins(self, first: Host, second: Host) -> bool:
        return any({first, second} == {self.host, peer} for peer in self.peers)

    def connections(self) -> list[Connection]:
        return [end for peer in self.peers for end in self.host.connections_to(peer)]


@dataclass(frozen=True)
class Injected:
    """A fault that has begun.

    Attributes:
        kind: The fault's row in the summary, together with the link's target.
        details: The affected hosts or connections, for the log.
        duration_s: The time after which the fault ends.
        end: Ends the fault.
        is_permanent: Whether the damage outlasts `end`, so that only a timeout can reveal it.
        allowance_s: Extends the limit of the stall, for example by YARN's expiry interval.
    """

    kind: str
    link: Link
    details: str
    duration_s: float
    end: Callable[[], object]
    is_permanent: bool = False
    allowance_s: float = 0


def inject(chance: random.Random, links: Sequence[Link], heartbeat_timeout_s: float) -> Injected:
    """Begin a random fault on one of the links. All targets are equally likely."""
    target = chance.choice(sorted({link.target for link in links}))
    [kind] = chance.choices(list(_KINDS), list(_KINDS.values()))
    duration_s = heartbeat_timeout_s * chance.uniform(*chance.choice((_SHORT, _LONG)))
    # The number of links and connections varies between runs, and must not affect later faults.
    chance = random.Random(chance.random())
    link = chance.choice([link for link in links if link.target == target])
    host, peers = link.host, link.peers
    details = f"{host} and {', '.join(map(str, peers))}"

    connections = link.connections() if kind in ("reset", "evicted connections") else []
    if connections:
        count = chance.choice((1, len(connections)))
        ends = [chance.choice((end, end.reversed())) for end in chance.sample(connections, count)]
        details = ", ".join(f"{e.host}:{e.port} to {e.peer}:{e.peer_port}" for e in ends)
        if kind == "evicted connections":
            hosts.drop_connections(*ends)
            return Injected(kind, link, details, 0, lambda: None, is_permanent=True)
        both_ends = chance.random() < 0.3
        fault = hosts.reset(*ends, both_ends=both_ends)
        details += ", both ends" * both_ends
    elif kind == "one-way drop":
        if chance.random() < 0.5:
            fault, details = hosts.drop(host, *peers), details.replace(" and ", " to ")
        else:
            drops = [hosts.drop(peer, host) for peer in peers]
            details = f"{', '.join(map(str, peers))} to {host}"
            return Injected(kind, link, details, duration_s, lambda: [d.heal() for d in drops])
    elif kind == "delay":
        delay_s = chance.uniform(*_DELAY_S)
        fault = hosts.delay(host, *peers, delay_s=delay_s)
        details += f", {delay_s:.2f} s each way"
    elif kind == "packet loss":
        fraction = chance.uniform(0.05, 0.4)
        fault = hosts.lose_packets(host, *peers, fraction=fraction)
        details += f", {fraction:.0%}"
    else:  # also if the link has no connection that could break
        kind, fault = "partition", hosts.partition(host, *peers)
    return Injected(kind, link, details, duration_s, fault.heal)
