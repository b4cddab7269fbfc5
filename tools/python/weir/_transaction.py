"""A transaction defers only writes. It refuses the calls that would overtake one of them."""

import re
import threading
from collections.abc import Iterable
from typing import Any

from fsspec.transaction import Transaction

from weir._writer import Writer


class WriteTransaction(Transaction):
    def __init__(self, fs: Any) -> None:
        super().__init__(fs)
        self._ending, self._has_ended = threading.RLock(), False

    def start(self) -> None:
        # fsspec would drop these files.
        if self.fs._intrans and self.files:
            raise NotImplementedError("this file system is already in a transaction: use another one, with skip_instance_cache=True")
        super().start()

    def join(self, file: Writer) -> None:
        """Another thread waits for a running commit, so that it neither prolongs that nor overtakes its own earlier writes."""
        with self._ending:
            if not self._has_ended:
                file.autocommit = False
                self.files.append(file)

    def complete(self, commit: bool = True) -> None:
        with self._ending:
            self._has_ended = True
            super().complete(commit)

    def expect_independent(self, call: str, paths: Iterable[str]) -> None:
        """Fails if one of these paths, directories or patterns may select a deferred write."""
        prefixes = tuple(re.split(r"[*?[]", path + "/")[0] for path in paths)
        for file in list(self.files):
            if f"{file.path}/".startswith(prefixes):
                raise NotImplementedError(f"{call} would overtake the transaction's write of {file.path}: call it before or afterwards")
