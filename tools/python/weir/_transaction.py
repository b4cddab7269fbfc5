"""A transaction defers only writes. It refuses the calls that would overtake them or outlast an abort."""

import re
import threading
from collections import deque
from collections.abc import Iterable
from typing import Any

from fsspec.transaction import Transaction

from weir._writer import Writer


class DeferredFiles(deque[Writer]):
    def __init__(self) -> None:
        self.first_by_path: dict[str, Writer] = {}

    def append(self, file: Writer, /) -> None:
        self.first_by_path.setdefault(file.uri.replace("://", "/", 1), file)
        super().append(file)


class WriteTransaction(Transaction):
    def __init__(self, fs: Any, **options: Any) -> None:
        super().__init__(fs, **options)
        self._thread, self.files = threading.get_ident(), DeferredFiles()
        self._ending, self._has_ended = threading.RLock(), False

    def start(self) -> None:
        # fsspec would drop these files.
        if self.fs._intrans and self.files:
            raise NotImplementedError("this file system is already in a transaction: use another one, with skip_instance_cache=True")
        self._thread, self.files, self._has_ended, self.fs._intrans = threading.get_ident(), DeferredFiles(), False, True

    def join(self, file: Writer) -> None:
        """Another thread waits for a running commit, so that it neither prolongs that nor overtakes its own earlier writes."""
        with self._ending:
            if not self._has_ended:
                file.defer()
                self.files.append(file)

    def complete(self, commit: bool = True) -> None:
        with self._ending:
            self._has_ended = True
            super().complete(commit)

    def expect_independent(self, call: str, paths: Iterable[str]) -> None:
        """Threads share a file system, so another one may change the paths that cannot select a deferred write."""
        prefixes = tuple(re.split(r"[*?[]", path + "/")[0] for path in paths)
        if threading.get_ident() == self._thread or any(f"{path}/".startswith(prefixes) for path in list(self.files.first_by_path)):
            raise NotImplementedError(f"{call} cannot be part of a transaction, which defers only writes: call it before or afterwards")

    def expect_unwritten(self, path: str) -> None:
        """A second read-modify-write would lose the first."""
        if (file := self.files.first_by_path.get(path)) and file.closed:
            raise NotImplementedError(f"{path} cannot be read until the transaction that has written it ends")
