"""Tests that vectorized string functions match Python on edge cases or are rejected."""

from __future__ import annotations

import importlib.util
import itertools
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pyarrow as pa
from expression_forms import bits, functions_of, rows_of

from flowyarn.expressions.columns import Evaluation, evaluate, outer_names
from flowyarn.expressions.from_function import expression_of
from flowyarn.expressions.values import NotVectorizable, RowFallbackRequired

STRINGS = ["", "a", "b", "GET", "ab", "ß", "É", "\x1c", "İ", "\U0001f600", " ", "\t", "\x85"]
STRINGS += ["\u3000a", ",", "a,b", ",a,,b,", "a, b", " a  b ", "\n5", "5\n", "GET /a HTTP", "a.b"]
STRINGS += [
    "Get",
    "ǅ",
    "a\x00b",
    "a" * 50,
    "0",
    "-0",
    "007",
    "-12",
    "+5",
    " 5",
    "5 ",
    "1_0",
    "0x1F",
]
STRINGS += ["１２", "9" * 18, "9" * 19, "-" + "9" * 18, "1.5", "-1.50", "1.", ".5", "1e5", "1E-7"]
STRINGS += ["1e400", "5e-324", "1e-99", "0.1", "123456789.123456789123456789", "nan", "inf", "-inf"]
STRINGS += ["nan(1)", "1,5", "2,3.5,x"]

TEXT_FORMS = """
int(a) | float(a) | str(a) | len(a) | str(len(a)) | f'{a}' | f'{a}-{len(a)}!' | f'{a!r}' | f'x'
a.strip() | a.lstrip() | a.rstrip() | a.strip('a') | a.lstrip(' ,') | a.rstrip('b0') | a.lower()
a.upper() | a.startswith('a') | a.endswith('') | a.replace('a', 'bb') | a.replace('', '-')
'a' in a | 'a' not in a | '' in a | a.startswith('G') and 'T' in a | a.split()[0] | a.split()[-1]
a.split(',')[0] | a.split(',')[1] | a.split(',')[-2] | a.split(',', 1)[-1] | a.split('a,')[0]
a.split('')[0] | len(a.split()) | len(a.split(',')) | len(a.split(' ', 1)) | len(a.split(' ', 0))
1 if a.split() else 0 | a.split(',')[0].strip() | int(a.split(',')[0]) | float(a.split()[-1]) * 2
(a, int(a), float(a)) | 'yes' if len(a.split(',')) == 3 else a.strip() | -int(a) | a.split(',') == a
""".replace("\n", " | ").split(" | ")


def test_vectorized_string_operations_match_python(tmp_path: Path) -> None:
    forms = [form.strip() for form in TEXT_FORMS if form.strip()]
    vectorized: Counter[str] = Counter()
    for form, function in functions_of(tmp_path / "texts.py", forms).items():
        if form == "f'{a!r}'":
            continue
        expression = expression_of(function)
        for text in STRINGS:
            arguments = [pa.array([text]), pa.array([text])]
            try:
                [actual] = rows_of(evaluate(expression, function, arguments, 1), 1)
            except (NotVectorizable, RowFallbackRequired):
                continue
            vectorized[form] += 1
            assert bits(actual) == bits(function(text, text)), f"{form} of {text!r}"
        if vectorized[form]:
            whole = [text for text in STRINGS if text.isascii() and text.count(",") == 1]
            column = pa.array(whole)
            with suppress(RowFallbackRequired):
                actual = rows_of(
                    evaluate(expression, function, [column, column], len(whole)), len(whole)
                )
                assert actual == [function(text, text) for text in whole], form
    assert {form for form in forms if not vectorized[form]} == {
        "f'{a!r}'",
        "a.replace('', '-')",
        "a.split('')[0]",
        "a.split(',') == a",
    }


FUNCTIONS = '''
def parsed(line):
    """A record of a line."""
    name, count, size = line.split(",")
    return name.strip(), int(count), float(size)

def shared(line):
    parts = line.split(",")
    first: str = parts[0]
    if len(parts) > 2:
        rest = parts[2]
        return first, rest
    elif first:
        return first, ""
    return "", first

def again(line):
    line = line.strip()
    line = line + "!"
    return line

def fails_unused(line):
    number = int(line)
    return line

def words(line):
    yield from line.split()

def pairs(line):
    for word in line.split():
        word = word.lower()
        if word == "a":
            continue
        yield word, 1

def guarded(line):
    if not line:
        return
    parts = line.split(",")
    if len(parts) >= 2:
        yield parts[0], len(parts[1])

def listed(line):
    if "," not in line:
        return []
    return [(line, part, len(part)) for part in line.split(",") if part]

def nested(line):
    return [a + b for a in line.split(",") for b in a.split() if a != b or len(a) > 1]

def whole_line(line):
    return [line]

def plain(line):
    return line.split(",")
'''

LINES = ["a,1,2.5", " b ,-3,4", "", ",", "a b a", "A c", "x,y", "1,2,3", "5", "a b,c d,,e", " "]


def test_vectorized_multi_statement_functions_match_python(tmp_path: Path) -> None:
    """Results match Python both for a batch of lines and for each line alone."""
    path = tmp_path / "functions.py"
    path.write_text(FUNCTIONS)
    spec = importlib.util.spec_from_file_location("functions", path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    vectorized: Counter[str] = Counter()
    for name, function in vars(module).items():
        if name.startswith("__"):
            continue
        expression = expression_of(function)
        for lines in (LINES, *[[line] for line in LINES], LINES[:2]):
            try:
                evaluation = Evaluation([pa.array(lines)], len(lines), outer_names(function))
                if expression.is_many or name == "plain":
                    records = evaluation.records(expression.result)
                    count = int(records.offsets[-1])
                    items = rows_of(records.items, count) if count else []
                    actual = [items[a:b] for a, b in itertools.pairwise(records.offsets)]
                else:
                    actual = rows_of(evaluation.value(expression.result), len(lines))
            except RowFallbackRequired:
                continue
            vectorized[name] += 1
            expected = [function(line) for line in lines]
            if expression.is_many:
                expected = [list(value or ()) for value in expected]
            assert actual == expected, name
    assert len(vectorized) == 11, vectorized
