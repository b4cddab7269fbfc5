"""A transaction defers only writes. A copy or a deletion would overtake them and outlast an abort, so it is refused."""

import re
import threading
from collections.abc import Iterable
from typing import Any

from fsspec.transaction import Transaction


class WriteTransaction(Transaction):
    def __init__(self, fs: Any, **options: Any) -> None:
        super().__init__(fs, **options)
        self._thread = threading.get_ident()

    def start(self) -> None:
        # fsspec would drop these files.
        if self.files:
            raise NotImplementedError("this file system is already in a transaction: use another one, with skip_instance_cache=True")
        self._thread = threading.get_ident()
        super().start()

    def expect_independent(self, call: str, paths: Iterable[str]) -> None:
        """Threads share a file system, so another one may change the paths that cannot select a deferred write."""
        prefixes = tuple(re.split(r"[*?[]", path + "/")[0] for path in paths)
        deferred = (file.uri.replace("://", "/", 1) + "/" for file in self.files.copy())
        if threading.get_ident() == self._thread or any(path.startswith(prefixes) for path in deferred):
            raise NotImplementedError(f"{call} cannot be part of a transaction, which defers only writes: call it before or afterwards")
