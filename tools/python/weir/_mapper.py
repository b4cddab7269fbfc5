"""A mapper that takes its keys literally, and takes no failure for a missing key."""

import contextlib
from collections.abc import Iterable
from glob import has_magic
from typing import Any

from fsspec.mapping import FSMap


class WeirMap(FSMap):
    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.root, self.fs, False, False, self.missing_exceptions)

    def getitems(self, keys: Iterable[str], on_error: str = "raise") -> dict[str, Any]:
        """fsspec would take a missing key such as `x[1]` for a pattern. zarr 2 takes any `OSError` or omission for a chunk of zeros."""
        paths = {key: self._key_to_str(key) for key in keys}
        try:
            values = self.fs.cat_ranges(list(paths.values()), None, None, on_error="return")
        except OSError as error:
            values = [error] * len(paths)
        found = {}
        for key, value in zip(paths, values, strict=True):
            if isinstance(value, self.missing_exceptions):
                if on_error == "omit":
                    continue
                value = KeyError(key)
            elif isinstance(cause := value, OSError):
                value = RuntimeError(f"the key {key!r} cannot be read: {cause}")
                value.__cause__ = cause
            if isinstance(value, Exception) and on_error != "return":
                raise value
            found[key] = value
        return found

    def __getitem__(self, key: str, default: Any = None) -> Any:
        return self.getitems([key], "raise" if default is None else "omit").get(key, default)

    def delitems(self, keys: Iterable[str]) -> None:
        """`info` raises for a missing key that `rm` would take for a pattern."""
        for path in filter(has_magic, map(self._key_to_str, keys := list(keys))):
            self.fs.info(path)
        super().delitems(keys)

    def __delitem__(self, key: str) -> None:
        """fsspec would take every error for a missing key, which `pop` ignores."""
        try:
            self.fs.info(self._key_to_str(key))
            self.delitems([key])
        except self.missing_exceptions as error:
            raise KeyError(key) from error

    def clear(self) -> None:
        """fsspec would ignore every error."""
        with contextlib.suppress(FileNotFoundError):
            if has_magic(self.root):
                self.fs.info(self.root)
            self.fs.rm(self.root, recursive=True)
