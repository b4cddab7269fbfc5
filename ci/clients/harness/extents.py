"""Finds the extents on a node's disks, by docs/FORMAT.md alone."""

import contextlib
import dataclasses
import fnmatch
import io
import itertools
import pathlib
import struct
import time
from collections.abc import Iterator, Sequence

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


def extents(mountpaths: Sequence[pathlib.Path]) -> list[Extent]:
    """The extents that a restart would load, on disks of 1 to 256 GiB. One scan could miss those that a compaction moves meanwhile."""
    scans = (scan(mountpaths) for _ in range(100))
    return next(later for earlier, later in itertools.pairwise(scans) if earlier == later)


def scan(mountpaths: Sequence[pathlib.Path]) -> list[Extent]:
    newest: dict[tuple[pathlib.Path, int, str], Extent] = {}
    for disk in mountpaths:
        with contextlib.suppress(FileNotFoundError), open(path := disk / "%wk/extents.0", "rb") as file:
            lists = [recent.read_bytes() for recent in found([disk], "%wk/extents.recent-*")]
            for end in range(SEGMENT_BYTES, path.stat().st_size + 1, SEGMENT_BYTES):
                file.seek(end - (256 << 10))
                lists.append(file.read(256 << 10))
            dead = {record[3:] for record in struct.iter_unpack("<IIQQQ", (disk / "%wk/extents.tombstones").read_bytes())}
            valid = groups(disk)
            for serial, slot, position, header_bytes, size in sorted(entry for footers in lists for entry in entries(footers, valid)):
                file.seek(slot * SEGMENT_BYTES + position)
                header = file.read(header_bytes).ljust(24, b"\0")
                _, written, bucket, name_bytes = struct.unpack_from("<IQQH", header)
                if written == serial and (slot << 32 | position, serial) not in dead:
                    name = header[24:][:name_bytes].decode()
                    newest[disk, bucket, name] = Extent(name, path, slot * SEGMENT_BYTES + position + header_bytes, size)
    return sorted(newest.values())


def stored(mountpaths: Sequence[pathlib.Path], bucket: str, name: str) -> list[Extent]:
    """The files of a bucket's objects whose names match a pattern, and the extents of any bucket with such names."""
    files = found(mountpaths, f"**/{bucket}/%ob/{name}")
    return ([Extent(str(path).partition("/%ob/")[2], path, 0, 0) for path in files]
            + [extent for extent in extents(mountpaths) if fnmatch.fnmatch(extent.name, name)])


def groups(disk: pathlib.Path) -> set[int]:
    """The groups in the newest complete manifest of a disk's index of names."""
    def number() -> int:
        [byte] = manifest.read(1)
        return byte if byte < 128 else byte - 128 | number() << 7

    def number_of_bucket() -> int:
        number()
        for _ in ("uuid", "namespace", "name"):
            manifest.read(number())
        return number()

    # The node replaces its manifests at any time.
    for _ in range(1000):
        paths = found([disk], ".weir/names/manifest-*")
        with contextlib.suppress(FileNotFoundError, ValueError):
            manifest = io.BytesIO(max(paths, key=lambda path: int(path.name.removeprefix("manifest-"))).read_bytes()[28:])
            _last_bucket, _last_run = number(), number()
            for _run in range(number()):
                number()
            for _bucket in range(number()):
                _id, _flags = number_of_bucket(), manifest.read(2)
            _boot, _first_log = manifest.read(16), number()
            return {number_of_bucket() for _ in range(number())}
        time.sleep(0.01)
    raise AssertionError(f"{disk} has no complete manifest")


def entries(footers: bytes, valid: set[int]) -> Iterator[tuple[int, int, int, int, int]]:
    """The serial number, slot, position, header length and size of each extent of these groups in the footers that end some bytes."""
    end = len(footers)
    while footers.endswith(b"WEX1", 0, end):
        serial, count = struct.unpack_from("<QI", footers, end - TRAILER_BYTES)
        end -= TRAILER_BYTES + count * ENTRY_BYTES
        for at in range(end, end + count * ENTRY_BYTES, ENTRY_BYTES):
            bits = int.from_bytes(footers[at + 2:at + 18], "little")
            if int.from_bytes(footers[at + 18:at + 22], "little") in valid:
                yield serial, bits >> 19 & 0xFFFFFF, (bits >> 5 & 0x3FFF) * 256, (bits & 31) * 256, bits >> 43 & 0x1FFFFF
