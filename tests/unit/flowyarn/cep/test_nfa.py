"""Tests of the NFA with examples and against a brute-force matcher."""

from __future__ import annotations

import itertools
from contextlib import suppress

import cloudpickle
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowyarn.cep import AfterMatchSkipStrategy, Pattern, WithinType
from flowyarn.cep.nfa import NFA, State
from flowyarn.cep.pattern import Contiguity, StageKind
from flowyarn.errors import ProgramError


def like(*letters):
    return lambda event: event[0] in letters


def run(pattern: Pattern, events, times=None):
    """Return the matches and the timed-out partial matches, as strings."""
    nfa, state, matches, late = NFA(pattern), State(), [], []
    for event, time in zip(events, times or range(len(events)), strict=True):
        result = nfa.process(state, event, time)
        state = result.state
        matches += result.matches
        late += [part for part, _ in result.timed_out]
    return [text(match) for match in matches], [text(match) for match in late]


def text(match) -> str:
    return " ".join(event for events in match.values() for event in events)


def find_matches(pattern: Pattern, events: str) -> list[str]:
    return run(pattern, events.split())[0]


def begin(letters: str, skip=None) -> Pattern:
    return Pattern.begin(letters, skip).where(like(*letters))


class TestContiguity:
    A = "b0 a x y b1 x b2"

    def test_next_pattern_requires_strict_contiguity(self):
        assert find_matches(begin("a").next("b").where(like("b")), self.A) == []
        assert find_matches(begin("a").next("b").where(like("b")), "a b1 b2") == ["a b1"]

    def test_followed_by_pattern_skips_non_matching_events(self):
        assert find_matches(begin("a").followed_by("b").where(like("b")), self.A) == ["a b1"]

    def test_followed_by_any_pattern_can_also_skip_matching_events(self):
        assert find_matches(begin("a").followed_by_any("b").where(like("b")), self.A) == [
            "a b1",
            "a b2",
        ]


class TestTimeBetween:
    """Time limits between the events of a stage.

    As in Flink, the limit does not apply to the last event or to the iterations of a loop.
    """

    def test_window_time_of_a_times_quantifier_limits_the_gap_between_repetitions(self):
        pattern = begin("a").times(3, window_time=3)
        assert run(pattern, ["a1", "a2", "a3", "a4"], [0, 2, 4, 9]) == (
            ["a1 a2 a3", "a2 a3 a4"],
            ["a3"],
        )

    def test_window_time_of_a_loop_limits_the_gap_after_the_preceding_pattern(self):
        pattern = begin("s").followed_by("a").where(like("a")).one_or_more(window_time=3)
        assert run(pattern, ["s1", "a1", "a2"], [0, 2, 9])[0] == ["s1 a1", "s1 a1 a2"]
        assert run(pattern, ["s1", "a1"], [0, 3]) == ([], ["s1"])

    def test_window_time_longer_than_the_within_clause_is_rejected(self):
        pattern = begin("a").times(1, 3, window_time=30).within(20)
        with pytest.raises(ProgramError, match="between events of 'a' exceeds"):
            NFA(pattern)


class TestLoops:
    EVENTS = "a x b1 b2 y b3 x b4 c"
    LOOPED = ("b1", "b2", "b3", "b4")

    def ends(self, inner, events=EVENTS):
        pattern = inner(begin("a").followed_by_any("b").where(like("b")).one_or_more())
        return set(find_matches(pattern.followed_by("c").where(like("c")), events))

    def test_loop_has_relaxed_contiguity_by_default(self):
        runs = [self.LOOPED[start:end] for start, end in itertools.combinations(range(5), 2)]
        assert self.ends(lambda p: p) == {f"a {' '.join(events)} c" for events in runs}

    def test_loop_with_allow_combinations_matches_every_subsequence_of_its_events(self):
        assert self.ends(Pattern.allow_combinations) == {
            f"a {' '.join(events)} c"
            for length in range(1, 5)
            for events in itertools.combinations(self.LOOPED, length)
        }

    @pytest.mark.parametrize(
        ("inner", "expected"),
        [
            (Pattern.consecutive, "r1|r1 r2"),
            (lambda p: p, "r1|r1 r2|r1 r2 r3|r1 r2 r3 r4"),
        ],
    )
    def test_consecutive_loop_ends_at_the_first_non_matching_event(self, inner, expected):
        loop = inner(begin("s").followed_by("r").where(like("r")).one_or_more())
        pattern = loop.followed_by("e").where(like("e"))
        matches = set(find_matches(pattern, "s x y r1 r2 x r3 r4 y e"))
        assert matches == {f"s {middle} e" for middle in expected.split("|")}

    def test_until_condition_stops_the_loop(self):
        pattern = begin("a").one_or_more().until(like("b"))
        matches = set(find_matches(pattern, "a1 b a2 x y a3 b a4"))
        assert matches == {"a1", "a2", "a2 a3", "a3", "a4"}

    def test_times_quantifier_matches_the_specified_number_of_repetitions(self):
        twice = begin("a").times(2)
        assert find_matches(twice, "a1 a2 a3") == ["a1 a2", "a2 a3"]
        repeated = begin("a").times(2, 3)
        assert find_matches(repeated, "a1 x a2 a3") == ["a1 a2", "a1 a2 a3", "a2 a3"]
        many = begin("a").times_or_more(2)
        assert find_matches(many, "a1 a2 a3") == ["a1 a2", "a1 a2 a3", "a2 a3"]
        none = begin("s").next("a").where(like("a")).times(0, 2).next("b").where(like("b"))
        assert find_matches(none, "s b") == ["s b"]
        assert find_matches(none, "s a b") == ["s a b"]

    def test_sequence_matches_with_or_without_its_optional_pattern(self):
        pattern = begin("a").next("b").where(like("b")).optional().next("c").where(like("c"))
        assert find_matches(pattern, "a b c a c") == ["a b c", "a c"]

    def test_greedy_loop_consumes_events_that_also_match_the_following_pattern(self):
        loop = begin("a").one_or_more()
        end = loop.greedy().followed_by("end").where(like("a", "b"))
        assert find_matches(end, "a1 a2 b") == ["a1 a2 b", "a2 b"]

    def test_greedy_quantifier_has_no_effect_on_the_last_pattern_of_a_sequence(self):
        loop = begin("c").followed_by("a").where(like("a")).one_or_more().optional()
        loop = loop.consecutive().greedy()
        assert find_matches(loop, "c a1 a2") == ["c", "c a1", "c a1 a2"]

    def test_until_condition_stops_a_greedy_loop(self):
        loop = begin("c").followed_by("a").where(like("a")).one_or_more().optional().greedy()
        loop = loop.until(lambda event: event == "a9")
        end = loop.followed_by("d").where(like("d"))
        assert find_matches(end, "c a1 a2 a9 d") == ["c a1 a2 d"]
        assert find_matches(end, "c a1 a2 a9 a3 d") == ["c a1 a2 d"]
        assert find_matches(end, "c x d") == ["c d"]


class TestNot:
    def test_not_next_pattern_forbids_only_the_immediately_following_event(self):
        pattern = begin("a").not_next("n").where(like("n")).followed_by("b").where(like("b"))
        assert find_matches(pattern, "a n b") == []
        assert find_matches(pattern, "a b n") == ["a b"]
        assert find_matches(pattern, "a x n b") == ["a b"]

    def test_event_matching_a_not_next_pattern_discards_the_preceding_loop_match(self):
        loop = begin("a").followed_by_any("b").where(like("b")).one_or_more()
        pattern = loop.not_next("n").where(like("n")).followed_by("c").where(like("c"))
        assert find_matches(pattern, "a b1 n b2 c") == ["a b2 c"]

    def test_not_followed_by_pattern_ignores_the_event_that_completes_the_match(self):
        pattern = begin("a").not_followed_by("n").where(like("n")).followed_by("end")
        assert find_matches(pattern, "a n") == ["a n"]
        longer = pattern.next("last")
        assert find_matches(longer, "a n x") == []

    def test_trailing_not_next_pattern_matches_only_after_one_more_event_arrives(self):
        pattern = begin("a").not_next("n").where(like("n"))
        assert find_matches(pattern, "a1 n a2 x") == ["a2"]
        assert find_matches(pattern, "a1") == []

    def test_not_followed_by_pattern_discards_a_match_with_a_forbidden_event_in_between(self):
        pattern = begin("a").not_followed_by("n").where(like("n")).followed_by("b").where(like("b"))
        assert find_matches(pattern, "a x n b") == []
        assert find_matches(pattern, "a x b n") == ["a b"]

    def test_trailing_not_followed_by_pattern_matches_only_after_the_timeout(self):
        pattern = begin("a").not_followed_by("n").where(like("n")).within(10)
        assert run(pattern, ["a1", "n", "a2", "x", "y"], [0, 9, 20, 29, 30]) == (["a2"], [])


class TestWithin:
    PATTERN = begin("a").followed_by("b").where(like("b")).within(10)

    def test_time_limit_of_the_within_clause_is_exclusive(self):
        assert run(self.PATTERN, ["a", "b"], [0, 9]) == (["a b"], [])
        assert run(self.PATTERN, ["a", "b"], [0, 10]) == ([], ["a"])

    def test_shortest_of_several_within_clauses_sets_the_time_limit(self):
        pattern = begin("a").within(5).next("b").where(like("b")).within(10)
        assert run(pattern, ["a", "b"], [0, 6]) == ([], ["a"])

    def test_partial_match_with_two_branches_times_out_once(self):
        loop = begin("a").followed_by("b").where(like("b")).one_or_more()
        pattern = loop.followed_by("c").where(like("c")).within(10)
        assert run(pattern, ["a", "b", "x"], [0, 1, 20]) == ([], ["a b"])

    def test_within_clause_of_type_previous_and_current_limits_the_gap_between_events(self):
        pattern = begin("a").followed_by("b").where(like("b")).followed_by("c").where(like("c"))
        pattern.within(5, WithinType.PREVIOUS_AND_CURRENT)
        assert run(pattern, ["a", "b", "c"], [0, 9, 13]) == (["a b c"], [])
        assert run(pattern, ["a", "b", "c"], [0, 9, 14]) == ([], ["a b"])
        none = begin("a").not_followed_by("n").where(like("n"))
        none.within(5, WithinType.PREVIOUS_AND_CURRENT)
        assert run(none, ["a", "x", "n"], [0, 5, 6]) == (["a"], [])

    def test_timed_out_match_is_timestamped_with_its_deadline_not_the_detection_time(self):
        nfa = NFA(self.PATTERN)
        state = nfa.process(State(), "a", 3).state
        assert nfa.process(state, "x", 20).timed_out == [({"a": ["a"]}, 13)]


class TestAsInFlink:
    """Behavior that follows from no rule but was observed in Flink's NFA."""

    def test_matches_completed_by_the_same_event_are_emitted_in_the_same_order_as_in_flink(self):
        loop = begin("a").one_or_more().allow_combinations()
        assert find_matches(loop, "a1 a2 a3 a4")[-8:] == [
            "a1 a2 a3 a4",
            "a1 a2 a4",
            "a1 a4",
            "a1 a3 a4",
            "a2 a3 a4",
            "a2 a4",
            "a3 a4",
            "a4",
        ]

    def test_partial_match_times_out_twice_after_its_loop_skips_an_event_as_in_flink(self):
        loop = begin("a").one_or_more().followed_by("b").where(like("b")).within(10)
        assert run(loop, ["a", "x"], [0, 20]) == ([], ["a"])
        assert run(loop, ["a", "x", "x"], [0, 1, 20]) == ([], ["a", "a"])

    def test_not_followed_by_pattern_after_a_loop_needs_another_event_before_the_timeout(self):
        pattern = begin("a").one_or_more().not_followed_by("n").where(like("n")).within(3)
        assert run(pattern, ["a", "x"], [0, 3]) == ([], ["a"])
        assert run(pattern, ["a", "x", "x"], [0, 1, 3]) == (["a"], ["a"])

    def test_trailing_not_followed_by_pattern_does_not_wait_for_an_earlier_within_clause(self):
        pattern = begin("a").within(5).not_followed_by("n").where(like("n"))
        assert find_matches(pattern, "a n") == ["a"]


class TestGroups:
    A_B = begin("a").followed_by("b").where(like("b"))

    def test_group_pattern_follows_the_contiguity_with_which_it_was_appended(self):
        pattern = begin("c").followed_by(self.A_B).next("d").where(like("d"))
        assert find_matches(pattern, "c x a x b d") == ["c a b d"]
        assert find_matches(pattern, "c a b x d") == []
        assert find_matches(begin("c").next(self.A_B), "c x a b") == []
        assert find_matches(begin("c").followed_by_any(self.A_B), "c a1 a2 b") == [
            "c a1 b",
            "c a2 b",
        ]

    def test_times_quantifier_repeats_a_whole_group_pattern(self):
        twice = Pattern.begin(self.A_B).times(2)
        assert find_matches(twice, "a1 b1 x a2 b2") == ["a1 a2 b1 b2"]
        assert find_matches(twice.consecutive().next("c").where(like("c")), "a b x a b c") == []

    def test_optional_looping_group_repeats_zero_or_more_times_up_to_its_until_condition(self):
        loop = begin("c").followed_by(self.A_B).one_or_more().until(like("u")).optional()
        pattern = loop.followed_by("d").where(like("d"))
        assert find_matches(pattern, "c d") == ["c d"]
        assert find_matches(pattern, "c a1 b1 a2 b2 d") == ["c a1 a2 b1 b2 d", "c d", "c a1 b1 d"]
        assert find_matches(pattern, "c a1 b1 u a2 b2 d") == ["c a1 b1 d", "c d"]

    def test_group_pattern_can_be_nested_in_another_group_pattern(self):
        inner = begin("b").next("c").where(like("c"))
        pattern = begin("a").next(Pattern.begin(inner).times(2).next("d").where(like("d")))
        assert find_matches(pattern, "a b1 c1 b2 c2 d") == ["a b1 b2 c1 c2 d"]

    def test_looping_group_that_can_match_an_empty_sequence_is_rejected(self):
        loop = begin("c").next(begin("a").optional()).one_or_more()
        with pytest.raises(ProgramError, match="zero events cannot be repeated") as refused:
            NFA(loop)
        assert "mandatory, such as 'a'" in str(refused.value)


class TestSkip:
    @pytest.mark.parametrize(
        ("skip", "expected"),
        [
            (AfterMatchSkipStrategy.no_skip(), [1, 2, 3, 4]),
            (AfterMatchSkipStrategy.skip_to_next(), [1, 2, 3, 4]),
            (AfterMatchSkipStrategy.skip_past_last_event(), [1]),
            (AfterMatchSkipStrategy.skip_to_first("r"), [1, 2, 3, 4]),
            (AfterMatchSkipStrategy.skip_to_last("r"), [1, 4]),
        ],
    )
    def test_skip_strategy_selects_the_start_events_of_a_leading_loop(self, skip, expected):
        pattern = begin("r", skip).one_or_more().consecutive().next("e").where(like("e"))
        events = ["x", "r1", "r2", "r3", "r4", "e"]
        assert run(pattern, events)[0] == [" ".join(events[start:]) for start in expected]

    @pytest.mark.parametrize(
        ("skip", "expected"),
        [
            (AfterMatchSkipStrategy.no_skip(), [0, 1, 2, 3]),
            (AfterMatchSkipStrategy.skip_to_first("tail"), [0, 2]),
        ],
    )
    def test_skip_to_first_strategy_discards_matches_that_start_before_its_target(
        self, skip, expected
    ):
        head = begin("pq", skip).times(2).consecutive()
        pattern = head.next("tail").where(like("q")).one_or_more().greedy()
        events = ["p1", "p2", "q1", "q2", "q3", "q4", "e"]
        matches = run(pattern.next("e").where(like("e")), events)[0]
        assert matches == [" ".join(events[start:]) for start in expected]

    @pytest.mark.parametrize(
        ("skip", "expected"),
        [
            (AfterMatchSkipStrategy.no_skip(), ["s1 r1", "s1 r1 r2", "s1 r1 r2 r3", "s2 r3"]),
            (AfterMatchSkipStrategy.skip_to_next(), ["s1 r1", "s2 r3"]),
        ],
    )
    def test_skip_to_next_strategy_keeps_only_one_match_per_start_event(self, skip, expected):
        pattern = begin("s", skip).next("r").where(like("r")).one_or_more()
        assert find_matches(pattern, "s1 r1 r2 s2 r3") == expected

    def test_complete_match_is_held_back_while_an_earlier_partial_match_could_discard_it(self):
        skip = AfterMatchSkipStrategy.skip_past_last_event()

        def grows(event, context):
            return event[0] == "c" and event[1] == context.get_events_for_pattern("ab")[0][1]

        pattern = begin("ab", skip).followed_by("c").where(grows)
        # [b2 c2] is complete, but the earlier partial match [a1] may still discard it.
        assert find_matches(pattern, "a1 b2 c2") == []
        assert find_matches(pattern, "a1 b2 c2 c1") == ["a1 c1"]
        assert run(pattern.within(5), ["a1", "b2", "c2", "x"], [0, 1, 2, 5])[0] == ["b2 c2"]

    def test_skip_strategy_determines_how_far_matches_of_repeated_events_overlap(self):
        events = "b1 b2 b3 b4 b5 b6 b7"

        def twice(skip):
            return begin("b", skip).times(2).next("end").where(like("b")).times(2)

        first = AfterMatchSkipStrategy.skip_to_first("end")
        assert find_matches(twice(first), events) == ["b1 b2 b3 b4", "b3 b4 b5 b6"]
        last = AfterMatchSkipStrategy.skip_to_last("end")
        assert find_matches(twice(last), events) == ["b1 b2 b3 b4", "b4 b5 b6 b7"]
        past = AfterMatchSkipStrategy.skip_past_last_event()
        assert find_matches(begin("b", past).times(3), events) == ["b1 b2 b3", "b4 b5 b6"]

    def test_skip_strategy_emits_only_the_first_of_several_alternative_matches(self):
        past = AfterMatchSkipStrategy.skip_past_last_event()
        pattern = begin("a", past).followed_by_any("b").where(like("b"))
        pattern = pattern.followed_by_any("c").where(like("c")).followed_by("d").where(like("d"))
        assert find_matches(pattern, "a1 a2 b1 b2 c1 c2 d1 d2") == ["a1 b1 c1 d1"]
        following = begin("a", AfterMatchSkipStrategy.skip_to_next())
        following = following.followed_by_any("b").where(like("b"))
        assert find_matches(following, "a1 b1 a2 b2") == ["a1 b1", "a2 b2"]

    def test_skip_to_last_strategy_can_target_a_leading_or_trailing_loop(self):
        skip = AfterMatchSkipStrategy.skip_to_last("b")
        end = begin("a", skip).next("b").where(like("b")).one_or_more().consecutive()
        assert find_matches(end, "a1 b1 a2 b2 b3 a3 b4") == ["a1 b1", "a2 b2", "a3 b4"]
        last = begin("a", AfterMatchSkipStrategy.skip_to_last("a")).one_or_more().consecutive()
        last = last.greedy().next("b").where(like("b"))
        assert find_matches(last, "a1 a2 a3 b1") == ["a1 a2 a3 b1", "a3 b1"]

    def test_throw_exception_on_miss_option_raises_if_the_skip_target_matched_no_event(self):
        skip = AfterMatchSkipStrategy.skip_to_first("b").throw_exception_on_miss()
        pattern = begin("a", skip).next("b").where(like("b")).optional().next("c").where(like("c"))
        assert find_matches(pattern, "a b c") == ["a b c"]
        with pytest.raises(ProgramError, match="cannot skip to 'b'"):
            find_matches(pattern, "a c")

    def test_match_is_still_emitted_if_the_skip_target_matched_no_event(self):
        pattern = begin("a", AfterMatchSkipStrategy.skip_to_first("b")).next("b").where(like("b"))
        pattern = pattern.one_or_more().optional().consecutive().next("c").where(like("c"))
        assert find_matches(pattern, "a c") == ["a c"]

    def test_matches_are_emitted_in_the_order_of_their_first_events(self):
        def same(event, context):
            (first,) = context.get_events_for_pattern("a")
            return event[0] == "b" and event[1] == first[1]

        pattern = begin("a", AfterMatchSkipStrategy.skip_to_first("c"))
        pattern = pattern.followed_by("c").where(like("c")).followed_by("b").where(same)
        assert find_matches(pattern, "a1 c a2 c b2 b1") == ["a1 c b1", "a2 c b2"]


class TestConditions:
    def test_pattern_conditions_combine_as_conjunction_and_disjunction(self):
        pattern = Pattern.begin("p").where(lambda n: n > 2).where(lambda n: n < 5)
        pattern = pattern.or_where(lambda n: n == 9)
        result = [n for n in range(10) if NFA(pattern).process(State(), n, 0).matches]
        assert result == [3, 4, 9]

        pattern.where(lambda n: n > 3)
        assert [n for n in range(10) if NFA(pattern).process(State(), n, 0).matches] == [4, 9]

    def test_iterative_condition_sees_previous_events(self):
        def rises(event, context):
            so_far = context.get_events_for_pattern("rise")
            assert context.timestamp() == 7
            return not so_far or event > so_far[-1]

        pattern = Pattern.begin("rise").where(rises).times(3).consecutive()
        nfa, state, matches = NFA(pattern), State(), []
        for value in (1, 2, 3, 3, 4):
            result = nfa.process(state, value, 7)
            state = result.state
            matches += result.matches
        assert matches == [{"rise": [1, 2, 3]}]

    def test_processing_an_event_does_not_mutate_the_previous_nfa_state(self):
        nfa = NFA(begin("a").next("b").where(like("b")))
        middle = nfa.process(State(), "a", 0).state
        assert nfa.process(middle, "x", 1).matches == []
        assert nfa.process(middle, "b", 1).matches == [{"a": ["a"], "b": ["b"]}]


def test_nfa_of_long_pattern_can_be_pickled():
    pattern = begin("a").times(1, 500).followed_by("b").where(like("b"))
    nfa = cloudpickle.loads(cloudpickle.dumps(NFA(pattern)))
    state = nfa.process(State(), "a", 0).state
    assert nfa.process(state, "b", 1).matches == [{"a": ["a"], "b": ["b"]}]


def test_nfa_rejects_invalid_patterns():
    with pytest.raises(ProgramError, match="without within"):
        NFA(begin("a").not_followed_by("n"))
    with pytest.raises(ProgramError, match="refers to unknown pattern"):
        NFA(begin("a", AfterMatchSkipStrategy.skip_to_last("z")))


# ---------------------------------------------------------- Comparison with a brute-force matcher.


def all_matches(pattern: Pattern, events) -> list[str]:
    """Return all matches by checking every choice of events for every repetition count."""
    stages = pattern.stages()
    takes = [stage for stage in stages if stage.kind is StageKind.TAKE]
    choices = []
    for stage in takes:
        most = len(events) if stage.at_most is None else min(stage.at_most, len(events))
        choices.append([0] * stage.optional + list(range(stage.at_least, most + 1)))
    result = []
    for counts in itertools.product(*choices):
        slots = [
            other_stage
            for other_stage, count in zip(takes, counts, strict=True)
            for _ in range(count)
        ]
        for picked in itertools.combinations(range(len(events)), len(slots)):
            if slots and allowed(pattern, slots, picked, events):
                result.append(" ".join(events[index] for index in picked))
    return sorted(result)


def allowed(pattern, slots, picked, events) -> bool:
    stages = pattern.stages()
    for candidate in stages:
        candidate.greedy &= candidate.at_least != candidate.at_most

    def ok(stage, index):
        return stage.condition(events[index], None)

    if not all(ok(stage, index) for stage, index in zip(slots, picked, strict=True)):
        return False
    within = min((stage.within_ms for stage in stages if stage.within_ms), default=None)
    if within is not None and picked[-1] - picked[0] >= within:
        return False
    left = stages.index(slots[-1])
    waited_for = [
        stage for stage in stages[left:-1] if stage.greedy or stage.kind is StageKind.NOT_NEXT
    ]
    if any(ok(other_stage, picked[-1]) for other_stage in waited_for):
        return False
    # Greedy stages that are skipped at the start must not match the first event.
    if any(stage.greedy and ok(stage, picked[0]) for stage in stages[: stages.index(slots[0])]):
        return False
    for step in range(1, len(picked)):
        before, stage = slots[step - 1], slots[step]
        low, high = picked[step - 1], picked[step]
        loop = before is stage
        completes = step == len(picked) - 1
        contiguity = stage.inner if loop else stage.contiguity
        between = range(low + 1, high)
        if contiguity is Contiguity.STRICT and high != low + 1:
            return False
        if contiguity is Contiguity.RELAXED and any(ok(stage, index) for index in between):
            return False
        start, end = stages.index(before), stages.index(stage)
        following = stages[start + 1 : start + 2] if loop else stages[start + 1 : end]
        for other in following:
            nots = other.kind is StageKind.NOT_FOLLOWED_BY
            if nots and any(ok(other, index) for index in range(low + 1, high + (not completes))):
                return False
            if not loop and other.greedy and any(ok(other, n) for n in range(low + 1, high + 1)):
                return False
            has_minimum = not loop or slots[:step].count(stage) >= stage.at_least
            if has_minimum and other.kind is StageKind.NOT_NEXT and ok(other, low + 1):
                return False
        if not loop and before.greedy and any(ok(before, n) for n in range(low + 1, high + 1)):
            return False
    return True


@st.composite
def patterns(draw) -> Pattern:
    """Generate patterns that `allowed` can check.

    A negative stage appears only between mandatory stages, and the preceding stage has no
    quantifier.
    """
    letters = st.sets(st.sampled_from("abc"), min_size=1, max_size=2)
    pattern = Pattern.begin("s0").where(like(*draw(letters)))
    count = draw(st.integers(1, 3))
    behind_not = False
    for number in range(1, count + 1):
        once = draw(st.booleans())
        if not once:
            quantifier = draw(st.sampled_from(["one_or_more", "times 2", "times 1 2", "or more"]))
            if quantifier == "one_or_more":
                pattern.one_or_more()
            elif quantifier == "or more":
                pattern.times_or_more(2)
            else:
                pattern.times(*map(int, quantifier.split()[1:]))
            inner = [Pattern.consecutive, Pattern.allow_combinations, Pattern.greedy]
            for modifier in draw(st.lists(st.sampled_from(inner), max_size=2, unique=True)):
                with suppress(ProgramError):  # allow_combinations conflicts with the others
                    modifier(pattern)
        greedy = pattern.get_previous() is not None and pattern.stages()[-2].greedy
        optional = not greedy and not behind_not and draw(st.integers(0, 3)) == 0
        if optional:
            pattern.optional()
        if number == count:
            break
        behind_not = once and not optional and draw(st.integers(0, 2)) == 0
        if behind_not:
            name = f"n{number}"
            add = draw(st.sampled_from([Pattern.not_next, Pattern.not_followed_by]))
            pattern = add(pattern, name).where(like(*draw(letters)))
        add = draw(st.sampled_from([Pattern.next, Pattern.followed_by, Pattern.followed_by_any]))
        pattern = add(pattern, f"s{number}").where(like(*draw(letters)))
    if draw(st.booleans()):
        pattern.within(draw(st.integers(1, 6)))
    return pattern


@pytest.mark.extended
@settings(max_examples=300, deadline=None)
@given(pattern=patterns(), letters=st.text("abcd", max_size=6))
def test_nfa_agrees_with_brute_force_matcher(pattern, letters):
    events = [f"{letter}{number}" for number, letter in enumerate(letters)]
    assert sorted(run(pattern, events)[0]) == all_matches(pattern, events)
