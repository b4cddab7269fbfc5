"""Reports unclosed files of `simplecache::` and `filecache::`, which call their target only when a file is closed."""

import errno
import os
from collections.abc import Callable
from typing import Any

from fsspec.implementations.cached import LocalTempFile

from weir._losses import Watch


class _Guard:
    """Is collected with its file."""

    def __init__(self, watch: Watch) -> None:
        self.watch, self.is_open, self._pid = watch, True, os.getpid()

    def end(self) -> None:
        self.is_open = False
        self.watch.end()

    def __del__(self) -> None:
        if self.is_open and self._pid == os.getpid():
            self.watch.lose(OSError(errno.ECANCELED, "the file was not written, because it was never closed", self.watch.uri))


def watch_cached_files(uri_of: Callable[[object, str], str | None]) -> None:
    """`uri_of` gets a cache's target and a path, and returns None for other file systems."""

    def start(file: Any, *arguments: Any, **options: Any) -> None:
        initialize(file, *arguments, **options)
        if uri := uri_of(getattr(file.fs, "fs", file.fs), file.path):
            file.weir_guard = _Guard(Watch(uri, options.get("keep_open", False)))

    initialize, LocalTempFile.__init__ = LocalTempFile.__init__, start
    # The copy of a pickled file gets a guard of its own.
    for name in "close", "commit", "discard", "__reduce__":
        setattr(LocalTempFile, name, _ending(getattr(LocalTempFile, name)))


def _ending(method: Callable[[object], object]) -> Callable[[object], object]:
    def call(file: object) -> object:
        if guard := vars(file).pop("weir_guard", None):
            guard.end()
        return method(file)

    return call
