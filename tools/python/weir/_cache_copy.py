"""The local copy of an object in a whole-file cache of fsspec. Other threads and processes may replace or drop it at any time."""

import contextlib
import errno
import os
import shutil
from pathlib import Path
from typing import Any

from fsspec.implementations.cached import SimpleCacheFileSystem

from weir._native import ChangedError
from weir._staging import COPY_BYTES, replacing

# The downloads for one `open`, if writers keep replacing the object.
DOWNLOADS_MAX = 4


def own_copy(cache: Any, path: str) -> Path:
    """Its place in the writable directory."""
    return Path(cache.storage[-1], cache._mapper(path))


def find_copy(cache: Any, path: str) -> Path | None:
    """The copy that the cache takes for current, in any of its directories."""
    found = cache._check_file(path)
    return Path(found[1] if isinstance(found, tuple) else found) if found else None


def open_copy(cache: Any, path: str, source: tuple[Any, str]) -> Any:
    """`source` is Weir's file system and its name for the path. fsspec would take a dropped copy for a missing object."""
    for _ in range(DOWNLOADS_MAX):
        if copy := find_copy(cache, path) or _download(cache, path, *source):
            with contextlib.suppress(FileNotFoundError):
                file: Any = copy.open("rb")
                file.original, file.size = path, os.fstat(file.fileno()).st_size
                return file
    raise ChangedError(errno.ESTALE, f"the object was replaced during {DOWNLOADS_MAX} downloads", path)


def _download(cache: Any, path: str, weir: Any, weir_path: str) -> Path | None:
    """Returns `None` if a writer has replaced the object meanwhile. That writer may have found no copy to drop."""
    copy, entry = own_copy(cache, path), weir.info(weir_path)
    if entry["type"] != "file":
        raise IsADirectoryError(errno.EISDIR, "a cache reads only files", path)
    if not isinstance(cache, SimpleCacheFileSystem):
        # The new record would make an expired copy current.
        if copy.exists() and not find_copy(cache, path):
            copy.unlink(missing_ok=True)
        cache._make_local_details(path)
    try:
        with replacing(copy) as local, weir.open(weir_path, compression=cache.compression, entry=entry) as remote:
            shutil.copyfileobj(remote, local, COPY_BYTES)
    except ChangedError:
        return None
    is_current = False
    try:
        is_current = weir.info(weir_path).get("version") == entry["version"]
    finally:
        if not is_current:
            copy.unlink(missing_ok=True)
    cache._cache_size = None
    # This fails if another thread adds a record meanwhile, and that thread saves them all.
    with contextlib.suppress(RuntimeError):
        cache.save_cache()
    return copy if is_current else None
