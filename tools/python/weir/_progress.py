"""Reports parallel transfers to a callback of fsspec."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from typing import Any

from fsspec.callbacks import DEFAULT_CALLBACK


def reporter(callback: Any, pairs: Sequence[tuple[Any, Any]]) -> Callable[[int, tuple[int, int] | None], None] | None:
    """The `progress` of `Bulk`. The callback counts the files, and its branches count their bytes. It gets one call at a time."""
    branches: dict[int, tuple[Any, int]] = {}
    lock = threading.Lock()

    def report(number: int, moved: tuple[int, int] | None) -> None:
        with lock:
            branch, before = branches.pop(number) if number in branches else (callback.branched(*pairs[number]), 0)
            if moved is None:
                branch.close()
                callback.relative_update(1)
                return
            if not before:
                branch.set_size(moved[1])
            # A retry sends its first bytes again.
            branch.relative_update(max(moved[0] - before, 0))
            branches[number] = branch, max(moved[0], before)

    return None if callback is DEFAULT_CALLBACK else report
