"""Functions that certainly neither change what they are given nor keep any of it but in state.

What they give need not be copied: nobody changes it afterwards. A function changes or keeps
something only by an assignment to what is not a local name of its own, by an operator in place, or
by a call. The compiler says where a function does so; what it calls and which names outside of it
it uses must be known not to. (Operators and attributes leave their objects alone, as Python demands
of them.) Whatever is not known for sure is taken to do more.
"""

from __future__ import annotations

import builtins
import datetime
import decimal
import dis
import inspect
import operator
import sys
from collections.abc import Iterator
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final

from flowyarn.common.types import Row
from flowyarn.datastream.state import ListState, MapState, ValueState
from flowyarn.records.values import all_immutable

#: Functions that neither change nor keep their arguments, and classes whose new instances hold at
#: most parts of them.
_READING_FUNCTIONS: Final[tuple[Any, ...]] = (
    *(abs, all, any, bool, bytes, chr, divmod, enumerate, float, format, hash, int, isinstance),
    *(len, max, min, ord, range, repr, reversed, round, str, sum, zip),
    *(dict, frozenset, list, set, tuple, Row, decimal.Decimal),
    *(datetime.date, datetime.datetime, datetime.time, datetime.timedelta),
)

#: Classes of state that leave the values put into them unchanged. (The other classes call the
#: user's functions.)
_STATES: Final = (ValueState, ListState, MapState)

#: Methods of state whose results are views, which change with the state.
_VIEWS: Final = {"items", "keys", "values"}

#: Further functions that neither change nor keep their arguments, by module and name, so that no
#: module needs to be imported.
_READING_NAMES: Final = {("json", "loads"), ("json", "dumps")}

_TIMES: Final = ("event", "processing")

#: Names of methods that only read: those of texts, dicts, Rows, times and contexts. Names that mean
#: a change in some other class are left out.
_READING_METHODS: Final = {name for name in dir(str) if name[0] != "_"} - {
    *("join", "replace", "translate"),
} | {
    *("get", "items", "keys", "values", "as_dict", "isoformat", "total_seconds"),
    *("timestamp", "get_current_key", "timer_service", "current_watermark"),
    *("current_processing_time", "time_domain"),
    *(f"{verb}_{time}_time_timer" for verb in ("register", "delete") for time in _TIMES),
}

_GETTERS: Final = (operator.itemgetter, operator.attrgetter)

#: Parts of the names of bytecode instructions that may change something other than a local
#: variable.
_CHANGING: Final = ("STORE", "DELETE", "IMPORT", "WITH", "SEND", "AWAIT", "AITER", "SUPER")

#: Bytecode instructions that take a part of an object, and parts of the names of those that handle
#: local variables.
_TAKES_PART: Final = ("LOAD_ATTR", "LOAD_METHOD")
_OF_LOCALS: Final = ("FAST", "CLOSURE", "CELL", "DEREF")

#: Functions that see the variables of their caller, or show them to somebody.
_ALL_LOCALS: Final = {
    *("locals", "vars", "dir", "eval", "exec", "_getframe", "currentframe"),
    *("breakpoint", "set_trace"),
}

#: Methods that the engine calls before and after all records.
_LIFE_CYCLE: Final = {"open", "close"}

#: From Python 3.12 on methods are loaded by LOAD_ATTR, with this bit set in its argument.
_METHOD_BIT: Final = int(sys.version_info >= (3, 12))

#: From Python 3.13 on the NULL that marks a call follows the called object, as in `math.sqrt(2)`.
_NULL_BEHIND: Final = sys.version_info >= (3, 13)


def only_reads(function: Any) -> bool:
    """Whether a function, or an object with functions, changes and keeps nothing it is given.

    One that was opened may have state: it may keep records there, which it does not change either.
    """
    if type(function) is FunctionType:
        return _reads(function, {})
    if type(function).__module__.startswith("flowyarn.table.runtime.operators."):
        return bool(function.only_reads)  # functions of queries declare it themselves
    if type(function) in _GETTERS or any(function is one for one in _READING_FUNCTIONS):
        return True
    known: dict[CodeType, bool] = {}
    methods = list(_methods(function))
    return bool(methods) and all(_reads(method, known) for method in methods)


def fields_read(function: Any) -> frozenset[int | str] | None:
    """The fields of its record that a function may look at; None where it may look at all.

    That is known where it takes nothing but fields: `record.name`, `record["name"]`, `record[1]`.
    """
    code = getattr(function, "__code__", None)
    if not isinstance(function, FunctionType | MethodType) or not isinstance(code, CodeType):
        return None
    record = code.co_varnames[isinstance(function, MethodType)] if code.co_argcount else ""
    if not record or not _ALL_LOCALS.isdisjoint(code.co_names):
        return None
    read: set[int | str] = set()
    steps = [*dis.get_instructions(code)]
    for index, step in enumerate(steps):
        if not any(one in step.opname for one in _OF_LOCALS) or not _is_among(record, step.argval):
            continue
        field = _field_taken(steps[index + 1 :][:2])
        if field is None or step.argval != record or not step.opname.startswith("LOAD_FAST"):
            return None
        read.add(field)
    return frozenset(read)


def _field_taken(steps: list[dis.Instruction]) -> int | str | None:
    """The field of a Row that the next instructions take."""
    first, second = steps[0], steps[-1]
    field = first.argval
    if first.opname == "LOAD_ATTR" and not (first.arg or 0) & _METHOD_BIT:
        return None if hasattr(Row, field) else str(field)
    by_constant = first.opname == "LOAD_CONST" and type(field) in (int, str)
    # From Python 3.14 on `x[i]` is an instruction for binary operators.
    is_taken = second.opname == "BINARY_SUBSCR" or second.argrepr == "[]"
    return field if by_constant and is_taken else None


def _methods(function: Any) -> Iterator[MethodType]:
    """What a user wrote in a class of functions, but for what is called once."""
    from flowyarn.datastream.process_functions import Function

    classes = type(function).__mro__ if isinstance(function, Function) else ()
    for one in [one for one in classes if not one.__module__.startswith("flowyarn.")]:
        for name, member in vars(one).items():
            if type(member) is FunctionType and name not in _LIFE_CYCLE and name[:2] != "__":
                yield MethodType(member, function)


def _reads(function: Any, known: dict[CodeType, bool]) -> bool:
    """The same of a function that is written in Python.

    Args:
        function: the function.
        known: what was found out about others, or is being found out.
    """
    code = function.__code__
    if code not in known:
        known[code] = True  # assumed while it is being checked, since the function may call itself
        known[code] = not (
            function.__defaults__ or function.__kwdefaults__ or function.__closure__
        ) and _leaves_alone(code, function, known)
    return known[code]


def _leaves_alone(code: CodeType, function: Any, known: dict[CodeType, bool]) -> bool:
    """Whether a piece of a function changes and keeps nothing."""
    me = code.co_varnames[0] if code is function.__code__ and hasattr(function, "__self__") else ""
    # The last loaded module, state or function object, of which the next instruction takes a part.
    holder: Any = None
    taken = False  # whether the previous instruction took a part of `holder`
    for step in dis.get_instructions(code):
        name, what = step.opname, step.argval
        was_taken, taken = taken, holder is not None
        if was_taken and name == "PUSH_NULL" and _NULL_BEHIND:
            continue
        if holder is not None:
            part = _part_of(holder, what) if name in _TAKES_PART else print
            holder = part if isinstance(part, _STATES) else None
            if holder is None and not _is_harmless(part, known):
                return False
        elif name == "LOAD_GLOBAL":
            value = function.__globals__.get(what, getattr(builtins, what, print))
            if type(value) is ModuleType:
                holder = value
            elif not _is_harmless(value, known):
                return False
        elif me and any(word in name for word in _OF_LOCALS) and _is_among(me, what):
            if name == "LOAD_CLOSURE" or what != me:
                return False
            holder = function.__self__
        elif _may_change(step):
            return False
    inner = [constant for constant in code.co_consts if isinstance(constant, CodeType)]
    return all(_leaves_alone(one, function, known) for one in inner)


def _part_of(holder: Any, name: str) -> Any:
    """An attribute, found without running anything: a property may not be ready yet.

    Python before 3.13 reads the attributes of an object a third slower, for good, once somebody has
    seen its `__dict__`: so nobody does here.
    """
    part = inspect.getattr_static(type(holder), name, None)
    if hasattr(type(part), "__get__") and type(part) is not FunctionType:
        return part
    try:
        return object.__getattribute__(holder, name)
    except AttributeError:
        return print


def _is_among(name: str, names: Any) -> bool:
    """Whether an instruction is about a local name; there are some that are about two."""
    return name in names if isinstance(names, tuple) else name == names


def _may_change(step: dis.Instruction) -> bool:
    """Whether an instruction may change something else than a local name."""
    name = step.opname
    if name == "LOAD_METHOD" or (name == "LOAD_ATTR" and (step.arg or 0) & _METHOD_BIT):
        return step.argval not in _READING_METHODS
    if name == "BINARY_OP":
        return step.argrepr.endswith("=")
    # A NULL marks a call of something that is neither a method nor known by a global name.
    return name == "PUSH_NULL" or ("FAST" not in name and any(one in name for one in _CHANGING))


def _is_harmless(value: Any, known: dict[CodeType, bool]) -> bool:
    """Whether a function may use this from outside of it, or call it."""
    if any(value is one for one in _READING_FUNCTIONS):
        return True
    if isinstance(value, type):
        return issubclass(value, BaseException)
    name = getattr(value, "__module__", None), getattr(value, "__name__", None)
    if isinstance(value, FunctionType | MethodType):
        if isinstance(getattr(value, "__self__", None), _STATES):
            return value.__name__ not in _VIEWS
        return name in _READING_NAMES or _reads(value, known)
    if isinstance(value, BuiltinFunctionType):
        return name[0] == "math"
    return value is not None and all_immutable((value,))
