"""Minimal ELF support for reading a binary's dependencies and patching its search path.

To find a library, the dynamic loader first searches the DT_RPATH of the binary that needs it. It
then searches the DT_RPATH of each binary up the loading chain, ending with the executable. One
DT_RPATH in the Python interpreter therefore applies to every extension module and library. Unlike
LD_LIBRARY_PATH, it does not affect child processes.

If a binary has a DT_RUNPATH, however, the loader ignores all DT_RPATH entries for that binary.
`runpath_to_rpath` therefore converts DT_RUNPATH entries to DT_RPATH.
"""

from __future__ import annotations

import mmap
import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

_MAGIC: Final = b"\x7fELF\x02\x01"  # the header of 64-bit little-endian ELF files
_PROGRAM_HEADER: Final = struct.Struct("<IIQQQQQQ")
_DYNAMIC_ENTRY: Final = struct.Struct("<qQ")
_PT_LOAD, _PT_DYNAMIC, _PT_NOTE = 1, 2, 4
_PF_READ: Final = 4
_DT_NULL, _DT_NEEDED, _DT_STRTAB, _DT_STRSZ, _DT_RPATH, _DT_DEBUG, _DT_RUNPATH = (
    0, 1, 5, 10, 15, 21, 29,
)  # fmt: skip
_DT_VERNEED, _DT_VERNEEDNUM = 0x6FFFFFFE, 0x6FFFFFFF
#: The largest memory page of any 64-bit Linux.
_PAGE_BYTES: Final = 0x10000

_Data = bytes | bytearray | mmap.mmap


@dataclass(frozen=True)
class Dynamic:
    """The dependencies and search paths in a binary's dynamic section.

    Attributes:
        needed: The names of the required libraries.
        rpath, runpath: The directories to search. `$ORIGIN` is the binary's directory.
    """

    needed: tuple[str, ...] = ()
    rpath: tuple[str, ...] = ()
    runpath: tuple[str, ...] = ()


@dataclass(frozen=True)
class _Segment:
    position: int
    kind: int
    offset: int
    address: int
    file_bytes: int
    memory_bytes: int


def read_dynamic(path: Path) -> Dynamic | None:
    """Return a file's dynamic section, or None unless it is a dynamic 64-bit ELF binary."""
    with open(path, "rb") as file:
        if file.read(len(_MAGIC)) != _MAGIC:
            return None
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            return _dynamic(data)


def glibc_version(path: Path) -> tuple[int, ...]:
    """Return the highest `GLIBC_x.y` symbol version that a file needs, or () if it needs none."""
    with open(path, "rb") as file:
        if file.read(len(_MAGIC)) != _MAGIC:
            return ()
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            names = [re.fullmatch(rb"GLIBC_([0-9.]+)", name) for name in _needed_versions(data)]
    return max((tuple(map(int, name[1].split(b"."))) for name in names if name), default=())


def _needed_versions(data: _Data) -> Iterator[bytes]:
    """Yield the symbol versions that an ELF binary requires, such as `GLIBC_2.28`.

    The versions are read from the Elf64_Vernaux entries of all Elf64_Verneed entries.
    """
    values = {tag: value for _, tag, value in _entries(data)}
    if _DT_VERNEED not in values:
        return
    segments = _segments(data)
    strings = _file_offset(segments, values[_DT_STRTAB])
    library = _file_offset(segments, values[_DT_VERNEED])
    for _ in range(values[_DT_VERNEEDNUM]):
        _, count, _, first, next_library = struct.unpack_from("<HHIII", data, library)
        version = library + first
        for _ in range(count):
            name, next_version = struct.unpack_from("<II", data, version + 8)
            yield bytes(data[strings + name : data.find(b"\0", strings + name)])
            version += next_version
        library += next_library


def runpath_to_rpath(data: bytes) -> bytes:
    """Return the binary with DT_RUNPATH changed to DT_RPATH.

    The dynamic loader ignores the Python interpreter's DT_RPATH for a binary that has a DT_RUNPATH.
    After the change, the loader searches both paths.
    """
    changed = bytearray(data)
    for position, tag, value in _entries(data):
        if tag == _DT_RUNPATH:
            _DYNAMIC_ENTRY.pack_into(changed, position, _DT_RPATH, value)
    return bytes(changed)


def with_rpath(data: bytes, rpath: str) -> bytes:
    """Return a copy of an ELF executable with `rpath` as its only DT_RPATH.

    The string table has no room for `rpath`, so an extended copy is appended to the file. The copy
    needs a program header. It takes over the header of a note segment, such as the build ID, which
    is not read at run time.

    Raises:
        ValueError: If the executable has no string table or no room for the new entries.
    """
    segments = _segments(data)
    note = next((segment for segment in segments if segment.kind == _PT_NOTE), None)
    entries = list(_entries(data))
    values = {tag: value for _, tag, value in entries}
    if note is None or _DT_STRTAB not in values:
        raise ValueError("the binary has no free program header or no string table")
    table = _file_offset(segments, values[_DT_STRTAB])
    strings = bytes(data[table : table + values[_DT_STRSZ]])
    slots = [position for position, tag, _ in entries if tag in (_DT_RPATH, _DT_RUNPATH)]
    if not slots:
        slots = [_free_slot(data, segments, entries)]

    offset = _aligned(len(data))
    end = max(
        segment.address + segment.memory_bytes for segment in segments if segment.kind == _PT_LOAD
    )
    address = _aligned(end)
    grown = strings + rpath.encode() + b"\0"
    changed = bytearray(data) + bytes(offset - len(data)) + grown
    _replace_segment(changed, segments, note, offset, address, len(grown))
    for position, tag, _ in entries:
        if tag == _DT_STRTAB:
            _DYNAMIC_ENTRY.pack_into(changed, position, tag, address)
        elif tag == _DT_STRSZ:
            _DYNAMIC_ENTRY.pack_into(changed, position, tag, len(grown))
    for position in slots:
        _DYNAMIC_ENTRY.pack_into(changed, position, _DT_RPATH, len(strings))
    return bytes(changed)


def _dynamic(data: _Data) -> Dynamic | None:
    segments = _segments(data)
    entries = list(_entries(data))
    table = next((value for _, tag, value in entries if tag == _DT_STRTAB), None)
    if table is None:
        return None
    start = _file_offset(segments, table)

    def strings(entry_tag: int) -> list[str]:
        values = []
        for _, tag, value in entries:
            if tag == entry_tag:
                end = data.find(b"\0", start + value)
                values.append(bytes(data[start + value : end]).decode())
        return values

    def directories(entry_tag: int) -> tuple[str, ...]:
        return tuple(part for text in strings(entry_tag) for part in text.split(":") if part)

    return Dynamic(tuple(strings(_DT_NEEDED)), directories(_DT_RPATH), directories(_DT_RUNPATH))


def _segments(data: _Data) -> list[_Segment]:
    (table,) = struct.unpack_from("<Q", data, 32)
    size, count = struct.unpack_from("<HH", data, 54)
    segments = []
    for index in range(count):
        position = table + index * size
        segment_type, _, offset, address, _, file_bytes, memory_bytes, _ = (
            _PROGRAM_HEADER.unpack_from(data, position)
        )
        segments.append(_Segment(position, segment_type, offset, address, file_bytes, memory_bytes))
    return segments


def _entries(data: _Data) -> Iterator[tuple[int, int, int]]:
    """Yield (file offset, tag, value) for each dynamic entry before DT_NULL."""
    for segment in _segments(data):
        if segment.kind == _PT_DYNAMIC:
            end = segment.offset + segment.file_bytes
            for position in range(segment.offset, end, _DYNAMIC_ENTRY.size):
                tag, value = _DYNAMIC_ENTRY.unpack_from(data, position)
                if tag == _DT_NULL:
                    return
                yield position, tag, value


def _file_offset(segments: list[_Segment], address: int) -> int:
    for segment in segments:
        if (
            segment.kind == _PT_LOAD
            and segment.address <= address < segment.address + segment.file_bytes
        ):
            return segment.offset + address - segment.address
    raise ValueError(f"address {address:#x} is in no segment")


def _free_slot(data: bytes, segments: list[_Segment], entries: list[tuple[int, int, int]]) -> int:
    """Return the file offset for a new dynamic entry. Linkers usually leave spare slots."""
    dynamic = next(segment for segment in segments if segment.kind == _PT_DYNAMIC)
    free = entries[-1][0] + _DYNAMIC_ENTRY.size
    if free + 2 * _DYNAMIC_ENTRY.size <= dynamic.offset + dynamic.file_bytes:
        return free
    for position, tag, _ in entries:
        if tag == _DT_DEBUG:  # only debuggers use DT_DEBUG, so it can be overwritten
            return position
    raise ValueError("no dynamic entry is free")


def _replace_segment(
    data: bytearray, segments: list[_Segment], old: _Segment, offset: int, address: int, size: int
) -> None:
    """Replace a segment with a read-only one, keeping the PT_LOAD headers in address order."""
    headers = [
        bytes(data[segment.position : segment.position + _PROGRAM_HEADER.size])
        for segment in segments
    ]
    loads = [index for index, segment in enumerate(segments) if segment.kind == _PT_LOAD]
    new = _PROGRAM_HEADER.pack(
        _PT_LOAD, _PF_READ, offset, address, address, size, size, _PAGE_BYTES
    )
    headers.insert(loads[-1] + 1, new)
    # Delete the replaced segment's header. If it is located after the newly inserted header, the
    # insertion has shifted its index by one.
    index = segments.index(old)
    del headers[index + 1 if index > loads[-1] else index]
    for segment, header in zip(segments, headers, strict=True):
        data[segment.position : segment.position + _PROGRAM_HEADER.size] = header


def _aligned(value: int) -> int:
    return (value + _PAGE_BYTES - 1) // _PAGE_BYTES * _PAGE_BYTES
