"""The mount tables of ViewFS, Hadoop's client-side view of several file systems."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final
from urllib.parse import urlsplit

#: The mount table of a URL that does not name one, such as `viewfs:///`.
DEFAULT_TABLE: Final = "default"
#: The directory to which paths without an HDFS mount point resolve. HDFS does not allow a colon in
#: a name, so this directory does not exist and cannot be created.
NOT_MOUNTED: Final = "/viewfs:not-mounted"


def table_of(site: Mapping[str, str], url: str) -> str:
    """Return the name of the mount table that a `viewfs:` URL refers to."""
    default = urlsplit(site.get("fs.defaultFS", ""))
    return urlsplit(url).netloc or (default.scheme == "viewfs" and default.netloc) or DEFAULT_TABLE


def mounted(site: Mapping[str, str], urls: Iterable[str]) -> list[str]:
    """Replace each `viewfs:` URL with the URLs of the HDFS file systems that it mounts."""
    systems: list[str] = []
    for url in urls:
        if url.startswith("viewfs:"):
            targets = map(urlsplit, _links(site, table_of(site, url)).values())
            systems += [f"hdfs://{target.netloc}" for target in targets if target.scheme == "hdfs"]
        else:
            systems.append(url)
    return list(dict.fromkeys(systems))


def native_settings(site: Mapping[str, str], table: str) -> dict[str, str]:
    """Return the settings with which hdfs-native accepts a mount table.

    hdfs-native rejects a table that mounts anything but HDFS, or that has no fallback link. Hadoop
    needs no such link, and older versions do not support it. The result is empty if the table
    mounts no HDFS.
    """
    systems = mounted(site, [f"viewfs://{table}"])
    if not systems:
        return {}
    links = _links(site, table)
    prefix = f"fs.viewfs.mounttable.{table}"
    # A link that is merged into the root is the table's only link, so it acts as a fallback.
    root = links.pop(f"{prefix}.linkMergeSlash", "")
    return {
        key: target if target.startswith("hdfs://") else systems[0] + NOT_MOUNTED
        for key, target in {f"{prefix}.linkFallback": root, **links}.items()
    }


def _links(site: Mapping[str, str], table: str) -> dict[str, str]:
    prefix = f"fs.viewfs.mounttable.{table}.link"
    roots = (f"{prefix}Fallback", f"{prefix}MergeSlash")
    return {key: url for key, url in site.items() if key.startswith(f"{prefix}.") or key in roots}
