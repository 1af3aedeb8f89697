"""A fuzz target that compares the compiled `loads` and `dumps` with the standard library."""

from __future__ import annotations

import json
import random
from typing import Any

from flowyarn.native.compiled import extension
from tests.fuzz.json_documents import FRAGMENTS, Documents
from tests.fuzz.mutation import mutated


def check_calls(rng: random.Random) -> None:
    """Parse a document and damaged copies of it, and write the values again."""
    native: Any = extension("stdlib_json")
    codec = native.Codec([])
    documents = Documents(rng, None, rng.choice([0, 0.1, 0.5]))
    message = documents.array([documents.anything(3)] * rng.choice([1, 1, 1, 60])).encode()
    if rng.random() < 0.3:
        message = documents.anything(0).encode()  # a token directly before the end of the input
    assert documents.oddity or codec.loads(message) is not NotImplemented, message
    for data in (message, *(mutated(rng, message, FRAGMENTS) for _ in range(8))):
        document = rng.choice([data, data.decode("latin-1"), data.decode(errors="surrogateescape")])
        value = codec.loads(document)
        if value is not NotImplemented:
            assert ascii(value) == ascii(json.loads(document)), document
        else:
            value = document
        options: dict[str, Any] = {
            "ensure_ascii": rng.random() < 0.5,
            "sort_keys": rng.random() < 0.5,
            "separators": rng.choice([(", ", ": "), (",", ":"), ("", " " * 3000)]),
        }
        value = [value, rng.randrange(-(10**17), 10**17) // 10 ** rng.randrange(17) / 10**6]
        text = codec.dumps(value, **options)
        assert text is NotImplemented or text == json.dumps(value, **options), (value, options)
