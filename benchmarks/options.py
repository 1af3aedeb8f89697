"""The command line options that a suite receives."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path


class UsageError(Exception):
    """An option value that a suite cannot use."""


@dataclass(frozen=True)
class Options:
    """The selection and the size of one run of a suite.

    Attributes:
        only: The names of the cases to run. Empty selects all.
        systems: The systems to run, by their names in `results`. Empty selects all.
        rounds: The number of measured runs of each case.
        quick: Whether to use tiny inputs, which only test the suite.
        queries: A directory with a user's Nexmark SQL query files.
        baseline: The commit that the `regression` suite compares with.
    """

    only: Sequence[str] = ()
    systems: Sequence[str] = ()
    rounds: int = 3
    quick: bool = False
    queries: Path | None = None
    baseline: str | None = None

    def selects(self, case: str) -> bool:
        return not self.only or case in self.only

    def includes(self, system: str) -> bool:
        return not self.systems or system in self.systems

    def cases(self, names: Iterable[str], quick: Sequence[str] = ()) -> list[str]:
        """Return the selected names, and reject a selection that is not among them.

        Args:
            quick: The default selection of a quick run, if that is not every name.
        """
        names = list(names)
        if unknown := [case for case in self.only if case not in names]:
            raise UsageError(f"unknown case {unknown[0]!r}; choose from {', '.join(names)}")
        if self.quick and quick and not self.only:
            return list(quick)
        return list(filter(self.selects, names))

    def included(self, *systems: str) -> list[str]:
        """Return the selected systems among those that a suite supports."""
        return list(filter(self.includes, systems))
