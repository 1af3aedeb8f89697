"""The coordinator process of a simulated job, which lasts for one run unless it crashes."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from flowyarn_engine.coordination.host import CANCEL_TIMEOUT_MS
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import committing_sinks
from flowyarn_engine.rpc import control_pb2 as pb

if TYPE_CHECKING:
    from tests.sim.simulation import World


class Coordinators:
    """A simulated coordinator process.

    Attributes:
        state: "running", "draining", "drained", "stopped" or "failed".
        ready: Whether all coordinators have started and committed their restored results.
    """

    def __init__(self, world: World, job_id: str, start: pb.StartCoordinators) -> None:
        rng = world.rng
        self.world = world
        self.job_id = job_id
        self.state = "running"
        self.ready = False
        #: The results that still have to be committed, by operator.
        self._open: dict[str, list[bytes]] = {}
        #: The results in the latest completed checkpoint known to this process, by operator.
        self._referenced: dict[str, list[bytes]] = {}
        self._busy_until_ms = world.now + rng.randrange(1, 500)
        for spec in start.coordinators:
            self._open[spec.operator_id] = []
            if start.recover:
                referenced = self._referenced[spec.operator_id] = [
                    *spec.restore.split(),
                    *spec.committables,
                ]
                self._commit(spec.operator_id, [] if start.committed else referenced)
                self._then(self._clean_up, spec.operator_id)
        self._then(self._started)
        if rng.random() < 0.1:
            world.later(rng.randrange(1, 10_000), self._die)

    @property
    def alive(self) -> bool:
        return self.state in ("running", "draining")

    def handle_message(self, message: pb.ToSlot) -> None:
        """Handle a message from the JobManager."""
        world = self.world
        match message.WhichOneof("message"):
            case "operator_event":  # Echo the event as a reply.
                event = message.operator_event
                world.later(world.rng.randrange(300), world.post, cp.CoordinatorSent(event))
            case "snapshot_coordinators":
                cut = message.snapshot_coordinators
                for operator_id in cut.operator_ids:
                    world.later(world.rng.randrange(50), self._cut, cut.checkpoint_id, operator_id)
            case "commit":
                for operator in message.commit.operators:
                    self._referenced[operator.operator_id] = list(operator.committables)
                    self._commit(operator.operator_id, operator.committables)
                committed = pb.Committed(checkpoint_id=message.commit.checkpoint_id)
                self._then(self._say, pb.FromSlot(committed=committed))

    def stop(self, command: jm.StopCoordinators) -> None:
        """Handle a stop request from the JobManager."""
        if not command.drain:
            self.state = "stopped"
            return
        self.state, world = "draining", self.world
        for operator_id in self._referenced:
            self._then(self._clean_up, operator_id)
        self._then(self._drained)
        if command.cancelled:
            world.later(CANCEL_TIMEOUT_MS, self._fail, "slow committer")
        elif world.faulty() and world.rng.random() < 0.3:  # Crash before the results are committed.
            world.later(world.rng.randrange(30), self._die)

    def _then(self, action: Callable[..., None], *args: Any) -> None:
        """Schedule an action to run after all previously queued actions."""
        world = self.world
        slow = world.faulty() and world.rng.random() < 0.1
        takes_ms = world.rng.randrange(5_000 if slow else 50)
        self._busy_until_ms = max(self._busy_until_ms, world.now) + takes_ms
        world.at(self._busy_until_ms, lambda: action(*args) if self.alive else None)

    def _say(self, message: pb.FromSlot) -> None:
        if self.alive:
            self.world.post(cp.CoordinatorNotification(self.job_id, message, self.world.now))

    def _started(self) -> None:
        self.ready = True
        commits = committing_sinks(self.world.jobs[self.job_id].graph)
        outlive = not commits and self.world.rng.random() < 0.7
        ready = pb.CoordinatorsReady(outlive=outlive)
        self._say(pb.FromSlot(coordinators_ready=ready))

    def _cut(self, checkpoint_id: int, operator_id: str) -> None:
        world = self.world
        if world.faulty() and world.rng.random() < 0.03:
            reason = pb.Failure(task=operator_id, message="its state cannot be pickled")
            world.cause(self.job_id, reason)
            declined = pb.CheckpointDeclined(checkpoint_id=checkpoint_id, reason=reason)
            self._say(pb.FromSlot(checkpoint_declined=declined))
            return
        state = b" ".join(self._open[operator_id])
        cut = pb.CoordinatorSnapshot(
            checkpoint_id=checkpoint_id, operator_id=operator_id, state=state
        )
        self._say(pb.FromSlot(coordinator_snapshot=cut))

    def _commit(self, operator_id: str, results: Iterable[bytes]) -> None:
        for result in results:
            self._open[operator_id].append(result)
            self._then(self._committed, operator_id, result)

    def _committed(self, operator_id: str, result: bytes) -> None:
        self._open[operator_id].remove(result)
        self.world.checkpoint_properties.committed(self.job_id, result)

    def _clean_up(self, operator_id: str) -> None:
        referenced = set(self._referenced[operator_id])
        self.world.checkpoint_properties.cleaned_up(self.job_id, operator_id, referenced)

    def _drained(self) -> None:
        self.state = "drained"
        self.world.post(cp.CoordinatorsEnded(self.job_id, None, self.world.now))

    def _die(self) -> None:
        if self.world.faulty():
            self._fail("enumerator")

    def _fail(self, cause: str) -> None:
        if self.alive:
            self.state = "failed"
            reason = pb.Failure(error_class="KeyError", message=f"{cause} of {self.job_id}")
            self.world.cause(self.job_id, reason)
            self.world.post(cp.CoordinatorsEnded(self.job_id, reason, self.world.now))
