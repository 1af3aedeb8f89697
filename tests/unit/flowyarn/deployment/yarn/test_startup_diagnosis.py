import io
from dataclasses import replace

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.query import resources_text
from flowyarn.deployment.yarn.resource_manager import ApplicationReport, Node, Queue
from flowyarn.deployment.yarn.startup_diagnosis import (
    describe_requested_memory,
    first_line,
    queue_limit_reason,
    reason,
    task_managers_reason,
)
from flowyarn.errors import ConfigurationError, NoResourceError

WANTED = ClusterSpecification(
    job_manager_mib=1024,
    job_manager_vcores=1,
    task_manager_mib=2048,
    task_manager_vcores=2,
    slots=2,
    minimum_task_managers=3,
)
REPORT = ApplicationReport(
    application_id="application_1_0001",
    name="n",
    user="u",
    queue="default",
    state="ACCEPTED",
    final_status="UNDEFINED",
    diagnostics="",
    tracking_url="",
    logs="",
    host="",
    memory_mib=0,
    containers=0,
    started_ms=1,
    finished_ms=0,
)
QUEUE = Queue(
    name="default",
    path="root.default",
    state="RUNNING",
    used_mib=7680,
    free_mib=512,
    used_vcores=3,
    applications=2,
    capacity=90.0,
    max_capacity=100.0,
)


@pytest.mark.parametrize(
    ("report", "queue", "text"),
    [
        (None, None, "waiting for YARN to accept the application"),
        (replace(REPORT, state="SUBMITTED"), None, "waiting for YARN to accept the application"),
        (REPORT, QUEUE, "queue default is full: requested 1024 MiB, 512 MiB free"),
        (REPORT, replace(QUEUE, state="STOPPED"), "queue default is STOPPED"),
        (
            replace(REPORT, diagnostics="[Mon] Queue's AM resource limit exceeded.  Details : x"),
            replace(QUEUE, free_mib=9000),
            "queue default has no room for another JobManager: requested 1024 MiB, but the "
            "queue's ApplicationMaster resource limit is reached",
        ),
        (
            replace(REPORT, diagnostics="[Mon] Application is Activated, waiting.  Details : x"),
            None,
            "YARN is looking for a node: Application is Activated, waiting.",
        ),
        (replace(REPORT, host="h:1"), None, "a node is fetching the JobManager's files"),
        (replace(REPORT, containers=1), QUEUE, "a node is fetching the JobManager's files"),
        (replace(REPORT, state="RUNNING", host="h:1"), None, "the JobManager is starting on h"),
    ],
)
def test_status_message_explains_the_reason_for_waiting_in_each_startup_phase(
    report: ApplicationReport | None, queue: Queue | None, text: str
) -> None:
    assert reason(report, queue, WANTED) == text


def test_diagnosis_reports_requested_and_free_resources() -> None:
    assert describe_requested_memory(WANTED, QUEUE, "default") == (
        "requested 1024 MiB for the JobManager and 3 x 2048 MiB for TaskManagers; "
        "queue default has 512 MiB free, 7680 MiB used"
    )
    assert describe_requested_memory(WANTED, None, "q").endswith("there is no queue q")
    assert task_managers_reason(1, REPORT, QUEUE, WANTED) == (
        "1 of 3 TaskManagers have registered; queue default is full: requested 2048 MiB, 512 MiB "
        "free"
    )
    assert task_managers_reason(1, REPORT, None, WANTED) == "1 of 3 TaskManagers have registered"
    assert task_managers_reason(0, replace(REPORT, containers=3), None, WANTED) == (
        "0 of 3 TaskManagers have registered, 2 starting (a new node fetches the files first)"
    )


def test_request_exceeding_queue_limit_is_detected() -> None:
    started = replace(REPORT, state="RUNNING", containers=3)
    small = replace(QUEUE, limit_mib=6144)
    assert queue_limit_reason(2, started, small, WANTED) == (
        "the cluster needs 7168 MiB, but queue default has 6144 MiB at most"
    )
    assert not queue_limit_reason(1, started, small, WANTED)  # A TaskManager is still starting.
    assert not queue_limit_reason(2, started, replace(small, free_mib=2048), WANTED)
    # Other apps may end.
    assert not queue_limit_reason(2, started, replace(small, limit_mib=7168), WANTED)
    assert not queue_limit_reason(2, started, QUEUE, WANTED)
    assert not queue_limit_reason(2, started, None, WANTED)


def test_diagnostics_are_shortened_to_the_first_non_blank_line_without_its_timestamp() -> None:
    assert first_line("\n[2026] [x] said") == "[x] said"
    assert first_line("") == ""


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_status_line_is_redrawn_only_on_terminal() -> None:
    plain, terminal = io.StringIO(), Terminal()
    for stream in (plain, terminal):
        line = StatusLine(stream)
        for text in ("1 of 12", "1 of 12", "10 of 12", "two"):
            line.print_line(text)
        line.clear()
    assert plain.getvalue() == "1 of 12\ntwo\n"  # Counter updates are not logged.
    assert terminal.getvalue() == "\r\x1b[K1 of 12\r\x1b[K10 of 12\r\x1b[Ktwo\r\x1b[K"


def test_cluster_specification_reads_sizes_from_configuration() -> None:
    sizes = ClusterSpecification.from_configuration(
        Configuration(
            {
                "jobmanager.memory.process.size": "768m",
                "taskmanager.numberOfTaskSlots": "3",
                "slotmanager.number-of-slots.min": "4",
            }
        )
    )
    assert (sizes.job_manager_mib, sizes.task_manager_mib) == (768, 1792)
    assert (sizes.slots, sizes.task_manager_vcores, sizes.minimum_task_managers) == (3, 3, 2)


def test_job_manager_or_task_manager_memory_below_the_minimum_is_rejected() -> None:
    for values in (
        {"jobmanager.memory.process.size": "511m"},
        {"taskmanager.memory.process.size": "255m"},
    ):
        with pytest.raises(ConfigurationError):
            ClusterSpecification.from_configuration(Configuration(values))


def test_cluster_specification_respects_container_limits() -> None:
    assert WANTED.fitted(0, 0) == WANTED
    assert WANTED.fitted(2048, 1).task_manager_vcores == 1
    with pytest.raises(NoResourceError, match="2048 MiB for the TaskManager"):
        WANTED.fitted(2000, 0)
    with pytest.raises(NoResourceError, match="1024 MiB for the JobManager"):
        WANTED.fitted(1000, 0)


def test_task_manager_memory_scales_with_slots_unless_configured() -> None:
    ten = {"taskmanager.numberOfTaskSlots": "10"}
    ten_slots = ClusterSpecification.from_configuration(Configuration(ten))
    assert ten_slots.task_manager_mib == 256 + 10 * 512
    assert ten_slots.fitted(3000, 0).task_manager_mib == 3000  # A default size may be reduced.
    ten["taskmanager.memory.process.size"] = "4g"
    with pytest.raises(NoResourceError, match="4096 MiB for the TaskManager"):
        ClusterSpecification.from_configuration(Configuration(ten)).fitted(3000, 0)


def test_cluster_resource_summary_lists_running_nodes_and_their_total_resources() -> None:
    node = Node(
        host="h",
        web_address="h:1",
        state="RUNNING",
        free_mib=100,
        used_mib=300,
        free_vcores=1,
        used_vcores=3,
        containers=2,
    )
    text = resources_text([replace(node, host="lost", state="LOST"), node], [QUEUE])
    lines = text.splitlines()
    assert lines[0] == "NodeManagers in the cluster: 1"
    assert lines[2].split() == ["h", "RUNNING", "400", "100", "4", "1", "2"]
    assert lines[-1].startswith("total memory 400 MiB, free 100 MiB, vcores 4;")
