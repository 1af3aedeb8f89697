"""`xi:include` in Hadoop's configuration files."""

from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.errors import ConfigurationError
from flowyarn.hadoop import site_files


def write(path: Path, *elements: str) -> Path:
    namespace = 'xmlns:xi="http://www.w3.org/2001/XInclude"'
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"<configuration {namespace}>{''.join(elements)}</configuration>")
    return path


def entry(name: str, value: str) -> str:
    return f"<property><name>{name}</name><value>{value}</value></property>"


def test_nested_xml_includes_are_merged_so_that_later_values_override_earlier_ones(
    tmp_path: Path,
) -> None:
    write(tmp_path / "more" / "inner.xml", entry("a", "inner"), entry("b", "inner"))
    write(tmp_path / "more" / "outer.xml", '<xi:include href="inner.xml"/>')
    fallback = f"<xi:fallback>{entry('c', 'fallback')}</xi:fallback>"
    site = write(
        tmp_path / "core-site.xml",
        entry("a", "site"),
        f'<xi:include href="file://{tmp_path}/more/outer.xml"><xi:fallback>{entry("d", "no")}'
        "</xi:fallback></xi:include>",
        f'<xi:include href="missing.xml">{fallback}</xi:include>',
        entry("b", "site"),
    )
    assert site_files.read(site) == {"a": "inner", "b": "site", "c": "fallback"}


@pytest.mark.parametrize("href", ["missing.xml", "core-site.xml", "http://example.com/a.xml"])
def test_error_for_an_invalid_xml_include_contains_its_href(href: str, tmp_path: Path) -> None:
    site = write(tmp_path / "core-site.xml", f'<xi:include href="{href}"/>')
    with pytest.raises(ConfigurationError, match=href):
        site_files.read(site)
