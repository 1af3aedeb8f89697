"""Key -> key group -> subtask: the one place that knows.

A key is encoded to bytes canonically (`encode_key`), the bytes are hashed with murmur3, the hash
falls into one of `max_parallelism` key groups, and every subtask owns a range of these. The hash is
the same in every process, version and on either face of a batch, because savepoints store it:
*an encoding that was released is never changed*, only added to.

Rule of the encoding: keys that are equal in Python (1, True, 1.0, Decimal("1.00")) give equal
bytes. NaN is one key. A type whose equality cannot be known this way is refused by name.
"""

from __future__ import annotations

import dataclasses
import datetime
import enum
import struct
import uuid
from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

import mmh3

from flowyarn.common.time import Instant
from flowyarn.common.types import Row
from flowyarn.errors import TypeMismatchError
from flowyarn.records.batch import KeyIds
from flowyarn.system.text import short
from flowyarn_engine.keys.validation import usable

if TYPE_CHECKING:
    import numpy as np
    import pyarrow as pa

    from flowyarn_engine.keys.column_index import ColumnIndex

#: The most key groups a job can have (Flink's bound: 2 to the 15).
MAX_PARALLELISM_MAX: Final = 1 << 15

#: The fewest key groups chosen by default, so that a small job can grow without a new savepoint.
MAX_PARALLELISM_DEFAULT_MIN: Final = 128

#: How many keys a KeyGrouper remembers before it forgets all of them: some 10 MiB of short keys.
MEMO_KEYS_MAX: Final = 65_536

_INT64_MIN, _INT64_MAX = -(2**63), 2**63 - 1
_EPOCH = datetime.datetime(1970, 1, 1)
_EPOCH_UTC = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
_MICROSECOND = datetime.timedelta(microseconds=1)
_NAN = b"f" + struct.pack("<d", float("nan"))
_pack_long = struct.Struct("<q").pack
_pack_double = struct.Struct("<d").pack
_pack_length = struct.Struct("<I").pack


# ---------------------------------------------------------------------------------- the encoding


def _int(key: int) -> bytes:
    if _INT64_MIN <= key <= _INT64_MAX:
        return b"i" + _pack_long(key)
    return b"I" + int(key).to_bytes(key.bit_length() // 8 + 1, "little", signed=True)


def _float(key: float) -> bytes:
    if key != key:
        return _NAN
    if key.is_integer():
        return _int(int(key))
    return b"f" + _pack_double(key)


def _decimal(key: Decimal) -> bytes:
    if key.is_nan():
        return _NAN
    if key.is_infinite():
        return _float(float(key))
    if key == key.to_integral_value():
        return _int(int(key))
    nearest = float(key)
    if Decimal(nearest) == key:
        return _float(nearest)
    sign, digits, exponent = key.as_tuple()
    text = "".join(map(str, digits)).rstrip("0")
    assert isinstance(exponent, int)
    exponent += len(digits) - len(text)
    return f"d{'-' if sign else ''}{text.lstrip('0')}e{exponent}".encode()


def _str(key: str) -> bytes:
    return b"s" + key.encode("utf-8", "surrogatepass")


def _datetime(key: datetime.datetime) -> bytes:
    if key.utcoffset() is None:
        return b"t" + _pack_long((key.replace(tzinfo=None, fold=0) - _EPOCH) // _MICROSECOND)
    return b"T" + _pack_long((key - _EPOCH_UTC) // _MICROSECOND)


def _time(key: datetime.time) -> bytes:
    offset = key.utcoffset()
    micros = ((key.hour * 60 + key.minute) * 60 + key.second) * 1_000_000 + key.microsecond
    if offset is None:
        return b"h" + _pack_long(micros)
    return b"H" + _pack_long(micros - offset // _MICROSECOND)


def _joined(tag: bytes, parts: Iterable[bytes]) -> bytes:
    pieces = [tag]
    for part in parts:
        pieces += (_pack_length(len(part)), part)
    return b"".join(pieces)


def _tuple(key: tuple[Any, ...]) -> bytes:
    return _joined(b"(", map(encode_key, key))


def _row(key: Row) -> bytes:
    if key._fields is None:
        return _joined(b"R", map(encode_key, key._values))
    # Rows with the same named values are equal in whatever order the names come.
    pairs = sorted(zip(key._fields, key._values, strict=True), key=lambda pair: pair[0])
    return _joined(b"r", (part for n, v in pairs for part in (_str(n), encode_key(v))))


def _class_name(key: object) -> bytes:
    key_class = type(key)
    return f"{key_class.__module__}.{key_class.__qualname__}".encode()


def _dataclass(key: Any) -> bytes:
    values = (getattr(key, f.name) for f in dataclasses.fields(key) if f.compare)
    return _joined(b"c", [_class_name(key), *map(encode_key, values)])


_ENCODERS: dict[type, Callable[[Any], bytes]] = {
    type(None): lambda key: b"n",
    bool: _int,
    int: _int,
    float: _float,
    Decimal: _decimal,
    str: _str,
    bytes: lambda key: b"b" + key,
    tuple: _tuple,
    Row: _row,
    frozenset: lambda key: _joined(b"z", sorted(map(encode_key, key))),
    datetime.date: lambda key: b"y" + _pack_long(key.toordinal()),
    datetime.datetime: _datetime,
    datetime.time: _time,
    datetime.timedelta: lambda key: b"l" + str(key // _MICROSECOND).encode(),
    uuid.UUID: lambda key: b"u" + key.bytes,
    Instant: lambda key: b"p" + struct.pack("<qi", key.seconds, key.nanos),
}


def _find_encoder(key: Any) -> Callable[[Any], bytes]:
    """The encoder of a type that is none of the plain ones (subclass, numpy scalar, enum ...)."""
    key_class = type(key)
    if isinstance(key, enum.Enum) and _equality(key_class) is object.__eq__:
        return lambda one: _joined(b"e", [_class_name(one), one.name.encode()])
    if key_class.__module__ == "numpy" and hasattr(key, "item"):
        plain = key.item()
        if isinstance(plain, bool | int | float | str | bytes):
            encode = _ENCODERS[type(plain)]
            return lambda one: encode(one.item())
    for base in (bool, int, float, Decimal, str, bytes, tuple, Row, frozenset, datetime.datetime):
        # A subclass with its own equality may make keys equal that have different encodings.
        if isinstance(key, base) and _equality(key_class) is _equality(base):
            return _ENCODERS[base]
    parameters = getattr(key_class, "__dataclass_params__", None)
    if parameters is not None and parameters.eq and key_class.__hash__ is not None:
        return _dataclass
    raise TypeMismatchError(
        f"{short(key)} of type {key_class.__module__}.{key_class.__qualname__} cannot be a key",
        detail="a key must have a value that is the same in every process",
        hint="key by numbers, strings, bytes, dates and times, enums, tuples, Rows or frozen "
        "dataclasses of these",
    )


def _equality(kind: type) -> object:
    return kind.__eq__


def encode_key(key: Any) -> bytes:
    """The canonical bytes of a key; equal keys have equal bytes.

    Raises:
        TypeMismatchError: the key's type has no encoding.
    """
    encode = _ENCODERS.get(type(key))
    if encode is None:
        encode = _find_encoder(key)
        if len(_ENCODERS) < 1_000:  # the cache has a limit, since types can be created at run time
            _ENCODERS[type(key)] = encode
    return encode(key)


#: The types of keys that `decode_key` can restore; keys of other types may share an encoding with
#: them.
DECODABLE_KEYS: Final = frozenset((str, int, bytes))


def decode_key(encoded: bytes) -> str | int | bytes:
    """The key that was encoded, which was of one of DECODABLE_KEYS."""
    kind, data = encoded[:1], encoded[1:]
    if kind == b"s":
        return data.decode("utf-8", "surrogatepass")
    return data if kind == b"b" else int.from_bytes(data, "little", signed=True)


def check_type(key: Any) -> None:
    """Raise TypeMismatchError if the key's type has no encoding; quick for a type seen before."""
    if type(key) not in _ENCODERS:
        encode_key(key)


# --------------------------------------------------------------------------------- the arithmetic


def key_group(key: Any, max_parallelism: int) -> int:
    """The key group of a key.

    Raises:
        TypeMismatchError: the key's type has no encoding.
    """
    return mmh3.hash(encode_key(key), 0, False) % max_parallelism


def key_group_of_encoded(encoded: bytes, max_parallelism: int) -> int:
    """The key group of a key, given what `encode_key` made of it."""
    return mmh3.hash(encoded, 0, False) % max_parallelism


def subtask_for_key_group(key_group: int, max_parallelism: int, parallelism: int) -> int:
    """The subtask that owns a key group."""
    return key_group * parallelism // max_parallelism


def key_group_range(subtask: int, max_parallelism: int, parallelism: int) -> range:
    """The key groups that a subtask owns."""
    assert 0 <= subtask < parallelism <= max_parallelism
    start = -(-subtask * max_parallelism // parallelism)
    end = -(-(subtask + 1) * max_parallelism // parallelism)
    return range(start, end)


def default_max_parallelism(parallelism: int) -> int:
    """The max parallelism of a vertex for which none was set: room to grow by half at least."""
    wanted = parallelism + parallelism // 2
    power = 1 << max(wanted - 1, 0).bit_length()
    return min(max(power, MAX_PARALLELISM_DEFAULT_MIN), MAX_PARALLELISM_MAX)


# ------------------------------------------------------------------------------------- for batches


class KeyGrouper:
    """Finds the subtasks of many keys at once, for one max parallelism and parallelism.

    Attributes:
        known: the subtasks of keys that `subtasks` was asked for lately. It has to be a plain dict:
            loops over records look into it, and Python does that a quarter faster than for others.
    """

    def __init__(self, max_parallelism: int, parallelism: int) -> None:
        assert 1 <= parallelism <= max_parallelism <= MAX_PARALLELISM_MAX
        self.max_parallelism = max_parallelism
        self.parallelism = parallelism
        self.known: dict[Any, int] = {}
        #: For keys in columns: numbers of their values, and the subtask for each number.
        self._index: ColumnIndex | None = None
        self._subtask_of: np.ndarray[Any, Any]

    def subtasks(self, keys: Iterable[Any]) -> list[int]:
        """The subtask of each key.

        Raises:
            TypeMismatchError: a key cannot be hashed, or its type has no encoding.
        """
        keys = keys if isinstance(keys, list) else list(keys)
        known = self.known
        try:
            return list(map(known.__getitem__, keys))
        except (KeyError, TypeError):
            pass  # some keys are new, or not hashable
        try:
            new = set(keys)
        except TypeError:
            keys = [usable(key) for key in keys]
            new = set(keys)
        if len(known) + len(new) > MEMO_KEYS_MAX:
            known.clear()
        for key in new.difference(known):
            group = mmh3.hash(encode_key(key), 0, False) % self.max_parallelism
            known[key] = group * self.parallelism // self.max_parallelism
        subtasks = list(map(known.__getitem__, keys))
        if len(known) > MEMO_KEYS_MAX:
            known.clear()
        return subtasks

    def subtasks_of_column(self, column: pa.Array) -> tuple[np.ndarray[Any, Any], KeyIds | None]:
        """The subtask of each value of a column, as int64; only distinct values are hashed.

        Returns:
            The subtasks, and the values' numbers if they were found by those.
        """
        import numpy as np
        import pyarrow as pa

        if self.parallelism == 1:
            return np.zeros(len(column), np.int64), None
        from flowyarn.records.arrow import values_of
        from flowyarn_engine.keys.column_index import ColumnIndex

        if ColumnIndex.takes(column):
            return self._by_index(column)
        if not isinstance(column, pa.DictionaryArray):
            try:
                column = column.dictionary_encode()
            except pa.ArrowNotImplementedError:  # Arrow cannot group by nested values
                return np.array(self.subtasks(values_of(column)), np.int64), None
        distinct = self.subtasks(values_of(column.dictionary))
        indices = column.indices
        if column.null_count:
            indices = indices.fill_null(len(distinct))
            distinct += self.subtasks([None])
        table = np.array(distinct, np.int64)
        return table[indices.to_numpy(zero_copy_only=False)], None

    def _by_index(self, column: pa.Array) -> tuple[np.ndarray[Any, Any], KeyIds]:
        """The same by the numbers of the values: most of them are known from batches before."""
        import numpy as np

        from flowyarn_engine.keys.column_index import ColumnIndex

        index = self._index
        if index is None or index.kind != column.type or len(index) > MEMO_KEYS_MAX:
            index = self._index = ColumnIndex(column.type)
            self._subtask_of = np.zeros(0, np.int64)
        numbers = index.number(column)
        known = len(self._subtask_of)
        if len(index) > known:
            new = np.array(self.subtasks(index.values[known:]), np.int64)
            self._subtask_of = np.append(self._subtask_of, new)
        return self._subtask_of.take(numbers), KeyIds(index, numbers)
