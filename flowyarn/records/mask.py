"""Masking of confidential fields in literals (`flowyarn.records.literals`)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from flowyarn.errors import InputError
from flowyarn.records.literals import restored

#: Masked values shorter than this are not replaced inside longer strings, because they would match
#: too often.
_WORD_LENGTH_MIN: Final = 3
#: Masked values shorter than this are replaced inside a longer string only where they form a whole
#: word or number.
_SUBSTRING_LENGTH_MIN: Final = 6
#: The keys of an encoded value, such as `{"$object": ...}`, that describe its type and hold no
#: data.
_TYPE_KEYS: Final = ("$object", "$enum", "$part", "names", "kind", "dtype", "default", "as")
#: The type tags of encoded values whose content has no fixed format and can therefore hold
#: placeholders.
_CONTAINERS: Final = ("$Row", "$dict", "$set", "$frozenset", "$deque", "$text")


class Mask:
    """Replaces the values of named fields, and their other occurrences, with placeholders.

    Strings in a field named `card` become "card-1", "card-2" and so on. Numbers become 1, 2 and so
    on. Equal values stay equal.

    Args:
        fields: The names of fields, attributes and arguments.

    Attributes:
        matched_fields: The names of the fields that were found.
    """

    def __init__(self, fields: Sequence[str]) -> None:
        self._fields = frozenset(fields)
        self._strings: dict[str, str] = {}
        self._numbers: dict[float, int] = {}
        #: The spellings of masked values in lower case, with their placeholders.
        self._spellings: dict[str, str] = {}
        self._pattern = re.compile("(?!)")
        self.matched_fields: set[str] = set()

    def apply(self, parts: Mapping[str, Any]) -> dict[str, Any]:
        """Return `parts` with masked values replaced. Its keys are not treated as field names."""
        masked = {name: self._mask_fields(tree) for name, tree in parts.items()}
        self._compile()
        return {name: self._replace(tree, is_key=name == "key") for name, tree in masked.items()}

    def apply_to_text(self, text: str) -> str:
        """Replace the values that `apply` has masked in a string, except very short values."""
        return self._pattern.sub(lambda match: self._spellings.get(match[0].lower(), "*"), text)

    def occurs_in(self, tree: Any) -> bool:
        """Return whether literals still contain a masked value in any known spelling."""
        for value in _scalars(tree, self._fields):
            text = value.decode("latin-1") if isinstance(value, bytes) else str(value)
            if value is _MASKED_COLUMN or self.apply_to_text(text).lower() != text.lower():
                return True
        return False

    def _compile(self) -> None:
        def pattern(text: str) -> str:
            if len(text) >= _SUBSTRING_LENGTH_MIN:
                return re.escape(text)
            boundary = r"\d" if text.isdecimal() else r"[^\W_]"
            return rf"(?<!{boundary}){re.escape(text)}(?!{boundary})"

        # Map each placeholder to itself, so that a masked value that happens to be a substring of a
        # placeholder is not replaced there.
        self._spellings |= {text.lower(): text for text in self._strings.values()}
        spellings = sorted(self._spellings, key=len, reverse=True)
        patterns = [pattern(text) for text in spellings if len(text) >= _WORD_LENGTH_MIN]
        self._pattern = re.compile("|".join(patterns) or "(?!)", re.IGNORECASE)

    def _mask_fields(self, tree: Any) -> Any:
        if type(tree) in (list, tuple):
            return type(tree)(map(self._mask_fields, tree))
        if type(tree) is not dict:
            return tree
        if "$Row" in tree and "names" in tree:
            values = map(self._mask_field, tree["names"], tree["$Row"])
            return {**tree, "$Row": list(values)}
        if "$dict" in tree:
            pairs = tree["$dict"]
            return {"$dict": [(self._mask_fields(k), self._mask_field(k, v)) for k, v in pairs]}
        if _is_tagged(tree):
            return {key: self._mask_fields(value) for key, value in tree.items()}
        return {name: self._mask_field(name, value) for name, value in tree.items()}

    def _mask_field(self, name: Any, value: Any) -> Any:
        if type(name) is not str or name not in self._fields:
            return self._mask_fields(value)
        self.matched_fields.add(name)
        if type(value) in (str, int, float):
            return _Placeholder(self._placeholder(name, value))
        for scalar in _scalars(value, frozenset(), with_field_names=False):
            if type(scalar) is bytes:
                self._placeholder(name, scalar.decode("latin-1"))
            elif type(scalar) in (str, int, float):
                self._placeholder(name, scalar)
        return None if value is None else _Placeholder({"$text": "masked"})

    def _placeholder(self, field: str, value: str | float) -> str | float:
        placeholder: str | float
        if isinstance(value, str):
            placeholder = self._strings.setdefault(value, f"{field}-{len(self._strings) + 1}")
            spellings = [value, repr(value)[1:-1], ascii(value)[1:-1], value.replace("T", " ")]
            spellings.append(value.encode(errors="replace").decode("latin-1"))
        else:
            placeholder = type(value)(self._numbers.setdefault(value, len(self._numbers) + 1))
            spellings = [str(value), str(value).removesuffix(".0")]
        for spelling in spellings:
            self._spellings.setdefault(spelling.lower(), str(placeholder))
        return placeholder

    def _replace(self, tree: Any, *, is_key: bool) -> Any:
        """Replace the occurrences of masked values outside the fields that they came from.

        Numbers shorter than three characters are replaced only if `is_key` is true, which indicates
        that `tree` is the record's key.
        """
        if isinstance(tree, _Placeholder):
            return tree.value
        if type(tree) is str:
            return self._strings.get(tree) or self.apply_to_text(tree)
        if type(tree) is bytes:
            return self.apply_to_text(tree.decode("latin-1")).encode("latin-1", "replace")
        if type(tree) in (int, float) and tree in self._numbers:
            is_distinctive = len(str(tree).removesuffix(".0")) >= _WORD_LENGTH_MIN
            return type(tree)(self._numbers[tree]) if is_key or is_distinctive else tree
        if type(tree) in (list, tuple):
            return type(tree)(self._replace(value, is_key=is_key) for value in tree)
        if type(tree) is not dict:
            return tree
        if not _is_tagged(tree):
            return {
                self._replace(key, is_key=False): self._replace(value, is_key=is_key)
                for key, value in tree.items()
            }
        # Other tags, such as dates, have a fixed content format. `occurs_in` checks their content.
        replaceable = (*_CONTAINERS, "attributes", "holds")
        return {
            key: self._replace(value, is_key=is_key) if key in replaceable else value
            for key, value in tree.items()
        }


class _Placeholder:
    """Protects a placeholder from being replaced again."""

    def __init__(self, value: Any) -> None:
        self.value = value


#: A sentinel for a masked field that is a data frame column, which cannot be replaced.
_MASKED_COLUMN: Final = object()


def _is_tagged(tree: dict[Any, Any]) -> bool:
    return str(next(iter(tree), "")).startswith("$")


def _scalars(tree: Any, fields: frozenset[str], *, with_field_names: bool = True) -> Iterator[Any]:
    """Yield the strings, bytes and numbers in literals, including those in Arrow data."""
    if type(tree) is dict and "$arrow" in tree:
        try:
            tree = restored({**tree, "as": "pyarrow.Table"}).to_pydict()
        except (ValueError, OSError) as error:
            raise InputError(f"cannot mask damaged Arrow data: {error}") from error
        names = [value for value in _scalars(tree, frozenset()) if type(value) is str]
        if not fields.isdisjoint(names):  # a column, a nested field or an index label
            yield _MASKED_COLUMN
    if type(tree) is dict:
        is_tagged = _is_tagged(tree)
        for key, value in tree.items():
            # Dict keys can be data too. Unless `with_field_names` is set, skip keys that consist of
            # letters and underscores, which are assumed to be field names.
            if not is_tagged and (with_field_names or not str(key).replace("_", "").isalpha()):
                yield key
            if not (is_tagged and key in _TYPE_KEYS):
                yield from _scalars(value, fields, with_field_names=with_field_names)
    elif type(tree) in (list, tuple):
        for value in tree:
            yield from _scalars(value, fields, with_field_names=with_field_names)
    elif tree is not None and type(tree) is not bool:
        yield tree
