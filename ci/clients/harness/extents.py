"""Finds the extents on a node's disks, by docs/FORMAT.md alone."""

import contextlib
import dataclasses
import fnmatch
import pathlib
import struct
from collections.abc import Iterable, Iterator, Sequence

from .files import found

SEGMENT_BYTES = 4 << 20
ENTRY_BYTES, TRAILER_BYTES = 22, 20


@dataclasses.dataclass(frozen=True, order=True)
class Extent:
    name: str
    path: pathlib.Path
    offset: int
    """Of its data in the file."""
    size: int


def extents(mountpaths: Iterable[pathlib.Path]) -> list[Extent]:
    """The extents that a restart would load, on disks of 1 to 256 GiB."""
    every = set()
    for disk in mountpaths:
        with contextlib.suppress(FileNotFoundError), open(path := disk / "%wk/extents.0", "rb") as file:
            lists = [recent.read_bytes() for recent in found([disk], "%wk/extents.recent-*")]
            for end in range(SEGMENT_BYTES, path.stat().st_size + 1, SEGMENT_BYTES):
                file.seek(end - (256 << 10))
                lists.append(file.read(256 << 10))
            dead = {record[3:] for record in struct.iter_unpack("<IIQQQ", (disk / "%wk/extents.tombstones").read_bytes())}
            for serial, slot, position, header_bytes, size in (entry for footers in lists for entry in entries(footers)):
                file.seek(slot * SEGMENT_BYTES + position)
                header = file.read(header_bytes).ljust(24, b"\0")
                _, written, _, name_bytes = struct.unpack_from("<IQQH", header)
                if written == serial and (slot << 32 | position, serial) not in dead:
                    every.add(Extent(header[24:][:name_bytes].decode(), path, slot * SEGMENT_BYTES + position + header_bytes, size))
    return sorted(every)


def stored(mountpaths: Sequence[pathlib.Path], bucket: str, name: str) -> list[Extent]:
    """The files of a bucket's objects whose names match a pattern, and the extents of any bucket with such names."""
    files = found(mountpaths, f"**/{bucket}/%ob/{name}")
    return ([Extent(str(path).partition("/%ob/")[2], path, 0, 0) for path in files]
            + [extent for extent in extents(mountpaths) if fnmatch.fnmatch(extent.name, name)])


def entries(footers: bytes) -> Iterator[tuple[int, int, int, int, int]]:
    """The serial number, slot, position, header length and size of each extent in the footers at the end of some bytes."""
    end = len(footers)
    while footers.endswith(b"WEX1", 0, end):
        serial, count = struct.unpack_from("<QI", footers, end - TRAILER_BYTES)
        end -= TRAILER_BYTES + count * ENTRY_BYTES
        for at in range(end, end + count * ENTRY_BYTES, ENTRY_BYTES):
            bits = int.from_bytes(footers[at + 2:at + 18], "little")
            yield serial, bits >> 19 & 0xFFFFFF, (bits >> 5 & 0x3FFF) * 256, (bits & 31) * 256, bits >> 43 & 0x1FFFFF
