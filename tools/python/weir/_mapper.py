"""Makes fsspec's mapper over Weir take its keys literally, and report failures. Each override gets the original method."""

import contextlib
from collections.abc import Callable, Iterable
from glob import has_magic
from typing import Any

Method = Callable[..., Any]


def _get_items(mapper: Any, keys: Iterable[str], on_error: str = "raise") -> dict[str, Any]:
    """fsspec would take a missing key such as `x[1]` for a pattern. zarr 2 takes any `OSError` or omission for a chunk of zeros."""
    paths = {key: mapper._key_to_str(key) for key in keys}
    try:
        values = mapper.fs.cat_ranges(list(paths.values()), None, None, on_error="return")
    except OSError as error:
        values = [error] * len(paths)
    found = {}
    for key, value in zip(paths, values, strict=True):
        if isinstance(value, mapper.missing_exceptions):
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


def _get_item(_: Method, mapper: Any, key: str, default: Any = None) -> Any:
    return _get_items(mapper, [key], "raise" if default is None else "omit").get(key, default)


def _delete_items(original: Method, mapper: Any, keys: Iterable[str]) -> None:
    """`info` raises for a missing key that `rm` would take for a pattern."""
    for path in filter(has_magic, map(mapper._key_to_str, keys := list(keys))):
        mapper.fs.info(path)
    original(mapper, keys)


def _clear_mapper(_: Method, mapper: Any) -> None:
    """fsspec would ignore every error."""
    with contextlib.suppress(FileNotFoundError):
        if has_magic(mapper.root):
            mapper.fs.info(mapper.root)
        mapper.fs.rm(mapper.root, recursive=True)


def _delete_item(_: Method, mapper: Any, key: str) -> None:
    """fsspec would take every error for a missing key, which `pop` ignores."""
    try:
        mapper.delitems([key])
    except mapper.missing_exceptions as error:
        raise KeyError(key) from error


MAPPER_METHODS: dict[str, Method] = {
    "__getitem__": _get_item, "getitems": lambda _, *arguments, **options: _get_items(*arguments, **options),
    "__delitem__": _delete_item, "delitems": _delete_items, "clear": _clear_mapper,
}
