"""Slot sharing groups and their resource requirements."""

from __future__ import annotations

from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError

__all__ = ["MemorySize", "SlotSharingGroup"]


class MemorySize:
    """An amount of memory that can be read in different units.

    Conversions to larger units round down.

    Args:
        bytes_size: The size in bytes.

    Raises:
        ArgumentTypeError: If `bytes_size` is not an integer.
        ArgumentValueError: If `bytes_size` is negative.
    """

    def __init__(self, bytes_size: int = 0) -> None:
        if not isinstance(bytes_size, int):
            raise ArgumentTypeError(
                f"memory size must be an integer number of bytes, got {bytes_size!r}"
            )
        if bytes_size < 0:
            raise ArgumentValueError(f"memory size must not be negative, got {bytes_size}")
        self._bytes = bytes_size

    @staticmethod
    def of_mebi_bytes(mebi_bytes: int) -> MemorySize:
        """Return a memory size of `mebi_bytes` MiB.

        Args:
            mebi_bytes: The size in mebibytes (1024 * 1024 bytes).

        Raises:
            ArgumentValueError: If `mebi_bytes` is negative.
        """
        return MemorySize(mebi_bytes << 20)

    def get_bytes(self) -> int:
        """Return the size in bytes."""
        return self._bytes

    def get_kibi_bytes(self) -> int:
        """Return the size in KiB, rounded down."""
        return self._bytes >> 10

    def get_mebi_bytes(self) -> int:
        """Return the size in MiB, rounded down."""
        return self._bytes >> 20

    def get_gibi_bytes(self) -> int:
        """Return the size in GiB, rounded down."""
        return self._bytes >> 30

    def get_tebi_bytes(self) -> int:
        """Return the size in TiB, rounded down."""
        return self._bytes >> 40

    def __eq__(self, other: object) -> bool:
        return isinstance(other, MemorySize) and self._bytes == other._bytes

    def __hash__(self) -> int:
        return hash(self._bytes)

    def __lt__(self, other: MemorySize) -> bool:
        return self._bytes < other._bytes

    def __le__(self, other: MemorySize) -> bool:
        return self._bytes <= other._bytes

    def __str__(self) -> str:
        return f"{self._bytes} bytes"

    def __repr__(self) -> str:
        return f"MemorySize({self._bytes})"


class SlotSharingGroup:
    """A named group of operators that can share slots.

    Create a group with `SlotSharingGroup.builder(name)`. Resources are optional, but a group that
    specifies any resource must specify both CPU cores and task heap memory. The resources are not
    enforced, because all slots have the same size.

    Args:
        name: The name of the group.
        cpu_cores: The number of CPU cores, or None if unspecified.
        task_heap_memory: The memory for the tasks' objects, or None if unspecified.
        task_off_heap_memory: The memory for the tasks' native allocations, or None if unspecified.
        managed_memory: The memory for state backends, or None if unspecified.
        external_resources: The amounts of external resources, by name.
    """

    def __init__(
        self,
        name: str,
        cpu_cores: float | None = None,
        task_heap_memory: MemorySize | None = None,
        task_off_heap_memory: MemorySize | None = None,
        managed_memory: MemorySize | None = None,
        external_resources: dict[str, float] | None = None,
    ) -> None:
        self._name = name
        self._cpu_cores = cpu_cores
        self._task_heap_memory = task_heap_memory
        self._task_off_heap_memory = task_off_heap_memory
        self._managed_memory = managed_memory
        self._external_resources = dict(external_resources or {})

    @staticmethod
    def builder(name: str) -> SlotSharingGroup.Builder:
        """Return a builder for a slot sharing group.

        Args:
            name: The name of the group.
        """
        return SlotSharingGroup.Builder(name)

    def get_name(self) -> str:
        """Return the name of the group."""
        return self._name

    def get_managed_memory(self) -> MemorySize | None:
        """Return the memory for state backends, or None if unspecified."""
        return self._managed_memory

    def get_task_heap_memory(self) -> MemorySize | None:
        """Return the memory for the tasks' objects, or None if unspecified."""
        return self._task_heap_memory

    def get_task_off_heap_memory(self) -> MemorySize | None:
        """Return the memory for the tasks' native allocations, or None if unspecified."""
        return self._task_off_heap_memory

    def get_cpu_cores(self) -> float | None:
        """Return the number of CPU cores, or None if unspecified."""
        return self._cpu_cores

    def get_external_resources(self) -> dict[str, float]:
        """Return a copy of the external resource amounts, by name."""
        return dict(self._external_resources)

    def _values(self) -> tuple[object, ...]:
        return (
            self._name,
            self._cpu_cores,
            self._task_heap_memory,
            self._task_off_heap_memory,
            self._managed_memory,
            tuple(sorted(self._external_resources.items())),
        )

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SlotSharingGroup) and self._values() == other._values()

    def __hash__(self) -> int:
        return hash(self._values())

    def __repr__(self) -> str:
        return f"SlotSharingGroup({self._name!r})"

    class Builder:
        """A builder for `SlotSharingGroup`."""

        def __init__(self, name: str) -> None:
            self._name = name
            self._cpu_cores: float | None = None
            self._task_heap_memory: MemorySize | None = None
            self._task_off_heap_memory: MemorySize | None = None
            self._managed_memory: MemorySize | None = None
            self._external_resources: dict[str, float] = {}

        def set_cpu_cores(self, cpu_cores: float) -> SlotSharingGroup.Builder:
            """Set the number of CPU cores, which must be positive."""
            if cpu_cores <= 0:
                raise ArgumentValueError(
                    f"the cpu cores should be positive, but {cpu_cores} was given"
                )
            self._cpu_cores = float(cpu_cores)
            return self

        def set_task_heap_memory(self, task_heap_memory: MemorySize) -> SlotSharingGroup.Builder:
            """Set the memory for the tasks' objects, which must be positive."""
            if task_heap_memory.get_bytes() <= 0:
                raise ArgumentValueError("the task heap memory should be positive")
            self._task_heap_memory = task_heap_memory
            return self

        def set_task_heap_memory_mb(self, task_heap_memory_mb: int) -> SlotSharingGroup.Builder:
            """Set the memory for the tasks' objects, in MiB."""
            return self.set_task_heap_memory(MemorySize.of_mebi_bytes(task_heap_memory_mb))

        def set_task_off_heap_memory(
            self, task_off_heap_memory: MemorySize
        ) -> SlotSharingGroup.Builder:
            """Set the memory for the tasks' native allocations."""
            self._task_off_heap_memory = task_off_heap_memory
            return self

        def set_task_off_heap_memory_mb(
            self, task_off_heap_memory_mb: int
        ) -> SlotSharingGroup.Builder:
            """Set the memory for the tasks' native allocations, in MiB."""
            return self.set_task_off_heap_memory(MemorySize.of_mebi_bytes(task_off_heap_memory_mb))

        def set_managed_memory(self, managed_memory: MemorySize) -> SlotSharingGroup.Builder:
            """Set the memory for state backends."""
            self._managed_memory = managed_memory
            return self

        def set_managed_memory_mb(self, managed_memory_mb: int) -> SlotSharingGroup.Builder:
            """Set the memory for state backends, in MiB."""
            return self.set_managed_memory(MemorySize.of_mebi_bytes(managed_memory_mb))

        def set_external_resource(self, name: str, value: float) -> SlotSharingGroup.Builder:
            """Set the amount of an external resource. A value of 0 removes the resource."""
            if value < 0:
                raise ArgumentValueError(
                    f"external resource {name} must not be negative, got {value}"
                )
            if value == 0:
                self._external_resources.pop(name, None)
            else:
                self._external_resources[name] = float(value)
            return self

        def build(self) -> SlotSharingGroup:
            """Build the slot sharing group.

            Raises:
                ArgumentValueError: If any resource is set, but CPU cores or task heap memory is
                    missing.
            """
            optional = (self._task_off_heap_memory, self._managed_memory, self._external_resources)
            required = (self._cpu_cores, self._task_heap_memory)
            if (any(required) or any(optional)) and None in required:
                raise ArgumentValueError(
                    "the cpu cores and task heap memory must be specified together",
                    detail=f"slot sharing group {self._name}",
                )
            if None in required:
                return SlotSharingGroup(self._name)
            zero = MemorySize(0)
            return SlotSharingGroup(
                self._name,
                self._cpu_cores,
                self._task_heap_memory,
                self._task_off_heap_memory or zero,
                self._managed_memory or zero,
                self._external_resources,
            )
