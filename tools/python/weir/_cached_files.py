"""Makes fsspec's local caches over Weir move only whole files, and see their own changes. Other caches are unchanged.

fsspec writes into the cached copy, which readers and other writers share, and uploads or serves it whatever its state.
Calls such as `put` and `rm` bypass the cache and its transaction.
"""

import contextlib
import errno
import functools
import shutil
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import Any, BinaryIO

from fsspec.compression import compr
from fsspec.core import OpenFiles, get_compression
from fsspec.implementations.cached import CachingFileSystem, SimpleCacheFileSystem, WholeFileCacheFileSystem, WriteCachedTransaction
from fsspec.implementations.dirfs import DirFileSystem
from fsspec.spec import AbstractFileSystem
from fsspec.transaction import Transaction

from weir._native import ChangedError
from weir._staging import replacing

Method = Callable[..., Any]

# Whether a cache is downloading. Any other download writes in place, because its caller may hold the file open.
is_filling = ContextVar("is_filling", default=False)

# The methods that change objects, and that a cache passes to the file system below it.
BYPASSING = frozenset("write_text write_bytes touch put put_file upload copy cp cp_file mv move rename rm rm_file delete".split())
# During such a call: the outermost cache, and the paths that Weir may have changed.
_bypassed: ContextVar[tuple[Any, list[str]] | None] = ContextVar("bypassed", default=None)


def note_change(weir_path: str) -> None:
    if call := _bypassed.get():
        call[1].append(weir_path)


def transacting_cache(weir_path: str) -> tuple[Any, str] | None:
    """The bypassed cache and its name for the path, if a write must join its transaction."""
    call = _bypassed.get()
    return (call[0], _path_in(call[0], weir_path)) if call and call[0]._intrans else None


def guard_caches(weir_class: Any) -> None:
    def is_above_weir(fs: Any) -> bool:
        return isinstance(_target(fs)[0], weir_class)

    def override(classes: list[type], name: str, method: Method) -> None:
        """`method` gets the original one before its arguments, and applies only above Weir."""

        def for_class(original: Method) -> Method:
            @functools.wraps(original)
            def guarded(self: Any, *arguments: Any, **options: Any) -> Any:
                return (functools.partial(method, original) if is_above_weir(self.fs) else original)(self, *arguments, **options)

            return guarded

        # Older versions of fsspec lack some of the methods.
        for cls, original in [(cls, getattr(cls, name)) for cls in classes if hasattr(cls, name)]:
            setattr(cls, name, for_class(original))

    def get_attribute(cache: Any, name: str, original: Method = CachingFileSystem.__getattribute__) -> Any:
        if name in BYPASSING and is_above_weir(cache):
            return functools.partial(_bypass, cache, getattr(cache.fs, name))
        # Above a second cache, this would be fsspec's own method.
        return getattr(cache.fs, name) if name == "expand_path" and is_above_weir(cache) else original(cache, name)

    CachingFileSystem.__getattribute__ = get_attribute
    whole_file = [WholeFileCacheFileSystem, SimpleCacheFileSystem]
    override([CachingFileSystem], "open", lambda _, *arguments, **options: weir_class.open(*arguments, **options))
    override(whole_file, "_open", _open)
    override([CachingFileSystem], "_open", _open_uncached)
    override([CachingFileSystem], "info", lambda _, cache, path, **options: cache.fs.info(path, **options))
    override([CachingFileSystem], "exists", lambda _, cache, path, **__: _entry_type(cache, path) is not None)
    override([CachingFileSystem], "isfile", lambda _, cache, path: _entry_type(cache, path) == "file")
    override([CachingFileSystem], "isdir", lambda _, cache, path: _entry_type(cache, path) == "directory")
    override(whole_file, "_get_cached_file_before_open", _download)
    override([WholeFileCacheFileSystem], "_make_local_details", _begin_download)
    for name in "cat", "cat_ranges", "open_many":
        override(whole_file, name, _fill)
    override(whole_file, "pipe_file", _pipe_file)
    override([WriteCachedTransaction], "complete", lambda _, *arguments, **options: Transaction.complete(*arguments, **options))
    override([OpenFiles], "__enter__", _enter_files)
    override([OpenFiles], "__exit__", _exit_files)
    # `dir::` opens its files below itself, where its own transaction would not apply.
    override([DirFileSystem], "start_transaction", lambda _, fs: fs.fs.start_transaction())
    override([DirFileSystem], "end_transaction", lambda _, fs: fs.fs.end_transaction())
    own = DirFileSystem.transaction.fget
    DirFileSystem.transaction = property(lambda fs: fs.fs.transaction if is_above_weir(fs) else own(fs))


def _target(fs: Any, path: str = "") -> tuple[Any, str]:
    """The file system at the end of a chain, and its name for the path."""
    while isinstance(fs, CachingFileSystem | DirFileSystem):
        fs, path = fs.fs, fs._join(path) if isinstance(fs, DirFileSystem) else path
    return fs, path


def _path_in(fs: Any, weir_path: str) -> Any:
    """The inverse of `_target`."""
    if not isinstance(fs, CachingFileSystem | DirFileSystem):
        return weir_path
    below = _path_in(fs.fs, weir_path)
    return fs._relpath(below) if isinstance(fs, DirFileSystem) else below


def _cached_copy(cache: Any, path: str) -> Path:
    return Path(cache.storage[-1], cache._mapper(path))


def _cached_copies(fs: Any, weir_path: str) -> Iterator[Path]:
    """The whole copies in a chain, from the outermost one."""
    while isinstance(fs, CachingFileSystem | DirFileSystem):
        if isinstance(fs, WholeFileCacheFileSystem):
            yield _cached_copy(fs, _path_in(fs, weir_path))
        fs = fs.fs


def _bypass(cache: Any, method: Method, /, *arguments: Any, **options: Any) -> Any:
    if _bypassed.get():
        return method(*arguments, **options)
    changed: list[str] = []
    token = _bypassed.set((cache, changed))
    try:
        return method(*arguments, **options)
    finally:
        _bypassed.reset(token)
        for path in changed:
            for copy in _cached_copies(cache, path):
                copy.unlink(missing_ok=True)


def _open_uncached(_: Method, cache: Any, path: str, mode: str = "rb", **options: Any) -> Any:
    """`blockcache` would mix the blocks of two versions, even with `check_files`."""
    weir, weir_path = _target(cache, cache._strip_protocol(path))
    file = weir._open(weir_path, mode, **options)
    codec = mode == "rb" and get_compression(path, cache.compression)
    return compr[codec](file, mode="r") if codec else file


def _entry_type(cache: Any, path: str) -> str | None:
    """fsspec would take a denial or an outage for a missing file."""
    try:
        return str(cache.info(path)["type"])
    except FileNotFoundError:
        return None


@contextlib.contextmanager
def filling(fs: Any, path: str, copy: Path) -> Iterator[BinaryIO]:
    """The file for a download. A writer that has replaced the object meanwhile may have found no copy to drop."""
    entry = fs.info(path)
    if entry["type"] != "file":
        raise IsADirectoryError(errno.EISDIR, "a cache reads only files", path)
    with replacing(copy) as file:
        yield file
    try:
        if fs.info(path).get("version") != entry["version"]:
            raise ChangedError(errno.ESTALE, "the object was replaced during its download", path)
    except BaseException:
        copy.unlink(missing_ok=True)
        raise


def _open(original: Method, cache: Any, path: str, mode: str = "rb", **options: Any) -> Any:
    if mode == "rb":
        return original(cache, path, mode, **options)
    path = cache._strip_protocol(path)
    weir, weir_path = _target(cache, path)
    file = weir._open(weir_path, mode, cached_copies=list(_cached_copies(cache, weir_path)), **options)
    file.path = path
    return file


def _fill(original: Method, *arguments: Any, **options: Any) -> Any:
    token = is_filling.set(True)
    try:
        return original(*arguments, **options)
    finally:
        is_filling.reset(token)


def _download(original: Method, cache: Any, path: str, **options: Any) -> None:
    """A cache that decompresses bypasses `get_file`."""
    if not cache.compression:
        _fill(original, cache, path, **options)
        return
    copy = Path(cache._make_local_details(path))
    with filling(cache.fs, path, copy) as local, cache.fs.open(path, compression=cache.compression) as remote:
        shutil.copyfileobj(remote, local)
    cache.save_cache()


def _begin_download(original: Method, cache: Any, path: str) -> Any:
    """fsspec records the new version first, so an expired copy would count as current if the download failed."""
    if (copy := _cached_copy(cache, path)).exists() and not cache._check_file(path):
        copy.unlink(missing_ok=True)
    return original(cache, path)


def _pipe_file(_: Method, cache: Any, path: str, value: Any = None, mode: str = "overwrite", **options: Any) -> None:
    """`simplecache` would ignore the mode, and `filecache` would check it without a precondition."""
    AbstractFileSystem.pipe_file(cache, path, value, exclusive=mode == "create", **options)


def _enter_files(original: Method, files: Any) -> Any:
    """A cache's bulk upload ignores exceptions, transactions, appending and compression, so each file is opened by itself."""
    if "r" in files.mode:
        return original(files)
    with contextlib.ExitStack() as stack:
        opened = [stack.enter_context(file) for file in files]
        files.weir_stack = stack.pop_all()
    return opened


def _exit_files(original: Method, files: Any, *error: Any) -> Any:
    stack = vars(files).pop("weir_stack", None)
    return stack.__exit__(*error) if stack else original(files, *error)
