"""Guards the files of `simplecache::` and `filecache::`, which fsspec writes locally and uploads whatever their state.

fsspec writes into the cached copy, which readers and other writers share. Here each writer has a staging file until `close`.
"""

import contextlib
import errno
import os
import re
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from fsspec.core import OpenFiles
from fsspec.implementations.cached import CachingFileSystem, LocalTempFile, WriteCachedTransaction

from weir._losses import Watch, forget_cancelled
from weir._writer import OpenState, raise_for_discard, unsupported_mode, unwritten

# Gets a file system and a path, and returns None unless that is Weir's.
UriOf = Callable[[object, str], str | None]

_STAGING_SUFFIX = re.compile(r"\.weir-[0-9a-f]{32}$")


class _Guard(OpenState):
    """Is collected with its file."""

    def __init__(self, watch: Watch, staging: str) -> None:
        super().__init__()
        self.watch, self.is_open, self._staging = watch, True, Path(staging)

    def end(self) -> None:
        self.is_open = False
        self.watch.end()

    def __del__(self) -> None:
        if self.is_open and not self.is_forked():
            self._staging.unlink(missing_ok=True)
            self.watch.lose(unwritten(self.watch.uri, "it was never closed"))


def watch_cached_files(uri_of: UriOf) -> None:
    def uri_behind_cache(fs: Any, path: str) -> str | None:
        return uri_of(fs.fs if isinstance(fs, CachingFileSystem) else fs, path)

    _guard_open(uri_behind_cache)
    _guard_close()
    _guard_transactions(uri_behind_cache)
    _guard_open_files(uri_behind_cache)


def _guard_open(uri_of: UriOf) -> None:
    def guarded(file: Any, fs: Any, path: str, fn: str, mode: str = "wb", *arguments: Any, **options: Any) -> None:
        # An unpickled file has its staging file already.
        if (uri := uri_of(fs, path)) and not _STAGING_SUFFIX.search(fn):
            fn += f".weir-{uuid.uuid4().hex}"
            options["autocommit"] = not fs._intrans
            if "x" in mode and fs._intrans:
                raise OSError(errno.ENOTSUP, "a cache's transaction cannot create a file exclusively", uri)
            if "a" in mode or "r" in mode:
                # The upload would undo what others have written since the download.
                raise unsupported_mode(path, mode)
        initialize(file, fs, path, fn, mode, *arguments, **options)
        if uri:
            if "x" in mode:
                file.kwargs["mode"] = "create"
            file.weir_guard = _Guard(Watch(uri, options.get("keep_open", False)), fn)
            file._dealloc_warn = file.weir_guard.note_dropped

    initialize, LocalTempFile.__init__ = LocalTempFile.__init__, guarded


def _guard_close() -> None:
    def guarded(file: Any) -> None:
        if not (guard := vars(file).get("weir_guard")):
            close(file)
        elif not guard.ignores_close():
            _end_guard(file)
            try:
                if error := guard.new_error():
                    raise_for_discard(guard.watch.uri, error)
                close(file)
            except BaseException:
                _discard(file)
                raise
            staging, file.fn = file.fn, _STAGING_SUFFIX.sub("", file.fn)
            os.replace(staging, file.fn)
            forget_cancelled(guard.watch.uri)

    def guarded_reduce(file: object) -> object:
        """The copy of a pickled file gets a guard of its own."""
        _end_guard(file)
        return reduce(file)

    close, LocalTempFile.close = LocalTempFile.close, guarded
    reduce, LocalTempFile.__reduce__ = LocalTempFile.__reduce__, guarded_reduce


def _guard_transactions(uri_of: UriOf) -> None:
    def guarded_commit(file: object) -> None:
        _expect_closed(file)
        commit_file(file)

    def guarded_discard(file: Any) -> None:
        (_discard if uri_of(file.fs, file.path) else discard)(file)

    def guarded_complete(transaction: Any, commit: bool = True) -> None:
        """After a failed commit, fsspec would stay in the transaction and defer all later writes for ever."""
        files = [file for file in transaction.files if uri_of(transaction.fs, file.path)]
        with contextlib.ExitStack() as rollback:
            rollback.callback(complete, transaction, False)
            for file in files:
                rollback.callback(_discard, file)
            if commit:
                for file in files:
                    _expect_closed(file)
                complete(transaction)
                rollback.pop_all()

    commit_file, LocalTempFile.commit = LocalTempFile.commit, guarded_commit
    discard, LocalTempFile.discard = LocalTempFile.discard, guarded_discard
    complete, WriteCachedTransaction.complete = WriteCachedTransaction.complete, guarded_complete


def _guard_open_files(uri_of: UriOf) -> None:
    """A cache's bulk upload ignores exceptions, transactions, appending and compression, so each file is opened by itself."""

    def guarded_enter(files: Any) -> Any:
        if "r" in files.mode or not files or not uri_of(files.fs, files[0].path):
            return enter(files)
        with contextlib.ExitStack() as stack:
            opened = [stack.enter_context(file) for file in files]
            files.weir_stack = stack.pop_all()
        return opened

    def guarded_exit(files: Any, *error: Any) -> Any:
        stack = vars(files).pop("weir_stack", None)
        return stack.__exit__(*error) if stack else leave(files, *error)

    enter, OpenFiles.__enter__ = OpenFiles.__enter__, guarded_enter
    leave, OpenFiles.__exit__ = OpenFiles.__exit__, guarded_exit


def _expect_closed(file: object) -> None:
    if guard := vars(file).get("weir_guard"):
        raise unwritten(guard.watch.uri, "it was never closed")


def _discard(file: Any) -> None:
    _end_guard(file)
    file.closed = True
    Path(file.fn).unlink(missing_ok=True)
    with contextlib.suppress(OSError):
        file.fh.close()


def _end_guard(file: object) -> None:
    if guard := vars(file).pop("weir_guard", None):
        guard.end()
