"""Reading and writing of Hadoop configuration files such as `core-site.xml` and `hive-site.xml`."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit
from xml.etree import ElementTree

from flowyarn.errors import ConfigurationError
from flowyarn.system.user import user_name

_INCLUDE: Final = "{http://www.w3.org/2001/XInclude}include"
_FALLBACK: Final = "{http://www.w3.org/2001/XInclude}fallback"
_VARIABLE: Final = re.compile(r"\$\{([^${}\s]+)\}")
_ENVIRONMENT_VARIABLE: Final = re.compile(r"env\.(?P<name>.+?)((?P<operator>:?-)(?P<default>.*))?")
#: The maximum number of `${variable}` substitutions in one value. Hadoop has the same limit.
_SUBSTITUTIONS_MAX: Final = 20


def read(path: Path) -> dict[str, str]:
    """Return the properties of a file and of the files that it includes with `xi:include`.

    Variables in the values are not expanded. See `substituted`.

    Raises:
        ConfigurationError: If a file cannot be read or parsed.
    """
    return dict(_properties(_parse(path), (path,)))


def substituted(text: str, properties: Mapping[str, str], *, removes_unknown: bool = False) -> str:
    """Replace the variables in a value, as Hadoop's `Configuration.get` does.

    A variable is a property, `${user.name}`, `${user.home}` or `${env.NAME}`. An environment
    variable can have a default after `-` (if unset) or `:-` (if unset or empty). An unknown
    variable is left unchanged and ends the substitution, unless `removes_unknown` is set.

    Example:
        >>> substituted("nn/${env.NO_SUCH_NAME:-_HOST}@${realm}", {"realm": "EXAMPLE.COM"})
        'nn/_HOST@EXAMPLE.COM'
    """
    for _ in range(_SUBSTITUTIONS_MAX):
        match = _VARIABLE.search(text)
        if match is None:
            break
        value = _value_of(match[1], properties)
        if value is None and not removes_unknown:
            break
        text = text[: match.start()] + (value or "") + text[match.end() :]
    return text.strip()


def _value_of(variable: str, properties: Mapping[str, str]) -> str | None:
    if match := _ENVIRONMENT_VARIABLE.fullmatch(variable):
        value = os.environ.get(match["name"])
        has_no_value = value is None or (not value and match["operator"] == ":-")
        return match["default"] if has_no_value else value
    if variable == "user.name":
        return user_name()
    if variable == "user.home":
        return os.path.expanduser("~")
    return properties.get(variable)


def has_includes(path: Path) -> bool:
    """Return whether a file exists and uses `xi:include`."""
    return path.is_file() and _parse(path).find(f".//{_INCLUDE}") is not None


def _parse(path: Path) -> ElementTree.Element:
    try:
        return ElementTree.parse(path).getroot()
    except (OSError, ElementTree.ParseError) as error:
        raise ConfigurationError(f"{path} cannot be read", detail=str(error)) from error


def _properties(element: ElementTree.Element, files: tuple[Path, ...]) -> Iterator[tuple[str, str]]:
    """Yield the (name, value) pairs of all properties in an XML element, following includes.

    `files` is the chain of files that led here through `xi:include`. Its last item is the file that
    contains `element`.
    """
    if element.tag == "property":
        key, value = element.findtext("name"), element.findtext("value")
        if key and value is not None:
            yield key.strip(), value.strip()
    elif element.tag == _INCLUDE:
        yield from _included(element, files)
    else:
        for child in element:
            yield from _properties(child, files)


def _included(element: ElementTree.Element, files: tuple[Path, ...]) -> Iterator[tuple[str, str]]:
    href = element.get("href", "")
    url = urlsplit(href)
    path = files[-1].parent / (unquote(url.path) if url.scheme else href)
    fallback = element.find(_FALLBACK)
    if url.scheme not in ("", "file") or path.resolve() in map(Path.resolve, files):
        raise ConfigurationError(
            f"{files[-1]} cannot include {href!r}",
            hint="xi:include must name a local file, and must not form a cycle",
        )
    if fallback is not None and not os.access(path, os.R_OK):
        return _properties(fallback, files)
    return _properties(_parse(path), (*files, path))


def content(values: Mapping[str, str]) -> bytes:
    """Return the XML content of a configuration file with these properties."""
    root = ElementTree.Element("configuration")
    for key, value in values.items():
        element = ElementTree.SubElement(root, "property")
        ElementTree.SubElement(element, "name").text = key
        ElementTree.SubElement(element, "value").text = value
    text: bytes = ElementTree.tostring(root)
    return text
