"""The job of spending.py with msgspec instead of `json`. Usage: spending_msgspec.py REQUEST."""

import sys

import msgspec
import spending

spending.define_job(
    msgspec.json.decode(sys.argv[1]),
    parse=lambda line: msgspec.json.decode(line),
    serialize=lambda total: str(msgspec.json.encode(total), "utf-8"),
).execute("spending")
