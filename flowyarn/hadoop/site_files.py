"""Hadoop's configuration files: `core-site.xml`, `hive-site.xml` and their like."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from xml.etree import ElementTree

from flowyarn.errors import ConfigurationError


def read(path: Path) -> dict[str, str]:
    """The keys of a file and their values, as written.

    Raises:
        ConfigurationError: it cannot be read, or is no such file.
    """
    try:
        root = ElementTree.parse(path).getroot()
    except (OSError, ElementTree.ParseError) as error:
        raise ConfigurationError(f"{path} cannot be read", detail=str(error)) from error
    values = {}
    for element in root.iter("property"):
        key, value = element.findtext("name"), element.findtext("value")
        if key and value is not None:
            values[key.strip()] = value.strip()
    return values


def content(values: Mapping[str, str]) -> bytes:
    """A file with these keys and values."""
    root = ElementTree.Element("configuration")
    for key, value in values.items():
        one = ElementTree.SubElement(root, "property")
        ElementTree.SubElement(one, "name").text = key
        ElementTree.SubElement(one, "value").text = value
    text: bytes = ElementTree.tostring(root)
    return text
