from __future__ import annotations

import pytest

from flowyarn.cep import AfterMatchSkipStrategy, IterativeCondition, Pattern, SimpleCondition
from flowyarn.cep.graph import Graph
from flowyarn.common import Time
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError
from flowyarn.errors import ProgramError


def test_two_sequences_built_from_the_same_start_pattern_are_independent() -> None:
    start = Pattern.begin("start")
    first, other = start.next("one"), start.followed_by("other")
    assert [stage.name for stage in first.stages()] == ["start", "one"]
    assert [stage.name for stage in other.stages()] == ["start", "other"]
    assert first.get_previous() is start
    assert other.get_name() == "other"


def test_sequence_uses_the_skip_strategy_of_its_first_pattern() -> None:
    skip = AfterMatchSkipStrategy.skip_to_first("a")
    assert Pattern.begin("a", skip).next("b").get_after_match_skip_strategy() == skip
    assert Pattern.begin("a").get_after_match_skip_strategy() == AfterMatchSkipStrategy.no_skip()


def test_shortest_of_several_within_clauses_sets_the_time_limit() -> None:
    pattern = Pattern.begin("a").within(Time.seconds(3)).next("b").within(Time.seconds(5))
    assert Graph(pattern.stages()).within_ms == 3000
    assert Graph(Pattern.begin("a").stages()).within_ms is None


def test_conditions_accept_objects_and_callables() -> None:
    class Big(SimpleCondition):
        def filter(self, value):
            return value > 5

    class First(IterativeCondition):
        def filter(self, value, ctx):
            return ctx is None

    (stage,) = Pattern.begin("a").where(Big()).where(First()).stages()
    assert stage.condition.iterative
    assert stage.condition(6, None)
    assert not stage.condition(5, None)
    (typed,) = Pattern.begin("a").subtype(str).stages()
    assert [typed.condition(event, None) for event in ("x", 1)] == [True, False]
    (plain,) = Pattern.begin("a").where(bool).or_where(lambda n, least=0: n == least).stages()
    assert not plain.condition.iterative
    assert plain.condition(0, None)


@pytest.mark.parametrize(
    ("make", "error", "message"),
    [
        (lambda: Pattern.begin(""), ArgumentTypeError, "name"),
        (
            lambda: Pattern.begin(Pattern.begin("a")).where(bool),
            ProgramError,
            "cannot have a condition",
        ),
        (lambda: Pattern.begin(Pattern.begin("a")).times(2).greedy(), ProgramError, "to a group"),
        (lambda: Pattern.begin("a").next(Pattern.begin("b").next("a")), ProgramError, "two stages"),
        (lambda: Pattern.begin("a").next("a"), ProgramError, "two stages"),
        (lambda: Pattern.begin("a").where(5), ArgumentTypeError, "condition"),
        (lambda: Pattern.begin("a").within(0), ArgumentValueError, "must be positive"),
        (lambda: Pattern.begin("a").times(0), ArgumentValueError, "0"),
        (lambda: Pattern.begin("a").times(3, 2), ArgumentValueError, "from 3 to 2"),
        (lambda: Pattern.begin("a").greedy(), ProgramError, "with a quantifier"),
        (lambda: Pattern.begin("a").consecutive(), ProgramError, "with a quantifier"),
        (lambda: Pattern.begin("a").times(2).until(bool), ProgramError, "upper limit"),
        (lambda: Pattern.begin("a").optional().not_next("b"), ProgramError, "optional"),
        (lambda: Pattern.begin("a").not_next("b").one_or_more(), ProgramError, "NOT pattern"),
        (lambda: Pattern.begin("a").not_next("b").optional(), ProgramError, "NOT pattern"),
        (
            lambda: Pattern.begin("a").times(1).one_or_more(),
            ProgramError,
            "already has a quantifier",
        ),
        (lambda: Pattern.begin("a").optional().optional(), ProgramError, "already"),
        (lambda: Pattern.begin("a").times(0, 2).optional(), ProgramError, "already"),
        (lambda: Pattern.begin("a").times(2).consecutive().consecutive(), ProgramError, "already"),
        (
            lambda: Pattern.begin("a").times(2).consecutive().allow_combinations(),
            ProgramError,
            "mutually exclusive",
        ),
        (
            lambda: Pattern.begin("a").times(2).greedy().next("b").optional(),
            ProgramError,
            "cannot follow the greedy",
        ),
        (
            lambda: Pattern.begin("a").one_or_more().greedy().next("b").optional(),
            ProgramError,
            "cannot follow the greedy",
        ),
    ],
)
def test_invalid_pattern_is_rejected(make, error, message) -> None:
    with pytest.raises(error, match=message):
        make()
