"""Translation of the regular expressions of `java.util.regex.Pattern` (Java 17) to Python.

The translation applies Java's flags itself and spells out every predefined class, so the result
means the same in `re` and in the `regex` package. `re` is faster. `regex` is imported only for
syntax that `re` lacks, such as Unicode properties and nested classes.
"""

from __future__ import annotations

import re
import string
import unicodedata
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

_QUOTATION: Final = re.compile(r"\\Q(.*?)(?:\\E|\Z)|\\.", re.DOTALL)
_COMMENTS: Final = re.compile(r"(?:[ \t-\r]|#[^\n\r]*)*")
_QUANTIFIER: Final = re.compile(r"([*+?]|\{[0-9]+(?:,[0-9]*)?\})([?+]?)")
_GROUP: Final = re.compile(
    r"\?(?:(?P<kind>[=!>]|<[=!])|<(?P<name>[a-zA-Z][a-zA-Z0-9]*)>"
    r"|(?P<on>[idmsuxU]*)(?:-(?P<off>[idmsuxU]*))?(?P<end>[:)]))"
)
_CODE_POINT: Final = re.compile(
    r"0(?P<octal>[0-3][0-7]{2}|[0-7]{1,2})|c(?P<control>.)|N\{(?P<name>[^}]+)\}"
    r"|u(?P<high>[dD][89abAB][0-9a-fA-F]{2})\\u(?P<low>[dD][c-fC-F][0-9a-fA-F]{2})"
    r"|(?P<hex>x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|x\{[0-9a-fA-F]{1,6}\})"
)
_PROPERTY: Final = re.compile(r"([pP])(?:\{([\w =.-]+)\}|([A-Z]))")
_CATEGORY: Final = re.compile("L[ultmoC]?|M[nce]?|N[dlo]?|Z[slp]?|C[cfosn]?|P[dsecoif]?|S[mcko]?")
_NAMED_REFERENCE: Final = re.compile(r"k<([a-zA-Z0-9]+)>")
_RANGE_DASH: Final = re.compile(r"-(?![\[\]])")
_METACHARACTER: Final = re.compile(r"[\\^$.|?*+()\[{]")

_CONTROLS: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f", "a": "\a", "e": "\x1b"}
_LINE_TERMINATORS: Final = r"\n\r\x85\u2028\u2029"
_NOT_INSIDE_CRLF: Final = r"(?!(?<=\r)\n)"
_VERTICAL_SPACE: Final = r"\n-\r\x85\u2028\u2029"
_HORIZONTAL_SPACE: Final = r" \t\xa0\u1680\u180e\u2000-\u200a\u202f\u205f\u3000"

#: Predefined class -> its members by default, and with the flag `U`.
_CLASSES: Final = {
    "d": ("0-9", r"\p{Nd}"),
    "w": ("a-zA-Z0-9_", r"\p{Word}"),
    "s": (r" \t-\r", r"\p{White_Space}"),
    "h": (_HORIZONTAL_SPACE, _HORIZONTAL_SPACE),
    "v": (_VERTICAL_SPACE, _VERTICAL_SPACE),
}
#: POSIX class -> its members by default, and with the flag `U` or the prefix `Is`.
_POSIX_CLASSES: Final = {
    "Lower": ("a-z", r"\p{Lowercase}"),
    "Upper": ("A-Z", r"\p{Uppercase}"),
    "ASCII": (r"\x00-\x7f", r"\x00-\x7f"),
    "Alpha": ("a-zA-Z", r"\p{Alphabetic}"),
    "Digit": _CLASSES["d"],
    "Alnum": ("a-zA-Z0-9", r"\p{Alphabetic}\p{Nd}"),
    "Punct": (r"!-/:-@\[-`{-~", r"\p{P}"),
    "Graph": ("!-~", r"\p{Graph}"),
    "Print": (" -~", r"\p{Print}"),
    "Blank": (r" \t", r"\p{Zs}\t"),
    "Cntrl": (r"\x00-\x1f\x7f", r"\p{Cc}"),
    "XDigit": ("0-9a-fA-F", r"\p{Nd}\p{Hex_Digit}"),
    "Space": _CLASSES["s"],
}
_JAVA_CLASSES: Final = {
    "all": r"\x00-\U0010ffff",
    "L1": r"\x00-\xff",
    "LD": r"\p{L}\p{Nd}",
    "javaLowerCase": r"\p{Lowercase}",
    "javaUpperCase": r"\p{Uppercase}",
    "javaTitleCase": r"\p{Lt}",
    "javaAlphabetic": r"\p{Alphabetic}",
    "javaIdeographic": r"\p{Ideographic}",
    "javaDigit": r"\p{Nd}",
    "javaDefined": r"\P{Cn}",
    "javaLetter": r"\p{L}",
    "javaLetterOrDigit": r"\p{L}\p{Nd}",
    "javaJavaIdentifierStart": r"\p{L}\p{Nl}\p{Sc}\p{Pc}",
    "javaJavaIdentifierPart": r"\p{L}\p{Nl}\p{Sc}\p{Pc}\p{Nd}\p{Mc}\p{Mn}\p{Cf}",
    "javaSpaceChar": r"\p{Z}",
    "javaWhitespace": r"\t-\r\x1c-\x20\u1680\u2000-\u2006\u2008-\u200a\u2028\u2029\u205f\u3000",
    "javaISOControl": r"\p{Cc}",
    "javaMirrored": r"\p{Bidi_Mirrored}",
}
#: Classes of one letter case -> their members if the match is case-insensitive.
_CASELESS: Final = {
    **dict.fromkeys(("a-z", "A-Z"), "a-zA-Z"),
    **dict.fromkeys((r"\p{Ll}", r"\p{Lu}", r"\p{Lt}"), r"\p{LC}"),
    **dict.fromkeys((r"\p{Lowercase}", r"\p{Uppercase}"), r"\p{Cased}"),
}


@dataclass(frozen=True)
class JavaPattern:
    """A compiled Java regular expression.

    Attributes:
        python: The equivalent pattern of `re` or `regex`, with the same group numbers.
        literal: The only string that matches, or None if the pattern has metacharacters.
        may_prefer_empty: Whether an empty match can take precedence over a longer one. Python then
            also reports the longer match, whereas Java moves on to the next character.
    """

    python: re.Pattern[str]
    literal: str | None
    may_prefer_empty: bool

    def matches(self, text: str) -> Iterator[re.Match[str]]:
        """Return the matches of repeated calls of `Matcher.find`."""
        return self._matches(text) if self.may_prefer_empty else self.python.finditer(text)

    def _matches(self, text: str) -> Iterator[re.Match[str]]:
        position = 0
        while position <= len(text) and (match := self.python.search(text, position)):
            yield match
            position = match.end() + (not match[0])

    def replace(self, text: str, replacement: str) -> str:
        """Replace every match with a literal string."""
        if not self.may_prefer_empty:
            return self.python.sub(replacement.replace("\\", "\\\\"), text)
        parts, position = [], 0
        for match in self._matches(text):
            parts.append(text[position : match.start()])
            position = match.end()
        return replacement.join([*parts, text[position:]])

    def split(self, text: str, limit: int = 0) -> list[str]:
        """Split like `String.split`. Without a `limit`, trailing empty parts are dropped."""
        if self.literal:
            parts = text.split(self.literal, limit - 1)
        else:
            parts, position = [], 0
            for match in self.matches(text):
                if len(parts) == limit - 1:
                    break
                if match.end():
                    parts.append(text[position : match.start()])
                    position = match.end()
            parts.append(text[position:])
        while text and not limit and parts and not parts[-1]:
            parts.pop()
        return parts


@lru_cache(maxsize=512)
def java_pattern(pattern: str) -> JavaPattern:
    """Compile a Java regular expression.

    Raises:
        ValueError: If the syntax is invalid.
    """
    try:
        translator = _Translator(pattern)
        compiled = _compile(translator.translate(), translator.needs_regex)
    except (ValueError, OverflowError, RecursionError) as error:
        raise ValueError(f"invalid regular expression {pattern!r}: {error}") from None
    literal = None if _METACHARACTER.search(pattern) else pattern
    return JavaPattern(compiled, literal, translator.may_prefer_empty)


def _compile(source: str, needs_regex: bool) -> re.Pattern[str]:
    if not needs_regex and r"\p{" not in source and r"\P{" not in source:
        try:
            return re.compile(source)
        except re.error:
            pass  # `regex` also supports a lookbehind of variable length.
    import regex  # type: ignore[import-untyped]

    try:
        compiled: re.Pattern[str] = regex.compile(source, regex.VERSION1)
    except regex.error as error:
        raise ValueError(error.msg) from None
    return compiled


def _escaped(character: str) -> str:
    return character if character.isalnum() else f"\\U{ord(character):08x}"


def _unquoted(match: re.Match[str]) -> str:
    return match[0] if match[1] is None else "".join([f"\\x{{{ord(c):x}}}" for c in match[1]])


class _Translator:
    """A recursive descent parser of one Java pattern that emits Python syntax."""

    def __init__(self, pattern: str) -> None:
        self._pattern = _QUOTATION.sub(_unquoted, pattern)
        self._position = 0
        self._flags: frozenset[str] = frozenset()
        self._group_count = 0
        self._group_numbers: dict[str, int] = {}
        self.needs_regex = False
        self.may_prefer_empty = False

    def translate(self) -> str:
        source = self._alternatives()
        if self._peek():
            raise ValueError("unmatched closing parenthesis")
        return source

    def _peek(self) -> str:
        if "x" in self._flags:
            self._take(_COMMENTS)
        return self._pattern[self._position : self._position + 1]

    def _next(self) -> str:
        self._position += 1
        return self._pattern[self._position - 1 : self._position]

    def _take(self, token: re.Pattern[str]) -> re.Match[str] | None:
        match = token.match(self._pattern, self._position)
        if match:
            self._position = match.end()
        return match

    def _take_text(self, text: str) -> bool:
        is_next = self._pattern.startswith(text, self._position)
        self._position += len(text) * is_next
        return is_next

    def _alternatives(self) -> str:
        parts = []
        while (character := self._peek()) not in ("", ")"):
            if self._take_text("|"):
                self.may_prefer_empty = True
                parts.append("|")
            elif character in "*+?":
                raise ValueError(f"nothing to repeat before {character!r}")
            elif atom := "(?:)" if character == "{" else self._atom():
                parts.append(atom + self._quantifier())
        return "".join(parts)

    def _quantifier(self) -> str:
        character = self._peek()
        quantifier = self._take(_QUANTIFIER)
        if quantifier is None:
            if character == "{":
                raise ValueError("invalid repetition count")
            return ""
        self.may_prefer_empty |= quantifier[2] == "?"
        self.needs_regex |= quantifier[2] == "+"
        return quantifier[0]

    def _atom(self) -> str:
        """Translate a unit that a quantifier can follow. Inline flags yield an empty string."""
        character = self._next()
        if character == "(":
            return self._group()
        if character == "[":
            return self._folded(self._class())
        if character == ".":
            return "(?s:.)" if "s" in self._flags else f"[^{self._terminators()}]"
        if character == "^":
            return self._line_start() if "m" in self._flags else r"(?:\A)"
        if character == "$":
            return self._line_end("m" in self._flags)
        if character == "\\":
            if special := self._anchor() or self._back_reference():
                return special
            if members := self._predefined_class():
                return f"[{members}]"
            character = self._escaped_character()
        if "i" in self._flags:
            return self._folded(f"[{self._range(character, character)}]")
        return _escaped(character)

    def _group(self) -> str:
        outer_flags, opening = self._flags, "("
        header = self._take(_GROUP)
        if header is None and self._peek() == "?":
            raise ValueError("unknown group type or inline flag")
        if header is None or header["name"]:
            self._group_count += 1
            if header and header["name"] in self._group_numbers:
                raise ValueError(f"duplicate group name {header['name']!r}")
            if header:
                self._group_numbers[header["name"]] = self._group_count
        elif header["kind"]:
            opening = f"(?{header['kind']}"
            self.needs_regex |= header["kind"] == ">"
        else:
            on, off = [set((header[part] or "").replace("U", "Uu")) for part in ("on", "off")]
            self._flags = (self._flags | on) - off
            if header["end"] == ")":
                return ""
            opening = "(?:"
        body = self._alternatives()
        if not self._take_text(")"):
            raise ValueError("unclosed group")
        self._flags = outer_flags
        return f"{opening}{body})"

    def _folded(self, source: str) -> str:
        """Apply Unicode case folding, if enabled. `_range` applies ASCII case folding."""
        if not self._flags >= {"i", "u"}:
            return source
        self.needs_regex = True
        return f"(?i-f:{source})"

    # ------------------------------------------------------------------- anchors and references

    def _terminators(self) -> str:
        return r"\n" if "d" in self._flags else _LINE_TERMINATORS

    def _line_start(self) -> str:
        guard = "" if "d" in self._flags else _NOT_INSIDE_CRLF
        return rf"(?:(?<![^{self._terminators()}]){guard}(?!\Z))"

    def _line_end(self, multiline: bool) -> str:
        if "d" in self._flags:
            return r"(?=\n|\Z)" if multiline else r"(?=\n?\Z)"
        end = "" if multiline else r"\Z"
        return rf"(?=\Z|{_NOT_INSIDE_CRLF}(?:\r\n|[{_LINE_TERMINATORS}]){end})"

    def _anchor(self) -> str | None:
        """Translate an escape that is neither one character nor a class."""
        letter = self._pattern[self._position : self._position + 1]
        source = {
            "A": r"\A",
            "z": r"\Z",
            "Z": self._line_end(False),
            # Up to Java 18, word boundaries consider all Unicode letters, although \w does not.
            "b": r"\b",
            "B": r"(?!\b)",
            "R": rf"\r\n|[{_VERTICAL_SPACE}]",
            "G": r"\G",
            "X": r"\X",
        }.get(letter)
        if source is None:
            return None
        self._position += 1
        return f"(?:{source})"

    def _back_reference(self) -> str | None:
        if named := self._take(_NAMED_REFERENCE):
            if named[1] not in self._group_numbers:
                raise ValueError(f"unknown group name {named[1]!r}")
            number = self._group_numbers[named[1]]
        else:
            digits = re.match("[1-9][0-9]*", self._pattern[self._position :])
            if digits is None:
                return None
            # Further digits belong to the reference only while such a group exists.
            number = int(digits[0])
            while number > max(9, self._group_count):
                number //= 10
            self._position += len(str(number))
        if number > self._group_count:
            return "(?!)"
        self.needs_regex = True
        return f"(?{'i-f' * ('i' in self._flags)}:\\g<{number}>)"

    # ------------------------------------------------------------------- characters and classes

    def _escaped_character(self) -> str:
        """Return the character that the escape after a backslash denotes."""
        code = self._take(_CODE_POINT)
        if code is None:
            character = self._next()
            if character in _CONTROLS:
                return _CONTROLS[character]
            if character in string.ascii_letters or character in string.digits:
                raise ValueError(f"invalid escape sequence \\{character}")
            return character
        if code["name"]:
            try:
                return unicodedata.lookup(code["name"])
            except KeyError:
                raise ValueError(f"unknown character name {code['name']!r}") from None
        if code["high"]:
            return bytes.fromhex(code["high"] + code["low"]).decode("utf-16-be")
        if code["control"]:
            return chr(ord(code["control"]) ^ 64)
        return chr(int(code["octal"], 8) if code["octal"] else int(code["hex"].strip("xu{}"), 16))

    def _predefined_class(self) -> str | None:
        """Return the members of the class after a backslash, with a leading ^ if it is negated."""
        letter = self._pattern[self._position : self._position + 1]
        if letter.lower() in _CLASSES:
            self._position += 1
            members = _CLASSES[letter.lower()]["U" in self._flags]
        elif match := self._take(_PROPERTY):
            members = self._property(match[2] or match[3])
            if "i" in self._flags:
                members = _CASELESS.get(members, members)
        else:
            return None
        return "^" * letter.isupper() + members

    def _property(self, name: str) -> str:
        bare_name = name.removeprefix("Is")
        if bare_name in _POSIX_CLASSES:
            return _POSIX_CLASSES[bare_name]["U" in self._flags or bare_name != name]
        if bare_name in _JAVA_CLASSES:
            return _JAVA_CLASSES[bare_name]
        if name.startswith("In"):
            return rf"\p{{Block={name[2:]}}}"
        if bare_name == name and "=" not in name and not _CATEGORY.fullmatch(name):
            raise ValueError(f"unknown character property {name!r}")
        return rf"\p{{{bare_name}}}"

    def _class(self) -> str:
        """Translate a character class after its opening bracket."""
        negation = "^" * self._take_text("^")
        operands = [""]
        while (character := self._peek()) != "]" or operands == [""]:
            if not character:
                raise ValueError("unclosed character class")
            if self._take_text("&&"):
                operands.append("")
            else:
                operands[-1] += self._class_member()
        self._position += 1
        operands = [operand for operand in operands if operand]
        if len(operands) == 1:
            return f"[{negation}{operands[0]}]"
        self.needs_regex = True
        return f"[{negation}{'&&'.join([f'[{operand}]' for operand in operands])}]"

    def _class_member(self) -> str:
        first = self._next()
        if first == "[":
            self.needs_regex = True
            return self._class()
        if first == "\\":
            if members := self._predefined_class():
                self.needs_regex |= members[0] == "^"
                return f"[{members}]" if members[0] == "^" else members
            first = self._escaped_character()
        last = first
        if self._peek() and self._take(_RANGE_DASH):
            last = self._escaped_character() if self._take_text("\\") else self._next()
            if last < first:
                raise ValueError("invalid character range")
        return self._range(first, last)

    def _range(self, first: str, last: str) -> str:
        members = _escaped(first) if first == last else f"{_escaped(first)}-{_escaped(last)}"
        if "i" in self._flags:
            members += "".join([c for c in string.ascii_letters if first <= c <= last]).swapcase()
        return members
