"""Lists a dataset into an index file, of which a host keeps one copy.

The file has no name, so it vanishes with its last user, even after SIGKILL. Other processes open it through /proc.
"""

import contextlib
import fcntl
import hashlib
import json
import os
import sys
import tempfile
import time
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, TextIO

from weir import Client
from weir._native import Index

# A listing that ends sooner shows no progress.
QUIET_SECONDS = 2


class Source(NamedTuple):
    """The arguments of a listing."""

    client: Client
    uris: list[str]
    shards: bool
    suffixes: list[str]

    def write(self, path: str | Path) -> str:
        """Lists into a file, and returns the fingerprint."""
        fingerprint, warning = Index.write(path, *self, _Progress(self.uris[0]))
        if warning:
            warnings.warn(warning, stacklevel=5)
        return fingerprint


class _Progress:
    """A bar for a slow listing of shards. A log file gets a line every half minute."""

    def __init__(self, uri: str) -> None:
        self._uri, self._due, self._is_shown = uri, time.monotonic() + QUIET_SECONDS, False

    def __call__(self, listed: int, shards: int) -> None:
        if sys.stderr and (self._is_shown if listed == shards else time.monotonic() >= self._due):
            redraws = sys.stderr.isatty() and listed < shards
            line = f"weir: listing {self._uri} [{'#' * (20 * listed // shards):20}] {listed}/{shards} shards"
            print(line, end="\r" if redraws else "\n", file=sys.stderr, flush=True)
            self._due, self._is_shown = time.monotonic() + (0.2 if redraws else 30), True


class Handle(NamedTuple):
    """Tells another process where an index is open."""

    path: str
    inode: int
    fingerprint: str

    @classmethod
    def of(cls, index: Index) -> "Handle":
        return cls(f"/proc/{os.getpid()}/fd/{index.fileno()}", os.fstat(index.fileno()).st_ino, index.fingerprint)

    def open(self) -> Index | None:
        """Returns None if that process has closed the file, or runs on another host."""
        with contextlib.suppress(OSError):
            if os.stat(self.path).st_ino == self.inode and (index := Index(self.path)).fingerprint == self.fingerprint:
                return index
        return None


def current(source: Source) -> Index:
    """Returns a listing that began after this call. Ranks that call together list at most twice."""
    called = time.monotonic_ns()
    with _locked(_note_path(source)) as note:
        try:
            began, handle = json.load(note)
            index = Handle(*handle).open()
        except ValueError:
            began, index = 0, None
        if index is None or began < called:
            began = time.monotonic_ns()
            with tempfile.TemporaryFile() as file:
                fingerprint = source.write(path := f"/proc/self/fd/{file.fileno()}")
                if index is None or fingerprint != index.fingerprint:
                    index = Index(path)
        note.seek(0)
        note.truncate()
        json.dump([began, Handle.of(index)], note)
        return index


def saved(source: Source, directory: Path) -> Index:
    """Returns the listing that is saved in `directory`. The first caller writes it."""
    path = directory / f"{_digest(source.uris, source.shards, source.suffixes)}.index"
    if not path.exists():
        directory.mkdir(parents=True, exist_ok=True)
        with _locked(path.with_suffix(".lock")):
            if not path.exists():
                with tempfile.TemporaryDirectory(dir=directory) as scratch, open(f"{scratch}/index", "wb") as file:
                    source.write(file.name)
                    os.fsync(file)
                    os.replace(file.name, path)
    return Index(path)


def sorted_copy(source: Source, index: Index) -> Index:
    """Returns the listing with the samples of each shard sorted by key."""
    with _locked(_note_path(source).with_suffix(f".{index.fingerprint}")) as note:
        with contextlib.suppress(ValueError):
            if (shared := Handle(*json.load(note)).open()) is not None:
                return shared
        with tempfile.TemporaryFile() as file:
            if index.write_sorted(path := f"/proc/self/fd/{file.fileno()}") != index.fingerprint:
                index = Index(path)
        note.seek(0)
        note.truncate()
        json.dump(Handle.of(index), note)
        return index


def _note_path(source: Source) -> Path:
    """Processes share a listing only if they would make the same requests with the same credentials."""
    directory = Path(tempfile.gettempdir(), f"weir-datasets-{os.geteuid()}")
    directory.mkdir(mode=0o700, exist_ok=True)
    if directory.lstat().st_uid != os.geteuid():
        raise PermissionError(f"{directory} belongs to another user; set TMPDIR to another directory")
    return directory / _digest(os.uname().nodename, source.client._identity, *source[1:])


def _digest(*values: object) -> str:
    return hashlib.sha256(repr(values).encode()).hexdigest()[:32]


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[TextIO]:
    with path.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        try:
            file.seek(0)
            yield file
            file.flush()
        finally:
            # Closing would not release the lock if another thread has forked meanwhile.
            fcntl.flock(file, fcntl.LOCK_UN)
