"""Slots and spare TaskManagers for jobs that avoid a host."""

from __future__ import annotations

from flowyarn_engine.jobmanager.resourcemanager import resource_manager as rm
from flowyarn_engine.jobmanager.resourcemanager import workers as w
from flowyarn_engine.rpc import control_pb2 as pb

BAD = frozenset({"bad"})
ONE_SLOT = w.Relocation(BAD, slots=1)


class Search:
    """A `Workers` state machine with a job that needs one slot away from the host `bad`."""

    def __init__(self, slots_max: int | None = None) -> None:
        self.workers = w.Workers(w.WorkerSettings(slots=1, slots_max=slots_max, prefix="w"))
        self.settle()

    def settle(self, missing: int = 0) -> list[w.WorkerCommand]:
        return self.workers.settle(missing, 0, ONE_SLOT)

    def end_backoff(self) -> None:
        self.workers.handle(w.WorkerTimer(w.BACKOFF_TIMER, 0))
        self.settle()

    def hosts(self) -> list[str]:
        """Return the host of each worker, which is "" for a pending request."""
        return [worker.host for worker in self.workers.workers.values()]

    def allocate(self, host: str, count: int = 1_000) -> None:
        pending = [worker for worker in self.workers.workers.values() if not worker.host]
        for worker in pending[:count]:
            self.workers.handle(w.WorkerAllocated(worker.id, host, 0))
            self.settle()


def test_misplaced_spares_are_held_until_one_lands_on_another_host() -> None:
    search = Search()
    search.allocate("bad")
    search.allocate("bad")
    assert search.hosts() == ["bad"] * 3 + [""] * 4
    search.allocate("good", count=1)
    assert search.hosts() == ["good"]


def test_futile_search_releases_its_containers_and_pauses() -> None:
    search, most = Search(), 0
    for _ in range(10):
        search.allocate("bad")
        most = max(most, len(search.hosts()))
    assert (most, search.hosts()) == (w.MISPLACED_MAX, [])
    assert not search.workers.expects_worker_outside(BAD, 0)
    search.workers.handle(w.WorkerTimer(w.SEARCH_TIMER, w.SEARCH_PAUSE_MS))
    search.settle()
    assert search.hosts() == [""]


def test_search_that_fills_the_queue_leaves_it_to_other_applications_for_a_while() -> None:
    search = Search()
    search.allocate("bad")
    search.workers.handle(w.WorkersWait("queue default is full"))
    assert w.StartTimer(w.BACKOFF_TIMER, w.SEARCH_BACKOFF_MS) in search.settle()
    assert search.workers.expects_worker_outside(BAD, w.STUCK_AFTER_MS)  # a last restart waits
    search.workers.handle(w.WorkersWait(""))
    assert (search.settle(), search.hosts()) == ([], [])
    search.end_backoff()
    assert search.hosts() == [""]


def test_request_in_a_queue_that_others_have_filled_stays_pending() -> None:
    search = Search()
    search.workers.handle(w.WorkersWait("queue default is full"))
    assert (search.settle(), search.hosts()) == ([], [""])
    assert not search.workers.expects_worker_outside(BAD, w.STUCK_AFTER_MS)


def test_backoff_does_not_delay_a_job_that_waits_for_slots() -> None:
    search = Search()
    search.allocate("bad")
    search.workers.handle(w.WorkersWait("queue default is full"))
    search.settle()
    assert search.settle(missing=1) == [w.RequestWorker("w4", BAD, is_spare=False)]


def test_no_spare_is_requested_if_the_cluster_has_no_other_node() -> None:
    workers = w.Workers(w.WorkerSettings(slots=1))
    workers.handle(w.NodesCounted(1))
    assert workers.settle(0, 0, ONE_SLOT) == []


def test_search_stays_within_the_slot_limit() -> None:
    search = Search(slots_max=2)
    search.allocate("bad")
    assert search.hosts() == ["bad", ""]
    search.allocate("bad")
    assert search.hosts() == []
    search.end_backoff()
    assert search.hosts() == [""]


def test_misplaced_spares_count_across_backoffs() -> None:
    search = Search(slots_max=1)
    for _ in range(w.MISPLACED_MAX):
        assert search.hosts() == [""]
        search.allocate("bad")
        search.end_backoff()
    assert search.hosts() == []


def test_request_for_a_spare_yields_to_a_job_that_waits_for_slots() -> None:
    search = Search(slots_max=1)
    release, request = search.workers.settle(1, 0, ONE_SLOT)
    assert isinstance(release, w.ReleaseWorker)
    assert request == w.RequestWorker("w2", BAD, is_spare=False)


def test_idle_spare_is_retained_only_while_the_job_wants_to_move() -> None:
    search = Search()
    search.allocate("good")
    for event in (w.WorkerRegistered("w1", "good"), w.WorkerIdle("w1")):
        search.workers.handle(event)
    for relocation, hosts in ((w.Relocation(BAD, 1, free=1), ["good"]), (w.NO_RELOCATION, [])):
        search.workers.settle(0, 0, relocation)
        search.workers.handle(w.WorkerTimer((w.IDLE_TIMER, "w1"), 0))
        assert search.hosts() == hosts


def test_other_jobs_receive_the_slots_of_an_avoided_host_last() -> None:
    manager = rm.ResourceManager()
    for host in ("bad", "good"):
        info = pb.TaskManagerInfo(resource_id=host, host=host, slots=1)
        manager.handle(rm.TaskManagerRegistered(info))
    manager.handle(rm.HostsAvoided("failing", BAD, 0))
    commands = manager.handle(rm.SlotsRequested("other", ("a", "b"), 1))
    assert [c.resource_id for c in commands if isinstance(c, rm.Allocate)] == ["good", "bad"]
