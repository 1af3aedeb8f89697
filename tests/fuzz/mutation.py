"""Random damage to messages."""

from __future__ import annotations

import random
from collections.abc import Sequence


def mutated(rng: random.Random, message: bytes, fragments: Sequence[bytes]) -> bytes:
    """Return a message with a few edits, which may insert `fragments` of the format's syntax."""
    data = bytearray(message)
    for _ in range(rng.choice([1, 1, 1, 2, 5])):
        start = rng.randint(0, len(data))
        end = start + rng.choice([0, 1, 1, 2, 8])
        match rng.randrange(7):
            case 0:
                del data[start:]
            case 1:
                del data[start:end]
            case 2:
                data[start:end] = rng.randbytes(1)
            case 3:
                source = rng.randint(0, len(data))
                data[start:start] = data[source : source + rng.randint(1, 40)]
            case 4 if start < len(data):
                data[start] = (data[start] + rng.choice([-1, 1, 32, 128])) % 256
            case _:
                data[start:end] = rng.choice(fragments)
    return bytes(data)
