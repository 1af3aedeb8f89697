import pytest

from flowyarn.system.text import TEXT_MAX, printable, short, shortened


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("plain\ttext", "plain\ttext"),
        (
            "größer 日本語 👩‍💻",
            "größer 日本語 👩‍💻",
        ),  # the emoji contains a zero-width joiner (U+200D)
        ("\x1b]52;c;cm0gLXJmIC8=\x07", r"\x1b]52;c;cm0gLXJmIC8=\x07"),
        ("é\x1b[2J", r"é\x1b[2J"),
        ("\x9b2J", r"\x9b2J"),  # a single-character control sequence introducer
        ("right\rwrong\x08", r"right\rwrong\x08"),
        ("gpj\u202eexe.", r"gpj\u202eexe."),
        ("a\u2028b\x85c", r"a\u2028b\x85c"),
        ("\udc80", r"\udc80"),  # a lone surrogate cannot be printed unescaped
        ("a\nb", r"a\nb"),
        ("é\nb", r"é\nb"),
        ("\0\x7f", r"\x00\x7f"),
    ],
    ids=repr,
)
def test_control_characters_are_escaped(text, expected):
    assert printable(text) == expected
    assert printable(expected) == expected


def test_newlines_are_not_escaped_in_multiline_mode():
    assert printable("a\n\x1bb\n", lines=True) == "a\n\\x1bb\n"
    assert printable("é\n\x1bb\n", lines=True) == "é\n\\x1bb\n"


def test_long_strings_and_values_are_truncated():
    assert shortened("abcdef", 6) == "abcdef"
    assert shortened("abcdefg", 6) == "abc..."
    assert len(short(["x" * 1000] * 1000)) <= TEXT_MAX
