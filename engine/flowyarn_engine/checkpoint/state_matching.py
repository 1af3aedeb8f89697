"""Matching of a checkpoint's operators with a job's operators. The functions are pure.

A DataStream operator is matched by its ID. A SQL operator has a `StateIdentity` and is matched with
a saved operator of the same meaning. Several operators can have one meaning, for example if two
statements differ only in a filter. They are distinguished by their consumers, sinks and filters.

A SQL operator's state summarizes the rows that its sources have emitted. The state is therefore
restored only if the operator's inputs restore the state of the saved operator's inputs. Sinks are
exempt, because their pending transactions must be committed in any case.

State also reflects the filters that its rows have passed. `StateMatch.check` rejects the changes
after which a retraction no longer matches the row that it retracts.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from typing import Final, TypeAlias

from msgspec import Struct

from flowyarn.config.options import (
    ASSUME_UNCHANGED_QUERIES,
    DISTINCT_BUCKET,
    TABLE_DISTINCT_BUCKETS,
    TABLE_DISTINCT_SPLIT,
)
from flowyarn.errors import StateError
from flowyarn.system.text import printable
from flowyarn_engine.checkpoint.filter_changes import (
    FilterChange,
    filter_changes,
    have_same_filters,
)
from flowyarn_engine.checkpoint.metadata_pb2 import OperatorMetadata
from flowyarn_engine.checkpoint.python_upgrade import are_lambdas_recompiled, with_current_digests
from flowyarn_engine.graph.job_graph_pb2 import (
    ON_ANY_INPUT,
    ON_NO_INPUT,
    JobGraph,
    OperatorDescriptor,
    StateIdentity,
)

_Operator: TypeAlias = OperatorMetadata | OperatorDescriptor
#: Operator ID -> the saved operators that it could restore.
_Options: TypeAlias = dict[str, list[OperatorMetadata]]
_Test: TypeAlias = Callable[[StateIdentity, StateIdentity], bool]

_NAMES_SHOWN_MAX: Final = 5
_FIELDS_AFTER_0_1: Final = ("has_paths", "paths", "results", "emits_updates", "needs_history")
#: The relations and the kinds of the SQL operators that were vectorized after version 0.1.0.
_VECTORIZED_AFTER_0_1: Final = {
    ("OverAggregate", "KeyedProcessSpec"),
    ("Join", "IntervalJoinSpec"),
    ("Join", "CoProcessSpec"),
    ("TemporalJoin", "CoProcessSpec"),
}
_ALLOW: Final = (
    "`flow run --allowNonRestoredState`, `allowNonRestoredState: true` in jobs.yaml, or the option "
    "execution.state-recovery.ignore-unclaimed-state"
)
_ALLOW_FILTERS: Final = (
    "`--allowChangedFilters`, `allowChangedFilters: true` in jobs.yaml, or the option "
    "execution.state-recovery.allow-changed-filters"
)
_SAME_NAME: Final = (
    "Operators with the same name differ in their inputs, columns, parameters, functions, table "
    "options or time zone"
)
_RESTART: Final = "run the statement from the beginning of its input, without the savepoint"
#: A relation -> the queries with it that had wrong results in 0.1.0, and how to keep their state.
_FIXED_AFTER_0_1: Final = {
    "Join": (
        "a RIGHT or FULL join with USING or NATURAL",
        "join with ON and use the left table's join columns",
    ),
    "AssignWindows": ("a filter on the result of SESSION", "filter the input of SESSION instead"),
}


class StateMatch(Struct, frozen=True):
    """The result of matching saved operators with a job's operators.

    Attributes:
        restored: The saved operator that each of the job's operators restores, by the latter's ID.
        rewired: The IDs of the matched operators whose inputs may have changed. Their saved
            watermark and end of input do not apply.
        retained: The job's operators that restore state.
        new: The job's operators that restore nothing.
        dropped: The saved operators that have state that no operator restores.
        refiltered: The changed filters of restored operators and of the consumers of queries.
        unmatched: The new operators that would receive retractions of rows from before the restore.
        old_relations: The relations of the SQL operators that version 0.1.0 has saved.
        other_python: The Python version of the checkpoint, if it may be the cause of a mismatch.
    """

    restored: dict[str, OperatorMetadata]
    rewired: set[str]
    retained: list[OperatorDescriptor]
    new: list[OperatorDescriptor]
    dropped: list[OperatorMetadata]
    refiltered: list[FilterChange]
    unmatched: list[OperatorDescriptor]
    old_relations: set[str]
    other_python: str

    def lines(self) -> list[str]:
        """Return a line for each state that is kept, new or dropped."""
        # The job graph does not record whether a DataStream operator or a sink has state.
        new = [
            operator
            for operator in self.new
            if operator.has_coordinator or (operator.uid and not operator.identity.is_sink)
        ]
        changed = {change.operator.id for change in self.refiltered if change.operator}
        groups = {
            "kept": [_label(operator) for operator in self.retained if operator.id not in changed],
            "kept (filter changed)": list(map(_change_label, self.refiltered)),
            "new": list(map(_label, new)),
            "dropped": list(map(_label, self.dropped)),
        }
        return [
            f"{outcome:7}  {label}"
            for outcome, labels in groups.items()
            for label in sorted(labels)
        ]

    def listing(self, heading: str) -> str:
        """Return `lines` under a heading, without the control characters that names may contain."""
        return printable("\n".join([heading, *[f"  {line}" for line in self.lines()]]), lines=True)

    def check(self, graph: JobGraph) -> None:
        """Reject the restore if it needs a permission that the job does not have.

        Raises:
            StateError: If state would be lost, or a change to a query would corrupt its results.
        """
        try:
            self._check(graph)
        except StateError as error:
            for relation in sorted(self.old_relations.intersection(_FIXED_AFTER_0_1)):
                query, rewrite = _FIXED_AFTER_0_1[relation]
                error.hint = (
                    f"{error.hint}. If the query is unchanged and has {query}, version 0.1.0 "
                    f"computed wrong results: {_RESTART}, or {rewrite} to keep the old behavior "
                    "and the state"
                )
            _explain_python(error, self.other_python)
            raise

    def _check(self, graph: JobGraph) -> None:
        if not graph.allow_non_restored_state:
            self._require_all_restored()
        updating = [change for change in self.refiltered if change.is_updating]
        if updating and graph.changed_filters != ON_ANY_INPUT:
            detail = (
                "rows that only the old filter accepted would never be retracted, and rows that "
                "only the new filter accepts would be retracted although they were never added"
            )
            if not any(change.is_certain for change in updating):
                detail += (
                    ". A savepoint of version 0.1.0 does not record which filter has changed, "
                    "so it may be harmless. To find out, first restore the unchanged job and "
                    "take a new savepoint"
                )
            raise StateError(
                "a filter on updating input has changed for "
                f"{_names(map(_change_label, updating))}",
                detail=detail,
                hint=f"undo the change, {_RESTART}, or accept wrong results with {_ALLOW_FILTERS}",
            )
        if self.unmatched and not graph.allow_unmatched_retractions:
            raise StateError(
                f"{_names(map(_label, self.unmatched))} would start empty after a restored "
                "updating input",
                detail="a new operator would receive retractions of rows that it never received",
                hint=f"undo the change, {_RESTART}, or accept wrong results with the option "
                "execution.state-recovery.allow-unmatched-retractions",
            )
        if self.refiltered and graph.changed_filters == ON_NO_INPUT:
            raise StateError(
                f"a filter has changed for {_names(map(_change_label, self.refiltered))}",
                detail="the state and the sink tables still contain the rows that passed the old "
                "filter, and lack the earlier rows that only the new filter accepts",
                hint=f"{_RESTART}, or keep the state with {_ALLOW_FILTERS}",
            )

    def _require_all_restored(self) -> None:
        if not self.dropped:
            return
        is_sql = any(map(_is_identified, self.dropped))
        new = [_label(operator) for operator in self.new if _is_identified(operator)]
        hint = f"undo the change to the query, or discard that state with {_ALLOW}"
        if remedy := self._split_remedy():
            hint = f"if the query is unchanged, {remedy}; otherwise {hint}"
        if new and not is_sql and not any(map(_is_identified, self.retained)):
            hint = (
                "the checkpoint has no state of a SQL query in a format that this version reads; "
                f"start without the checkpoint, or discard that state with {_ALLOW}"
            )
        elif not is_sql:
            new = [operator.name for operator in self.new]
            hint = (
                "set a `uid` on operators to match them with their state, or use `flow run -n` "
                "(`allowNonRestoredState: true` in jobs.yaml) to start without that state"
            )
        dropped = list(map(_label, self.dropped))
        detail = f"operators in the program but not in the checkpoint: {_names(new)}" if new else ""
        if is_sql and not set(dropped).isdisjoint(new):
            detail = f"{detail}. {_SAME_NAME}"
        raise StateError(
            "the checkpoint has state for operators that are not in the program: "
            f"{_names(dropped)}",
            detail=detail,
            hint=hint,
        )

    def _split_remedy(self) -> str:
        """Return the remedy if the options that split DISTINCT aggregations may have changed."""
        was_split, is_split = any(map(_is_split, self.dropped)), any(map(_is_split, self.new))
        if was_split and is_split:
            return f"set {TABLE_DISTINCT_BUCKETS.key} to its previous value"
        if is_split:
            return f"set {TABLE_DISTINCT_SPLIT.key} to false (version 0.1.0 ignored this option)"
        return f"set {TABLE_DISTINCT_SPLIT.key} to true" if was_split else ""


def match_state(
    saved: Sequence[OperatorMetadata], graph: JobGraph, python_version: str = ""
) -> StateMatch:
    """Match the operators of a checkpoint with the operators of a job.

    The kind (the type of operator) is compared because IDs can collide. Without a uid, an ID
    derives from the position in the graph, where another program may have a different operator.
    State that was written from a table into a savepoint has no kind and matches any operator with
    its ID.

    Args:
        python_version: The Python version that wrote the checkpoint, if it is known.

    Raises:
        StateError: If the state of SQL operators can be assigned in several ways.
    """
    operators = [operator for vertex in graph.vertices for operator in vertex.operators]
    other_python = python_version if are_lambdas_recompiled(python_version, graph) else ""
    if other_python and graph.assume_unchanged_queries:
        saved, other_python = with_current_digests(saved, graph), ""
    matcher = _Matcher(saved, operators)
    has_paths = any(operator.identity.has_paths for operator in saved)
    is_changed = _identities(saved, has_paths) != _identities(operators, has_paths)
    try:
        matcher.match(by_meaning=is_changed)
    except StateError as error:
        _explain_python(error, other_python)
        raise
    restored = matcher.restored
    # In a changed query, the ID of a stateless operator can belong to another statement.
    by_position = {
        operator.id
        for vertex in graph.vertices
        for operator in vertex.operators
        if is_changed and not (vertex.is_source or operator.uid)
    }
    restored_ids = {operator.id for operator in restored.values()}
    retracting = {op.id for op in operators if op.id in restored and op.identity.emits_updates}
    new = [operator for operator in operators if operator.id not in restored]
    return StateMatch(
        restored=restored,
        rewired=matcher.rewired | by_position,
        retained=[
            operator
            for operator in operators
            if operator.id in restored
            and (_is_stateful(operator) or _has_state(restored[operator.id]))
        ],
        new=new,
        dropped=[
            operator
            for operator in saved
            if operator.id not in restored_ids and _has_state(operator)
        ],
        refiltered=filter_changes(saved, operators, restored),
        unmatched=[
            operator
            for operator in new
            if operator.identity.needs_history
            and any(edge.operator_id in retracting for edge in operator.identity.inputs)
        ],
        old_relations=set() if has_paths else set(map(_relation, saved)),
        other_python=other_python,
    )


def _explain_python(error: StateError, other_python: str) -> None:
    """Add the remedy for recompiled lambdas, unless `other_python` is empty."""
    if other_python:
        error.hint = (
            f"the checkpoint is from Python {other_python}, which compiles lambdas differently. If "
            f"no query has changed, set {ASSUME_UNCHANGED_QUERIES.key} to true. Otherwise, "
            f"{error.hint}"
        )


def expected_state(graph: JobGraph) -> list[OperatorMetadata]:
    """Return the operators of a savepoint that a running job has not taken yet.

    SQL operators and operators with a coordinator are assumed to have state, and others to have
    none.
    """
    return [
        OperatorMetadata(
            id=operator.id,
            uid=operator.uid,
            name=operator.name,
            kind=operator.kind,
            identity=operator.identity if _is_identified(operator) else None,
            coordinator=b"?" if operator.has_coordinator or _is_stateful(operator) else b"",
        )
        for vertex in graph.vertices
        for operator in vertex.operators
    ]


def _is_same_query(old: StateIdentity, new: StateIdentity) -> bool:
    return (old.sinks, old.filters, old.outputs) == (new.sinks, new.filters, new.outputs)


def _share_sink(old: StateIdentity, new: StateIdentity) -> bool:
    return not set(old.sinks).isdisjoint(new.sinks)


def _share_query(old: StateIdentity, new: StateIdentity) -> bool:
    is_same_target = _share_sink(old, new) or old.sinks == new.sinks
    return is_same_target and not set(old.outputs).isdisjoint(new.outputs)


def _has_exchanged_inputs(old: StateIdentity, new: StateIdentity) -> bool:
    """Return whether a join has the same filters as before, but on other inputs.

    The inputs of a self-join differ only in their filters, so each would get the other's rows.
    """
    before, now = [sorted([*join.left_filters, *join.right_filters]) for join in (old, new)]
    return before == now and old.left_filters != new.left_filters


def _compete(first: StateIdentity, second: StateIdentity, old: StateIdentity) -> bool:
    """Return whether the state `old` belongs to only one of two operators that both fit it."""
    divide_sinks = all(_share_sink(old, new) for new in (first, second)) and not _share_sink(
        first, second
    )
    return not (divide_sinks or _is_same_query(first, second))


#: The tests that distinguish operators of one meaning, from the strictest to the weakest. They
#: choose among the candidates that `_Matcher._may_inherit` admits.
_TIE_BREAKERS: Final[tuple[_Test, ...]] = (
    _is_same_query,
    _share_query,
    lambda old, new: old.filters == new.filters and _share_sink(old, new),
    lambda old, new: old.filters == new.filters or _share_sink(old, new),
    lambda old, new: True,
)


class _Matcher:
    """The progress of `match_state`. `operators` must be in topological order."""

    def __init__(
        self, saved: Sequence[OperatorMetadata], operators: Sequence[OperatorDescriptor]
    ) -> None:
        self._saved = {operator.id: operator for operator in saved}
        self._operators = {operator.id: operator for operator in operators}
        self._old_statements, self._new_statements = _statements(saved), _statements(operators)
        self._moved_sinks = _moved_sinks(saved, operators)
        #: Saved operator ID -> the sinks of the operators that restore its state.
        self._claims: dict[str, set[str]] = {}
        #: The results of `_history`, and the number of each distinct history.
        self._histories: dict[str, object] = {}
        self._numbers: dict[object, int] = {}
        self._by_meaning: defaultdict[tuple[str, str], list[OperatorMetadata]] = defaultdict(list)
        for old in self._saved.values():
            self._by_meaning[_meaning(old)].append(old)
        self.restored: dict[str, OperatorMetadata] = {}
        self.rewired: set[str] = set()

    def match(self, *, by_meaning: bool) -> None:
        """Match the operators. Unless `by_meaning` is set, SQL operators are matched by ID too."""
        for key, operator in self._operators.items():
            saved = self._saved.get(key)
            if saved is None or state_kind(saved) not in ("", state_kind(operator)):
                continue
            if not (by_meaning and _is_identified(saved) and _is_identified(operator)):
                self._assign(operator, saved)
        if by_meaning:
            for group in self._groups():
                self._match_group(group)
            self._unmatch_inconsistent()

    def _assign(self, operator: OperatorDescriptor, saved: OperatorMetadata) -> None:
        self.restored[operator.id] = saved
        self._claims.setdefault(saved.id, set()).update(operator.identity.sinks)

    def _groups(self) -> list[list[OperatorDescriptor]]:
        """Return the unmatched SQL operators grouped by meaning, with consumers first."""
        depths: dict[str, int] = {}
        groups: defaultdict[tuple[str, str], list[OperatorDescriptor]] = defaultdict(list)
        for key, operator in self._operators.items():
            inputs = operator.identity.inputs
            depths[key] = 1 + max([depths[origin.operator_id] for origin in inputs], default=0)
            if _is_identified(operator) and key not in self.restored:
                groups[_meaning(operator)].append(operator)
        return sorted(groups.values(), key=lambda group: -max([depths[op.id] for op in group]))

    def _match_group(self, group: Sequence[OperatorDescriptor]) -> None:
        saved = self._by_meaning[_meaning(group[0])]
        required = {operator.id: self._required_by_consumers(operator, saved) for operator in group}

        fitting = {
            operator.id: [
                old
                for old in required[operator.id] or saved
                if self._may_inherit(old.identity, operator.identity)
            ]
            for operator in group
        }
        for operator in group:
            if len(required[operator.id]) == 1 and fitting[operator.id]:
                self._assign(operator, required[operator.id][0])
        for test in _TIE_BREAKERS:
            self._assign_passing(self._candidates(fitting), test)
        ambiguous = self._candidates(fitting)
        if ambiguous:
            options = {old.id: old for options in ambiguous.values() for old in options}
            raise _ambiguity([self._operators[key] for key in ambiguous], options.values())

    def _may_inherit(self, old: StateIdentity, new: StateIdentity) -> bool:
        """Return whether an operator may restore the state of a saved one of the same meaning.

        The state must not pass to a statement whose filter and sink both differ.
        """
        if new.is_sink or not new.paths:  # the state of sinks and sources is independent of filters
            return True
        if _has_exchanged_inputs(old, new):
            return False
        if not have_same_filters(old, new):
            has_same_sinks = old.sinks == new.sinks or set() < set(new.sinks) <= set(old.sinks)
            return has_same_sinks and self._moved_sinks.isdisjoint(new.sinks)
        # The digest of a sink's filters can depend on unused columns, unlike that of a query.
        if _share_sink(old, new) or not set(old.outputs).isdisjoint(new.outputs):
            return True
        before = {filters for sink in old.sinks for filters in self._old_statements[sink]}
        now = {filters for sink in new.sinks for filters in self._new_statements[sink]}
        return not (before and now and before.isdisjoint(now))

    def _required_by_consumers(
        self, operator: OperatorDescriptor, saved: Sequence[OperatorMetadata]
    ) -> list[OperatorMetadata]:
        """Return the saved operators that the matched consumers of `operator` have read.

        The list is empty if no consumer restricts the choice.
        """
        required: list[OperatorMetadata] = []
        for key, old_consumer in self.restored.items():
            consumer = self._operators[key].identity
            indices = {edge.index for edge in consumer.inputs if edge.operator_id == operator.id}
            for index in () if consumer.is_sink else sorted(indices):
                ids = {e.operator_id for e in old_consumer.identity.inputs if e.index == index}
                read = [old for old in saved if old.id in ids]
                if not read:
                    continue
                common = [old for old in required or read if old.id in ids]
                if not common and not self._are_equivalent([*required, *read]):
                    raise _ambiguity([operator], [*required, *read])
                required = common or required
        return required

    def _is_available(self, old: OperatorMetadata, operator: OperatorDescriptor) -> bool:
        """Return whether `operator` may restore `old`.

        Statements that shared an operator can each have their own now. All of them restore its
        state.
        """
        if old.id not in self._claims:
            return True
        unclaimed = set(old.identity.sinks) - self._claims[old.id]
        return not old.identity.is_sink and not unclaimed.isdisjoint(operator.identity.sinks)

    def _candidates(self, options: _Options) -> _Options:
        """Return the available options of the unmatched operators that have any."""
        candidates = {key: self._available(key, saved) for key, saved in options.items()}
        return {key: saved for key, saved in candidates.items() if saved}

    def _available(self, key: str, saved: Sequence[OperatorMetadata]) -> list[OperatorMetadata]:
        if key in self.restored:
            return []
        return [old for old in saved if self._is_available(old, self._operators[key])]

    def _assign_passing(self, candidates: _Options, test: _Test) -> None:
        """Match all operators for which `test` leaves no doubt."""
        passing: _Options = {}
        claimants: defaultdict[str, list[str]] = defaultdict(list)
        for key, options in candidates.items():
            identity = self._operators[key].identity
            if options := [old for old in options if test(old.identity, identity)]:
                passing[key] = options
            for old in options:
                claimants[old.id].append(key)
        while assigned := self._assign_next(passing, claimants, test):
            del passing[assigned]

    def _assign_next(
        self, passing: _Options, claimants: Mapping[str, Sequence[str]], test: _Test
    ) -> str | None:
        """Match the first operator for which `test` leaves no doubt, and return its ID.

        Args:
            passing: The saved operators that pass the test, for each unmatched operator.
            claimants: The inverse of `passing`.
        """
        for key, saved in passing.items():
            if not (options := self._available(key, saved)):
                continue
            operator, old = self._operators[key], options[0]
            rivals = [
                self._operators[other].identity
                for other in claimants[old.id]
                if other != key and self._available(other, [old])
            ]
            # Identical operators are paired in order, and so are the last sinks of a table, whose
            # state does not depend on their input.
            is_last_sink = operator.identity.is_sink and test is _TIE_BREAKERS[-1]
            has_one_option = self._are_equivalent(options) or all(
                _is_same_query(old.identity, option.identity) for option in options
            )
            is_contested = any(_compete(operator.identity, rival, old.identity) for rival in rivals)
            if is_last_sink or (has_one_option and not is_contested):
                self._assign(operator, old)
                return key
        return None

    def _are_equivalent(self, saved: Sequence[OperatorMetadata]) -> bool:
        """Return whether saved operators of one meaning have processed the same rows."""
        return len({self._history(old.id) for old in saved}) == 1

    def _history(self, key: str) -> object:
        """Return a value that is equal for saved operators that have processed the same rows.

        Each distinct history has a number, so that shared inputs are neither visited nor compared
        twice.
        """
        pending, waiting = [key], set()
        while pending:
            saved = self._saved.get(current := pending.pop())
            if current in self._histories:
                continue
            if saved is None or not (edges := saved.identity.inputs):
                self._histories[current] = current
            elif unknown := [e.operator_id for e in edges if e.operator_id not in self._histories]:
                if current in waiting:
                    raise StateError(f"the checkpoint lists {_label(saved)} as its own input")
                waiting.add(current)
                pending += [current, *unknown]
            else:
                inputs = frozenset([(e.index, self._histories[e.operator_id]) for e in edges])
                history = saved.identity.meaning, saved.identity.filters, inputs
                self._histories[current] = self._numbers.setdefault(history, len(self._numbers))
        return self._histories[key]

    def _unmatch_inconsistent(self) -> None:
        """Undo the match of each operator whose inputs do not restore its saved inputs."""
        for key, operator in self._operators.items():
            saved = self.restored.get(key)
            if saved is None or not (_is_identified(operator) and _is_identified(saved)):
                continue
            before = self._inputs(saved.identity, self._saved)
            now = self._inputs(operator.identity, self.restored)
            follows_rewired = any(e.operator_id in self.rewired for e in operator.identity.inputs)
            if operator.identity.is_sink and (now != before or follows_rewired):
                self.rewired.add(key)
            elif now != before:
                del self.restored[key]

    def _inputs(
        self, identity: StateIdentity, saved: Mapping[str, OperatorMetadata]
    ) -> dict[object, list[object]]:
        """Return the histories of an operator's inputs, by input index and meaning.

        The order within a list matters, because branches of a union that differ in their filters
        can also differ in the constants that they select.

        Args:
            saved: The saved operator for the ID of each input.
        """
        histories: defaultdict[object, list[object]] = defaultdict(list)
        for edge in identity.inputs:
            origin = saved.get(edge.operator_id)
            history = origin and self._history(origin.id)
            branches = histories[edge.index, origin and origin.identity.meaning]
            if history not in branches:
                branches.append(history)
        return histories


def _ambiguity(
    operators: Iterable[OperatorDescriptor], saved: Iterable[OperatorMetadata]
) -> StateError:
    return StateError(
        f"the state to restore is ambiguous for {_names(map(_label, operators))}",
        detail=f"candidates in the checkpoint: {_names(map(_label, saved))}",
        hint="these operators differ only in their filters and sinks; change either the filters or "
        "the sinks of one statement at a time, with a savepoint in between",
    )


def state_kind(operator: _Operator) -> str:
    """Return a value that is equal for the kinds of operators that can have the same state."""
    is_vectorized = (_relation(operator), operator.kind) in _VECTORIZED_AFTER_0_1
    return "BatchFunctionSpec" if is_vectorized else operator.kind


def _relation(operator: _Operator) -> str:
    return operator.uid.partition("-")[0] if _is_identified(operator) else ""


def _is_split(operator: _Operator) -> bool:
    return DISTINCT_BUCKET in operator.identity.label


def _is_identified(operator: _Operator) -> bool:
    return operator.HasField("identity")


def _identities(
    operators: Iterable[_Operator], has_paths: bool
) -> dict[str, tuple[str, StateIdentity]]:
    """Return kinds and identities by ID. Without `has_paths`, omit the fields that 0.1.0 lacks."""
    identities = {}
    for operator in filter(_is_identified, operators):
        identity = copy(operator.identity)
        for name in () if has_paths else _FIELDS_AFTER_0_1:
            identity.ClearField(name)
        identities[operator.id] = state_kind(operator), identity
    return identities


def _statements(operators: Iterable[_Operator]) -> defaultdict[str, set[str]]:
    """Return the digest of the filters of each statement, by sink table."""
    filters = defaultdict(set)
    for operator in operators:
        if operator.identity.is_sink:
            filters[operator.identity.sinks[0]].add(operator.identity.filters)
    return filters


def _moved_sinks(saved: Iterable[_Operator], operators: Iterable[_Operator]) -> set[str]:
    """Return the names of the saved sink tables that were removed or now write to another place."""
    before, now = [
        {(op.identity.sinks[0], op.identity.meaning) for op in job if op.identity.is_sink}
        for job in (saved, operators)
    ]
    return {name for name, _ in before} - {name for name, _ in before & now}


def _is_stateful(operator: _Operator) -> bool:
    """Return whether an operator is a source or a stateful operator of a SQL query."""
    identity = operator.identity
    return _is_identified(operator) and not (identity.is_sink or identity.is_transient)


def _meaning(operator: _Operator) -> tuple[str, str]:
    return state_kind(operator), operator.identity.meaning


def _has_state(operator: OperatorMetadata) -> bool:
    return bool(operator.coordinator) or any(subtask.sections for subtask in operator.subtasks)


def _label(operator: _Operator) -> str:
    identity = operator.identity
    if not _is_identified(operator):
        return operator.uid or operator.name
    if identity.is_sink or not identity.sinks:
        return identity.label
    return f"{identity.label} -> {'; '.join(identity.sinks)}"


def _change_label(change: FilterChange) -> str:
    if change.operator is not None:
        return _label(change.operator)
    return f"Query result -> {change.sink}" if change.sink else "Query result"


def _names(labels: Iterable[str]) -> str:
    names = list(labels)
    hidden = len(names) - _NAMES_SHOWN_MAX
    return ", ".join(names[:_NAMES_SHOWN_MAX]) + (f" and {hidden} more" if hidden > 0 else "")
