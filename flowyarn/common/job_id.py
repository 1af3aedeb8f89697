"""The unique identifier of a job."""

from __future__ import annotations

import os

from flowyarn.errors import UsageError
from flowyarn.system.ids import RandomBytes, is_id, random_id

__all__ = ["JobID"]


class JobID:
    """The unique identifier of a job, written as 32 hexadecimal digits.

    Args:
        hex_digits: The ID as a string of 32 hexadecimal digits.

    Raises:
        UsageError: If `hex_digits` is not a valid job ID.
    """

    __slots__ = ("_hex",)

    def __init__(self, hex_digits: str) -> None:
        if not is_id(hex_digits):
            raise UsageError(
                f'Cannot parse JobID from "{hex_digits}"',
                hint="a JobID has 32 hex digits, such as fd72014d4c864993a2e5a9287b4a9c5d",
            )
        self._hex = hex_digits.lower()

    @staticmethod
    def generate(random_bytes: RandomBytes = os.urandom) -> JobID:
        """Return a new random job ID.

        Args:
            random_bytes: A function that returns the requested number of random bytes.
        """
        return JobID(random_id(random_bytes))

    def __str__(self) -> str:
        return self._hex

    def __repr__(self) -> str:
        return f"JobID({self._hex!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JobID) and self._hex == other._hex

    def __hash__(self) -> int:
        return hash(self._hex)
