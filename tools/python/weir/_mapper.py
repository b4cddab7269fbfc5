"""Makes fsspec's mapper over Weir take its keys literally, and report failed deletions. Each function gets the original method."""

import contextlib
from collections.abc import Callable, Iterable
from glob import has_magic
from typing import Any

Method = Callable[..., Any]


def _get_item(_: Method, mapper: Any, key: str, default: Any = None) -> Any:
    """fsspec would take a missing key such as `x[1]` for a pattern."""
    try:
        return mapper.fs.cat_file(mapper._key_to_str(key))
    except mapper.missing_exceptions as error:
        if default is None:
            raise KeyError(key) from error
        return default


def _delete_items(original: Method, mapper: Any, keys: Iterable[str]) -> None:
    """The same for deletions: `info` raises for such a key."""
    for path in filter(has_magic, map(mapper._key_to_str, keys := list(keys))):
        mapper.fs.info(path)
    original(mapper, keys)


def _clear_mapper(_: Method, mapper: Any) -> None:
    """fsspec would ignore every error."""
    with contextlib.suppress(FileNotFoundError):
        mapper.fs.rm(mapper.root, recursive=True)


def _delete_item(_: Method, mapper: Any, key: str) -> None:
    """fsspec would take every error for a missing key, which `pop` ignores."""
    try:
        mapper.delitems([key])
    except mapper.missing_exceptions as error:
        raise KeyError(key) from error


MAPPER_METHODS: dict[str, Method] = {
    "__getitem__": _get_item, "__delitem__": _delete_item, "delitems": _delete_items, "clear": _clear_mapper,
}
