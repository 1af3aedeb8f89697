"""The Pattern API: stages, conditions, quantifiers, contiguity and skip strategies."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any, Final, NamedTuple

from flowyarn.cep.functions import IterativeCondition, SimpleCondition
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError, milliseconds
from flowyarn.errors import ProgramError

#: The name used for group patterns.
GROUP_NAME: Final = "GroupPattern"

#: A predicate that receives the event and, if it is iterative, the context.
Test = Callable[..., bool]


class Contiguity(Enum):
    """The events that are allowed between two successive events of a match."""

    STRICT = "nothing"
    RELAXED = "events that do not match"
    ANY = "anything: every choice is a match"


class WithinType(Enum):
    """The interval that `Pattern.within` limits.

    `FIRST_AND_LAST` is the interval between the first and last events of a match.
    `PREVIOUS_AND_CURRENT` is the interval between the previously accepted event and the event of
    the current stage.
    """

    FIRST_AND_LAST = "from a match's first event to its last one"
    PREVIOUS_AND_CURRENT = "from the event before to the stage's own"


class StageKind(Enum):
    """Whether a stage requires an event or forbids it."""

    TAKE = "take"
    NOT_NEXT = "not next"
    NOT_FOLLOWED_BY = "not followed by"


class Part(NamedTuple):
    """A single predicate of a compound condition."""

    #: The condition as the user has passed it, which can have a lifecycle and checkpoint hooks.
    function: object
    test: Test
    #: Whether the predicate also receives the context.
    iterative: bool
    #: Whether the predicate is combined with the preceding ones by OR instead of AND.
    alternative: bool = False


@dataclass(frozen=True)
class Condition:
    """A sequence of predicates, combined from left to right by AND or OR."""

    parts: tuple[Part, ...] = ()

    @property
    def iterative(self) -> bool:
        """Whether any predicate needs access to the partial match."""
        return any(part.iterative for part in self.parts)

    def functions(self) -> Iterator[object]:
        """Yield the user function of each predicate."""
        for part in self.parts:
            owner = getattr(part.function, "__self__", None)
            # A bound method stands for its condition. Any other object has its own lifecycle.
            is_condition = isinstance(owner, IterativeCondition | SimpleCondition)
            yield owner if is_condition else part.function

    def __call__(self, value: Any, context: Any) -> bool:
        """Return whether the event satisfies the condition."""
        holds = True
        for _, test, iterative, alternative in self.parts:
            if holds is not alternative:
                holds = bool(test(value, context) if iterative else test(value))
        return holds


@dataclass
class Stage:
    """A named element of a pattern sequence."""

    name: str
    kind: StageKind = StageKind.TAKE
    contiguity: Contiguity = Contiguity.RELAXED
    condition: Condition = Condition()
    at_least: int = 1
    at_most: int | None = 1
    inner: Contiguity = Contiguity.RELAXED
    #: Whether `times`, `one_or_more` or `times_or_more` was called.
    quantified: bool = False
    optional: bool = False
    greedy: bool = False
    until: Condition | None = None
    #: The stages of a group, which are repeated together.
    group: tuple[Stage, ...] | None = None
    #: The time limit between the first and last events of a match, in milliseconds.
    within_ms: int | None = None
    #: The time limit between the previous stage's last event and this stage's first event, in
    #: milliseconds. It is ignored if the stage has a quantifier.
    previous_ms: int | None = None
    #: The quantifier's `window_time`, in milliseconds. See `Pattern.one_or_more` for the events to
    #: which this limit applies.
    between_ms: int | None = None


def copied(stages: Iterable[Stage]) -> tuple[Stage, ...]:
    """Return copies of the stages that later changes to the pattern do not affect."""
    return tuple(replace(stage, group=stage.group and copied(stage.group)) for stage in stages)


class SkipKind(Enum):
    """The rule by which a match discards overlapping matches."""

    NO_SKIP = "no skip"
    TO_NEXT = "skip to next"
    PAST_LAST_EVENT = "skip past last event"
    TO_FIRST = "skip to first"
    TO_LAST = "skip to last"


@dataclass(frozen=True)
class AfterMatchSkipStrategy:
    """A strategy that controls which overlapping matches are discarded after a match.

    Create a strategy with one of the static methods and pass it to `Pattern.begin`.

    Args:
        kind: The rule for discarding matches.
        pattern_name: The pattern to skip to, for `skip_to_first` and `skip_to_last`.
        throws: Whether to fail if a match has no event to skip to.
    """

    kind: SkipKind = SkipKind.NO_SKIP
    pattern_name: str | None = None
    #: Whether to fail if a match has no event to skip to.
    throws: bool = False

    @staticmethod
    def no_skip() -> AfterMatchSkipStrategy:
        """Return a strategy that emits every match. This is the default."""
        return AfterMatchSkipStrategy()

    @staticmethod
    def skip_to_next() -> AfterMatchSkipStrategy:
        """Return a strategy that emits only the first match that starts with each event."""
        return AfterMatchSkipStrategy(SkipKind.TO_NEXT)

    @staticmethod
    def skip_past_last_event() -> AfterMatchSkipStrategy:
        """Return a strategy that resumes matching after the last event of each emitted match."""
        return AfterMatchSkipStrategy(SkipKind.PAST_LAST_EVENT)

    @staticmethod
    def skip_to_first(pattern_name: str) -> AfterMatchSkipStrategy:
        """Return a strategy that resumes matching at the first event of a named pattern.

        After a match is emitted, matches that started before its first event of `pattern_name` are
        discarded.

        Args:
            pattern_name: The name of the pattern to skip to. The pattern must not be inside a
                group.
        """
        return AfterMatchSkipStrategy(SkipKind.TO_FIRST, pattern_name)

    @staticmethod
    def skip_to_last(pattern_name: str) -> AfterMatchSkipStrategy:
        """Return a strategy that resumes matching at the last event of a named pattern.

        After a match is emitted, matches that started before its last event of `pattern_name` are
        discarded.

        Args:
            pattern_name: The name of the pattern to skip to. The pattern must not be inside a
                group.
        """
        return AfterMatchSkipStrategy(SkipKind.TO_LAST, pattern_name)

    def throw_exception_on_miss(self) -> AfterMatchSkipStrategy:
        """Return a copy of this strategy that fails if a match has no event to skip to.

        With `skip_to_first` or `skip_to_last`, the job fails with a `ProgramError` if the target
        event is missing or is the first event of the match.
        """
        return replace(self, throws=True)


class Pattern:
    """A sequence of named stages to detect in a stream.

    Create a pattern with `begin` and append stages with methods such as `next` and `followed_by`.
    Conditions and quantifiers modify the last stage in place. A condition is a `SimpleCondition`,
    an `IterativeCondition`, or a callable that takes `(event)` or `(event, context)`.

    Args:
        stage: The last stage of the pattern.
        previous: The pattern that precedes `stage`, or None for the first stage.
        skip: The after-match skip strategy.
    """

    def __init__(
        self, stage: Stage, previous: Pattern | None, skip: AfterMatchSkipStrategy
    ) -> None:
        self._stage = stage
        self._previous = previous
        self._skip = skip

    # ------------------------------------------------------------------------------------ sequence

    @staticmethod
    def begin(
        name: str | Pattern, after_match_skip_strategy: AfterMatchSkipStrategy | None = None
    ) -> Pattern:
        """Start a new pattern.

        Args:
            name: The name of the first stage, or a `Pattern` to use as a group.
            after_match_skip_strategy: The strategy for discarding overlapping matches. By default,
                every match is emitted.

        Returns:
            A pattern with one stage.

        Raises:
            ArgumentTypeError: If `name` is neither a non-empty string nor a `Pattern`.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([1, 20, 3])
            >>> pattern = Pattern.begin("high").where(lambda n: n > 10)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'high': [20]}]
        """
        skip = after_match_skip_strategy or AfterMatchSkipStrategy.no_skip()
        return Pattern(_stage(name, Contiguity.STRICT), None, skip)

    def next(self, name: str | Pattern) -> Pattern:
        """Append a stage whose event must directly follow the previous event (strict contiguity).

        Args:
            name: The name of the new stage, or a `Pattern` to append as a group.

        Returns:
            A new pattern that ends with the new stage.

        Raises:
            ArgumentTypeError: If `name` is neither a non-empty string nor a `Pattern`.
            ProgramError: If a stage name is already in use.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, -1, 1, 0, 2])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.next("b").where(lambda n: n > 0)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'b': [2]}]
        """
        return self._append(_stage(name, Contiguity.STRICT))

    def followed_by(self, name: str | Pattern) -> Pattern:
        """Append a stage that accepts the next matching event (relaxed contiguity).

        Non-matching events in between are ignored.

        Args:
            name: The name of the new stage, or a `Pattern` to append as a group.

        Returns:
            A new pattern that ends with the new stage.

        Raises:
            ArgumentTypeError: If `name` is neither a non-empty string nor a `Pattern`.
            ProgramError: If a stage name is already in use.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, -1, 1, 2])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.followed_by("b").where(lambda n: n > 0)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'b': [1]}]
        """
        return self._append(_stage(name, Contiguity.RELAXED))

    def followed_by_any(self, name: str | Pattern) -> Pattern:
        """Append a stage that accepts any later matching event.

        Each matching event produces a separate match. Flink calls this non-deterministic relaxed
        contiguity.

        Args:
            name: The name of the new stage, or a `Pattern` to append as a group.

        Returns:
            A new pattern that ends with the new stage.

        Raises:
            ArgumentTypeError: If `name` is neither a non-empty string nor a `Pattern`.
            ProgramError: If a stage name is already in use.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, -1, 1, 2])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.followed_by_any("b").where(lambda n: n > 0)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'b': [1]}, {'a': [0], 'b': [2]}]
        """
        return self._append(_stage(name, Contiguity.ANY))

    def not_next(self, name: str) -> Pattern:
        """Append a stage that forbids a matching event directly after the previous event.

        Args:
            name: The name of the new stage.

        Returns:
            A new pattern that ends with the new stage.

        Raises:
            ArgumentTypeError: If `name` is not a non-empty string.
            ProgramError: If the name is already in use or the previous stage is optional.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([1, -1, 2, 0])
            >>> pattern = Pattern.begin("a").where(lambda n: n > 0)
            >>> pattern = pattern.not_next("b").where(lambda n: n < 0)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [2]}]
        """
        return self._append(Stage(_checked_name(name), StageKind.NOT_NEXT))

    def not_followed_by(self, name: str) -> Pattern:
        """Append a stage that forbids a matching event before the event of the next stage.

        At the end of a pattern, this stage requires `within` and forbids a matching event until the
        time limit has passed.

        Args:
            name: The name of the new stage.

        Returns:
            A new pattern that ends with the new stage.

        Raises:
            ArgumentTypeError: If `name` is not a non-empty string.
            ProgramError: If the name is already in use or the previous stage is optional.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, -1, 1, 0, 2])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.not_followed_by("b").where(lambda n: n < 0)
            >>> pattern = pattern.followed_by("c").where(lambda n: n > 0)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'c': [2]}]
        """
        return self._append(Stage(_checked_name(name), StageKind.NOT_FOLLOWED_BY))

    def _append(self, stage: Stage) -> Pattern:
        names = set(_names(self.stages()))
        for name in _names([stage]):
            if name in names:
                raise ProgramError(f"the pattern has two stages named {name!r}")
        if stage.kind is not StageKind.TAKE and self._stage.optional:
            raise ProgramError(
                f"NOT pattern {stage.name!r} cannot follow the optional pattern "
                f"{self._stage.name!r}"
            )
        return Pattern(stage, self, self._skip)

    # ------------------------------------------------------------------- conditions

    def where(self, condition: Any) -> Pattern:
        """Add a condition to the last stage, combined with its existing conditions by AND.

        Args:
            condition: A `SimpleCondition`, an `IterativeCondition`, or a callable that takes
                `(event)` or `(event, context)`.

        Returns:
            This pattern, for chaining.

        Raises:
            ArgumentTypeError: If `condition` is neither a condition nor a callable.
            ProgramError: If the last stage is a group.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([1, 5, 20])
            >>> pattern = Pattern.begin("a").where(lambda n: n > 1)
            >>> pattern = pattern.where(lambda n: n < 10)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [5]}]
        """
        return self._join(condition, alternative=False)

    def or_where(self, condition: Any) -> Pattern:
        """Add a condition to the last stage, combined with its existing conditions by OR.

        Args:
            condition: A `SimpleCondition`, an `IterativeCondition`, or a callable that takes
                `(event)` or `(event, context)`.

        Returns:
            This pattern, for chaining.

        Raises:
            ArgumentTypeError: If `condition` is neither a condition nor a callable.
            ProgramError: If the last stage is a group.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, 5, 20])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.or_where(lambda n: n > 10)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0]}, {'a': [20]}]
        """
        return self._join(condition, alternative=True)

    def _join(self, condition: Any, *, alternative: bool) -> Pattern:
        if self._stage.group is not None:
            raise ProgramError(
                "a group of patterns cannot have a condition",
                hint="add the condition to the patterns inside the group",
            )
        parts = self._stage.condition.parts
        part = _part(condition)._replace(alternative=alternative and bool(parts))
        self._stage.condition = Condition((*parts, part))
        return self

    def subtype(self, subtype_class: type) -> Pattern:
        """Restrict the last stage to events that are instances of a class.

        Args:
            subtype_class: The required class of the events.

        Returns:
            This pattern, for chaining.

        Raises:
            ProgramError: If the last stage is a group.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([1, "x", 2])
            >>> pattern = Pattern.begin("a").subtype(str)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': ['x']}]
        """
        return self.where(lambda event: isinstance(event, subtype_class))

    def until(self, condition: Any) -> Pattern:
        """Set a stop condition for a looping stage.

        The stage accepts no more events once an event satisfies the condition. Call `one_or_more`
        or `times_or_more` first.

        Args:
            condition: A `SimpleCondition`, an `IterativeCondition`, or a callable that takes
                `(event)` or `(event, context)`.

        Returns:
            This pattern, for chaining.

        Raises:
            ArgumentTypeError: If `condition` is neither a condition nor a callable.
            ProgramError: If the stage has a maximum number of repetitions or already has a stop
                condition.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, 1, 2, -1, 3])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.next("b").where(lambda n: n > 0).one_or_more()
            >>> pattern = pattern.until(lambda n: n < 0)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'b': [1]}, {'a': [0], 'b': [1, 2]}]
        """
        self._once("until()", self._stage.until is not None)
        if self._stage.at_most is not None:
            raise ProgramError(
                "until() requires a pattern without an upper limit",
                hint="call one_or_more() or times_or_more() first",
            )
        self._stage.until = Condition((_part(condition),))
        return self

    def within(self, time: Any, within_type: WithinType = WithinType.FIRST_AND_LAST) -> Pattern:
        """Set a time limit for the match.

        Args:
            time: The exclusive limit, as a `Time`, `Duration`, `timedelta` or number of
                milliseconds.
            within_type: The interval to limit. `FIRST_AND_LAST` limits the time between the first
                and last events of the match. `PREVIOUS_AND_CURRENT` limits the time between the
                previously accepted event and the event of the last stage. For a stage with a
                quantifier, use the quantifier's `window_time` instead of `PREVIOUS_AND_CURRENT`.

        Returns:
            This pattern, for chaining.

        Raises:
            ArgumentTypeError: If `time` is not a duration.
            ArgumentValueError: If `time` is not positive.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> from flowyarn.common import WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy = strategy.with_timestamp_assigner(lambda millis, _: millis)
            >>> events = env.from_collection([1000, 5000, 5500])
            >>> events = events.assign_timestamps_and_watermarks(strategy)
            >>> pattern = Pattern.begin("a").next("b").within(1000)
            >>> matches = CEP.pattern(events, pattern)
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [5000], 'b': [5500]}]
        """
        millis = _positive_millis(time)
        if within_type is WithinType.PREVIOUS_AND_CURRENT:
            self._stage.previous_ms = millis
        else:
            self._stage.within_ms = millis
        return self

    # --------------------------------------------------------------------------------- quantifiers

    def one_or_more(self, window_time: Any = None) -> Pattern:
        """Let the last stage occur one or more times.

        Args:
            window_time: The time limit between events, as a `Time`, `Duration`, `timedelta` or
                number of milliseconds, or None for no limit. As in Flink, the limit also applies
                between the preceding event and the stage's first event. It does not apply to the
                last repetition of `times` or to the repetitions that `one_or_more` adds after the
                first.

        Returns:
            This pattern, for chaining.

        Raises:
            ArgumentValueError: If `window_time` is not positive.
            ProgramError: If the stage is a NOT pattern or already has a quantifier.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, 1, 2])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.next("b").where(lambda n: n > 0).one_or_more()
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'b': [1]}, {'a': [0], 'b': [1, 2]}]
        """
        return self._quantify(1, None, window_time)

    def times_or_more(self, times: int, window_time: Any = None) -> Pattern:
        """Let the last stage occur at least `times` times.

        Args:
            times: The minimum number of occurrences.
            window_time: The time limit between events, or None for no limit. See `one_or_more`.

        Returns:
            This pattern, for chaining.

        Raises:
            ArgumentValueError: If `times` or `window_time` is not positive.
            ProgramError: If the stage is a NOT pattern or already has a quantifier.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, 1, 2, 3])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.next("b").where(lambda n: n > 0).times_or_more(2)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'b': [1, 2]}, {'a': [0], 'b': [1, 2, 3]}]
        """
        return self._quantify(times, None, window_time)

    def times(
        self, from_times: int, to_times: int | None = None, window_time: Any = None
    ) -> Pattern:
        """Let the last stage occur an exact number of times, or a number within a range.

        Args:
            from_times: The exact number of occurrences, or the minimum if `to_times` is set. A
                minimum of 0 makes the stage optional.
            to_times: The maximum number of occurrences, inclusive.
            window_time: The time limit between events, or None for no limit. See `one_or_more`.

        Returns:
            This pattern, for chaining.

        Raises:
            ArgumentValueError: If the number or range is invalid, or `window_time` is not positive.
            ProgramError: If the stage is a NOT pattern or already has a quantifier.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([1, 2, 3])
            >>> pattern = Pattern.begin("a").times(2)
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [1, 2]}, {'a': [2, 3]}]
        """
        if to_times is not None and from_times == 0:
            self._quantify(1, to_times, window_time)
            self._stage.optional = True
            return self
        most = from_times if to_times is None else to_times
        return self._quantify(from_times, most, window_time)

    def _quantify(self, at_least: int, at_most: int | None, window_time: Any) -> Pattern:
        self._check_not_negated("a quantifier")
        self._once("a quantifier", self._stage.quantified)
        if at_least < 1 or (at_most is not None and at_most < at_least):
            raise ArgumentValueError(f"invalid number of occurrences: from {at_least} to {at_most}")
        if window_time is not None:
            self._stage.between_ms = _positive_millis(window_time)
        self._stage.at_least, self._stage.at_most = at_least, at_most
        self._stage.quantified = True
        self._stage.optional = False  # an earlier `optional()` has no effect, as in Flink
        return self

    def optional(self) -> Pattern:
        """Make the last stage optional.

        Call this method after a quantifier, because a quantifier resets it.

        Returns:
            This pattern, for chaining.

        Raises:
            ProgramError: If the stage is a NOT pattern, is already optional, or follows a greedy
                stage.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, 1])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.next("b").where(lambda n: n > 0).optional()
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0]}, {'a': [0], 'b': [1]}]
        """
        self._check_not_negated("optional()")
        self._once("optional()", self._stage.optional)
        if self._previous is not None and self._previous._stage.greedy:
            raise ProgramError(
                f"optional pattern {self._stage.name!r} cannot follow the greedy pattern "
                f"{self._previous._stage.name!r}"
            )
        self._stage.optional = True
        return self

    def greedy(self) -> Pattern:
        """Make the last stage accept as many events as possible.

        Events that this stage can accept are not offered to the following stage. This method has no
        effect on a stage with an exact number of occurrences.

        Returns:
            This pattern, for chaining.

        Raises:
            ProgramError: If the stage has no quantifier, is a group, or uses `allow_combinations`.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([0, 1, 2, -1])
            >>> pattern = Pattern.begin("a").where(lambda n: n == 0)
            >>> pattern = pattern.next("b").where(lambda n: n > 0).one_or_more().greedy()
            >>> pattern = pattern.next("c")
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [0], 'b': [1, 2], 'c': [-1]}]
        """
        self._check_quantified("greedy()")
        if self._stage.group is not None:
            raise ProgramError("greedy() cannot be applied to a group of patterns")
        self._exclusive("greedy()", "allow_combinations()", Contiguity.ANY)
        self._stage.greedy = True
        return self

    def consecutive(self) -> Pattern:
        """Require the events of the last stage to directly follow each other (strict contiguity).

        Returns:
            This pattern, for chaining.

        Raises:
            ProgramError: If the stage has no quantifier, or already uses `consecutive` or
                `allow_combinations`.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([1, -1, 2, 3])
            >>> pattern = Pattern.begin("a").where(lambda n: n > 0)
            >>> pattern = pattern.times(2).consecutive()
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [2, 3]}]
        """
        self._check_quantified("consecutive()")
        self._once("consecutive()", self._stage.inner is Contiguity.STRICT)
        self._exclusive("consecutive()", "allow_combinations()", Contiguity.ANY)
        self._stage.inner = Contiguity.STRICT
        return self

    def allow_combinations(self) -> Pattern:
        """Let the last stage skip matching events, so that each combination produces a match.

        Returns:
            This pattern, for chaining.

        Raises:
            ProgramError: If the stage has no quantifier, or already uses `consecutive` or
                `allow_combinations`.

        Example:
            >>> from flowyarn.cep import CEP, Pattern
            >>> events = env.from_collection([1, 2, 3])
            >>> pattern = Pattern.begin("a").times(2).allow_combinations()
            >>> matches = CEP.pattern(events, pattern).in_processing_time()
            >>> list(matches.select(lambda match: match).execute_and_collect())
            [{'a': [1, 2]}, {'a': [1, 3]}, {'a': [2, 3]}]
        """
        self._check_quantified("allow_combinations()")
        self._once("allow_combinations()", self._stage.inner is Contiguity.ANY)
        self._exclusive("allow_combinations()", "consecutive()", Contiguity.STRICT)
        self._stage.inner = Contiguity.ANY
        return self

    def _check_not_negated(self, modifier: str) -> None:
        if self._stage.kind is not StageKind.TAKE:
            raise ProgramError(
                f"{modifier} cannot be applied to the NOT pattern {self._stage.name!r}"
            )

    def _check_quantified(self, modifier: str) -> None:
        self._check_not_negated(modifier)
        if not self._stage.quantified:
            raise ProgramError(
                f"{modifier} requires a pattern with a quantifier",
                hint="call one_or_more() or times() first",
            )

    def _exclusive(self, modifier: str, other: str, inner: Contiguity) -> None:
        if self._stage.inner is inner:
            raise ProgramError(f"{modifier} and {other} are mutually exclusive")

    def _once(self, modifier: str, before: bool) -> None:
        if before:
            raise ProgramError(f"the pattern {self._stage.name!r} already has {modifier}")

    # ----------------------------------------------------------------------------------- accessors

    def get_name(self) -> str:
        """Return the name of the last stage."""
        return self._stage.name

    def get_previous(self) -> Pattern | None:
        """Return the pattern without its last stage, or None if it has only one stage."""
        return self._previous

    def get_after_match_skip_strategy(self) -> AfterMatchSkipStrategy:
        """Return the after-match skip strategy of this pattern."""
        return self._skip

    def stages(self) -> list[Stage]:
        """Return the stages of this pattern, in order.

        Example:
            >>> from flowyarn.cep import Pattern
            >>> [stage.name for stage in Pattern.begin("a").next("b").stages()]
            ['a', 'b']
        """
        before = [] if self._previous is None else self._previous.stages()
        return [*before, self._stage]


def _positive_millis(time: Any) -> int:
    millis = milliseconds(time)
    if millis <= 0:
        raise ArgumentValueError(f"pattern time limit must be positive, got {millis} ms")
    return millis


def _stage(name: Any, contiguity: Contiguity) -> Stage:
    if isinstance(name, Pattern):
        return Stage(GROUP_NAME, contiguity=contiguity, group=tuple(name.stages()))
    return Stage(_checked_name(name), contiguity=contiguity)


def _names(stages: Iterable[Stage]) -> Iterator[str]:
    for stage in stages:
        if stage.group is None:
            yield stage.name
        else:
            yield from _names(stage.group)


def _checked_name(name: Any) -> str:
    if not isinstance(name, str) or not name:
        raise ArgumentTypeError(f"pattern name must be a non-empty string, got {name!r}")
    return name


def _part(condition: Any) -> Part:
    """Convert a condition to a `Part`, detecting whether it takes the context argument."""
    if isinstance(condition, IterativeCondition):
        return Part(condition, condition.filter, True)
    if isinstance(condition, SimpleCondition):
        return Part(condition, condition.filter, False)
    if not callable(condition):
        raise ArgumentTypeError(f"not a condition: {condition!r}")
    try:
        parameters = inspect.signature(condition).parameters.values()
    except ValueError:  # built-in functions may have no signature
        return Part(condition, condition, False)
    required = [
        parameter
        for parameter in parameters
        if parameter.default is parameter.empty
        and parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
    ]
    return Part(condition, condition, len(required) == 2)
