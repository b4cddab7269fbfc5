"""Local files on the way to or from an object. No other reader or writer sees them until they are whole."""

from __future__ import annotations

import contextlib
import io
import itertools
import os
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from weir._native import Client
from weir._writer import Parts, Writer

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

COPY_BYTES = 1 << 20


def _staging_path(beside: Path) -> Path:
    beside.parent.mkdir(parents=True, exist_ok=True)
    return beside.with_name(f".weir-{uuid.uuid4().hex}")


@contextlib.contextmanager
def replacing(path: Path) -> Iterator[BinaryIO]:
    """A file that takes the place of `path` if the block ends without an exception."""
    staging = _staging_path(path)
    try:
        with staging.open("xb") as file:
            yield file
        staging.replace(path)
    finally:
        staging.unlink(missing_ok=True)


class StagedParts(Parts):
    """Collects the bytes beside a local cache's copy of the object, and drops all such copies once they are uploaded."""

    def __init__(self, client: Client, uri: str, part_bytes: int, exclusive: bool, cached_copies: Iterator[Path]) -> None:
        super().__init__(client, uri, part_bytes, exclusive)
        own = next(cached_copies)
        self._cached_copies, self.path = itertools.chain([own], cached_copies), _staging_path(own)
        # A forked child would write a buffer a second time.
        self.file = io.FileIO(self.path, "x+")

    def write(self, data: ReadableBuffer, /) -> int:
        view = memoryview(data)
        rest = view.cast("B") if view.nbytes else b""
        while rest:
            rest = rest[self.file.write(rest) :]
        return view.nbytes

    def publish(self) -> None:
        self.file.close()
        # A library that got the file's name may have replaced it.
        with self.path.open("rb") as file:
            while data := file.read(COPY_BYTES):
                super().write(data)
        super().publish()
        for path in self.path, *self._cached_copies:
            path.unlink(missing_ok=True)

    def abort(self) -> None:
        super().abort()
        self.path.unlink(missing_ok=True)
        self.file.close()


class StagedWriter(Writer):
    """Can also seek and read, as HDF5 and netCDF need, unless it compresses."""

    def __init__(self, parts: StagedParts, autocommit: bool, keep_open: bool) -> None:
        # fsspec's `simplecache` lists the files of a transaction by `path`, `fn` and `size`.
        self._file, self.name, self.fn = parts.file, str(parts.path), str(parts.path)
        super().__init__(parts, autocommit, keep_open)

    @property
    def size(self) -> int:
        return os.path.getsize(self.fn)

    def seekable(self) -> bool:
        return self._stream is self._parts

    readable = seekable

    def tell(self) -> int:
        return self._file.tell() if self.seekable() else super().tell()

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        return self._local().seek(offset, whence)

    def truncate(self, size: int | None = None, /) -> int:
        with self._step():
            return self._local().truncate(size)

    def read(self, size: int | None = -1, /) -> bytes:
        return self._local().read(size)

    read1 = read

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        return self._local().readinto(buffer)

    def fileno(self) -> int:
        return self._local().fileno()

    def _local(self) -> io.FileIO:
        if self.closed or not self.seekable():
            raise io.UnsupportedOperation(f"the file is closed or compressed: {self._parts.uri}")
        return self._file
