"""Tests of the bytecode analysis that finds the arguments that a failed function has rebound."""

from flowyarn_engine.taskmanager.failures.capture import _assigned


def test_assigned_names_include_those_of_combined_instructions() -> None:
    """Python 3.13 combines two stores, or a store and a load, that are on the same line."""

    def unpack(first: int, second: int, pair: tuple[int, int]) -> int:
        first, second = pair
        return first + second

    def iterate(value: int, values: list[int]) -> None:
        for value in values: print(value) if value else None  # noqa: E701  # fmt: skip

    assert _assigned(unpack.__code__) == {"first", "second"}
    assert _assigned(iterate.__code__) == {"value"}
