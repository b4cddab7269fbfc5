"""Guards the files of `simplecache::` and `filecache::`, which fsspec writes locally and uploads whatever their state."""

import contextlib
import errno
from collections.abc import Callable
from pathlib import Path
from typing import Any

from fsspec.implementations.cached import LocalTempFile, WholeFileCacheFileSystem, WriteCachedTransaction

from weir._losses import Watch, forget_cancelled
from weir._writer import OpenState, raise_for_discard, unwritten


class _Guard(OpenState):
    """Is collected with its file."""

    def __init__(self, watch: Watch) -> None:
        super().__init__()
        self.watch, self.is_open = watch, True

    def end(self) -> None:
        self.is_open = False
        self.watch.end()

    def __del__(self) -> None:
        if self.is_open and not self.is_forked():
            self.watch.lose(unwritten(self.watch.uri, "it was never closed"))


def watch_cached_files(uri_of: Callable[[object, str], str | None]) -> None:
    """`uri_of` gets a cache's target and a path, and returns None for other file systems."""

    def start(file: Any, *arguments: Any, **options: Any) -> None:
        initialize(file, *arguments, **options)
        if uri := uri_of(getattr(file.fs, "fs", file.fs), file.path):
            if "x" in file.mode:
                if not file.autocommit:
                    file.discard()
                    raise OSError(errno.ENOTSUP, "a cache's transaction cannot create a file exclusively", uri)
                file.kwargs["mode"] = "create"
            file.weir_guard = _Guard(Watch(uri, options.get("keep_open", False)))
            file._dealloc_warn = file.weir_guard.note_dropped

    def guarded_close(file: Any) -> None:
        if "weir_guard" in vars(file) and file.weir_guard.is_dropped():
            return
        guard = _end_guard(file)
        if guard and (error := guard.new_error()):
            file.closed = True
            file.discard()
            raise_for_discard(guard.watch.uri, error)
        close(file)
        if guard:
            forget_cancelled(guard.watch.uri)

    def guarded_commit_many(cache: Any, files: list[Any]) -> None:
        """`open_files` would upload each file before it is flushed, and again at `close`."""
        if not files or not uri_of(cache.fs, files[0].path):
            commit_many(cache, files)
            return
        cache._cache_size = None
        with contextlib.ExitStack() as steps:
            for file in reversed(files):
                steps.callback(Path(file.fn).unlink, missing_ok=True)
                steps.callback(file.close)

    def guarded_complete(transaction: Any, commit: bool = True) -> None:
        unclosed = [guard.watch.uri for file in transaction.files if (guard := _end_guard(file))]
        complete(transaction, commit and not unclosed)
        if commit and unclosed:
            raise unwritten(unclosed[0], "it was never closed")

    initialize, LocalTempFile.__init__ = LocalTempFile.__init__, start
    close, LocalTempFile.close = LocalTempFile.close, guarded_close
    commit_many, WholeFileCacheFileSystem.commit_many = WholeFileCacheFileSystem.commit_many, guarded_commit_many
    complete, WriteCachedTransaction.complete = WriteCachedTransaction.complete, guarded_complete
    # The copy of a pickled file gets a guard of its own.
    for name in "discard", "__reduce__":
        setattr(LocalTempFile, name, _ending(getattr(LocalTempFile, name)))


def _end_guard(file: object) -> _Guard | None:
    guard: _Guard | None = vars(file).pop("weir_guard", None)
    if guard:
        guard.end()
    return guard


def _ending(method: Callable[[object], object]) -> Callable[[object], object]:
    def call(file: object) -> object:
        _end_guard(file)
        return method(file)

    return call
