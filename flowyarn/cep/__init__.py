"""Complex event processing (CEP): detects event patterns in a stream.

    pattern = Pattern.begin("low").where(is_low).followed_by("high").where(is_high).within(...)
    CEP.pattern(keyed_stream, pattern).select(make_alert)

Names and semantics follow Flink's CEP library, which is not available in PyFlink.
"""

from __future__ import annotations

from flowyarn.cep.functions import (
    IterativeCondition,
    PatternFlatSelectFunction,
    PatternProcessFunction,
    PatternSelectFunction,
    PatternTimeoutFunction,
    RichIterativeCondition,
    SimpleCondition,
    TimedOutPartialMatchHandler,
)
from flowyarn.cep.pattern import AfterMatchSkipStrategy, Pattern, WithinType
from flowyarn.cep.pattern_stream import CEP, PatternStream

__all__ = [
    "CEP",
    "AfterMatchSkipStrategy",
    "IterativeCondition",
    "Pattern",
    "PatternFlatSelectFunction",
    "PatternProcessFunction",
    "PatternSelectFunction",
    "PatternStream",
    "PatternTimeoutFunction",
    "RichIterativeCondition",
    "SimpleCondition",
    "TimedOutPartialMatchHandler",
    "WithinType",
]
