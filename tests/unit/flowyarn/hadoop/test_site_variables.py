"""Tests of the `${variable}` syntax of Hadoop's configuration files."""

import getpass

import pytest

from flowyarn.hadoop.site_files import substituted


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("${outer}/${inner}", "a1/1"),
        ("${env.FULL} ${env.FULL:-d} ${env.FULL-d}", "x x x"),
        ("${env.EMPTY}|${env.EMPTY:-d}|${env.EMPTY-d}", "|d|"),
        ("${env.UNSET:-a-b} ${env.UNSET-d}", "a-b d"),
        ("${env.UNSET}", "${env.UNSET}"),
        ("${inner} ${unknown} ${inner}", "1 ${unknown} ${inner}"),
        ("/user/${user.name}", f"/user/{getpass.getuser()}"),
    ],
)
def test_variables_follow_hadoops_rules(
    text: str, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FULL", "x")
    monkeypatch.setenv("EMPTY", "")
    monkeypatch.delenv("UNSET", raising=False)
    assert substituted(text, {"outer": "a${inner}", "inner": "1"}) == expected


def test_unknown_variables_can_be_removed() -> None:
    assert substituted("/${hdp.version}/${a}", {"a": "lib"}, removes_unknown=True) == "//lib"
