"""Tests for deriving process roles and names from YARN container IDs."""

from __future__ import annotations

import pytest

from flowyarn.deployment.yarn.logs.containers import ContainerNames, ContainerNumbers


@pytest.mark.parametrize(
    ("container", "role", "short"),
    [
        ("container_1795475686483_0042_01_000001", "jobmanager", "jm"),
        ("container_1795475686483_0042_01_000013", "taskmanager", "tm-13"),
        ("container_e17_1795475686483_0042_02_000001", "jobmanager", "jm#2"),
        ("container_e17_1795475686483_12345_02_000007", "taskmanager", "tm-7#2"),
    ],
)
def test_container_id_determines_the_process_role_and_its_short_display_name(
    container: str, role: str, short: str
) -> None:
    process = ContainerNames().process(container, "node-1")
    assert (process.id, process.role, process.short) == (container, role, short)


def test_container_display_names_stay_unique_after_a_resource_manager_failover() -> None:
    names = ContainerNames()
    ids = [
        f"container_{epoch}1795475686483_0042_{attempt:02}_{number:06}"
        for epoch, attempt in (("e31_", 1), ("e30_", 1), ("e32_", 2), ("", 3), ("e1_", 3))
        for number in (1, 2)
    ]
    names.register(ids)
    processes = {container_id: names.process(container_id, "node") for container_id in ids}
    assert [process.short for process in processes.values()] == [
        *("tm-1.e31", "tm-2.e31", "jm", "tm-2"),
        *("jm#2", "tm-2#2"),
        *("jm#3", "tm-2#3", "tm-1.e1#3", "tm-2.e1#3"),
    ]
    assert [process.short for process in processes.values() if process.role == "jobmanager"] == [
        "jm",
        "jm#2",
        "jm#3",
    ]


def test_container_id_is_parsed_into_attempt_epoch_and_number() -> None:
    numbers = ContainerNumbers.of("container_e17_1795475686483_0042_03_000012")
    assert numbers == ContainerNumbers(attempt=3, epoch=17, number=12)
    assert ContainerNumbers.of("something else") == ContainerNumbers()
