"""IDs of 32 hex digits, either random or derived from a name.

The source of randomness is a parameter, so that tests and the simulator can replace it.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

import mmh3

#: The number of hex digits of ids in Flink's REST API.
ID_HEX_DIGITS: Final = 32
#: The number of digits of a shortened ID, which is also the minimum length of an ID prefix.
SHORT_ID_HEX_DIGITS: Final = 8

RandomBytes = Callable[[int], bytes]


def random_id(random_bytes: RandomBytes = os.urandom) -> str:
    """Return a new random ID."""
    return random_bytes(ID_HEX_DIGITS // 2).hex()


def is_id(text: str) -> bool:
    """Return whether a string is a well-formed ID."""
    return len(text) == ID_HEX_DIGITS and is_id_prefix(text)


def is_id_prefix(text: str) -> bool:
    """Return whether a string is a well-formed ID or an ID prefix of at least 8 digits."""
    in_length = SHORT_ID_HEX_DIGITS <= len(text) <= ID_HEX_DIGITS
    return in_length and all(c in "0123456789abcdefABCDEF" for c in text)


def operator_id_from_uid(uid: str) -> str:
    """Return the operator ID for a uid, computed as in Flink.

    The ID is the 128-bit murmur3 hash (x64, seed 0) of the UTF-8 encoded uid.
    """
    return mmh3.mmh3_x64_128_digest(uid.encode("utf-8"), 0).hex()
