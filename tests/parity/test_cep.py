"""End-to-end tests of CEP: user-defined conditions and functions, keys, and side outputs."""

from __future__ import annotations

from flowyarn.cep import CEP, Pattern, PatternProcessFunction, TimedOutPartialMatchHandler
from flowyarn.common import Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import OutputTag

#: (user, second, action), out of order by up to two seconds.
ACTIONS = [
    ("ann", 1, "login"),
    ("bob", 4, "fail"),
    ("bob", 2, "fail"),
    ("ann", 5, "buy"),
    ("bob", 6, "fail"),
    ("bob", 7, "login"),
    ("eve", 8, "login"),
    ("eve", 30, "buy"),
]
TIMED_OUT = OutputTag("timed-out", Types.STRING())


class Seconds(TimestampAssigner):
    def extract_timestamp(self, value, record_timestamp):
        return value[1] * 1000


class Bought(PatternProcessFunction, TimedOutPartialMatchHandler):
    def process_match(self, match, ctx):
        yield f"{match['login'][0][0]} bought"

    def process_timed_out_match(self, match, ctx):
        yield TIMED_OUT, f"{match['login'][0][0]} until {ctx.timestamp()}"


def is_action(action):
    return lambda event: event[2] == action


def actions(env):
    strategy = WatermarkStrategy.for_monotonous_timestamps().with_timestamp_assigner(Seconds())
    return env.from_collection(ACTIONS).assign_timestamps_and_watermarks(strategy)


def test_greedy_looping_pattern_takes_all_consecutive_events_before_the_next_pattern(
    env, collect
) -> None:
    fails = Pattern.begin("fail").where(is_action("fail")).times_or_more(3).consecutive().greedy()
    pattern = fails.next("login").where(is_action("login"))
    matches = CEP.pattern(actions(env).key_by(lambda event: event[0]), pattern)
    selected = matches.select(lambda match: [event[1] for event in match["fail"]])
    assert collect(selected) == [[2, 4, 6]]


def test_timed_out_partial_matches_are_emitted_to_a_side_output(env, collect) -> None:
    pattern = Pattern.begin("login").where(is_action("login"))
    pattern = pattern.followed_by("buy").where(is_action("buy")).within(10_000)
    matches = CEP.pattern(actions(env).key_by(lambda event: event[0]), pattern)
    bought = matches.process(Bought(), Types.STRING())
    both = bought.map(str, Types.STRING()).union(bought.get_side_output(TIMED_OUT))
    assert collect(both) == ["ann bought", "bob until 17000", "eve until 18000"]


def test_non_keyed_stream_is_matched_as_one_sequence(env, collect) -> None:
    pattern = Pattern.begin("buy").where(is_action("buy")).next("other")
    selected = CEP.pattern(actions(env), pattern).select(lambda match: match["other"][0][0])
    assert collect(selected) == ["bob"]
