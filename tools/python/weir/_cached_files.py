"""Makes fsspec's local caches over Weir move only whole files, and see their own changes. Other caches are unchanged.

fsspec writes into the cached copy, which readers and other writers share, and uploads or serves it whatever its state.
Calls such as `put` and `rm` bypass the cache and its transaction.
"""

import contextlib
import errno
import functools
import itertools
import weakref
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from fsspec.compression import compr
from fsspec.core import OpenFiles, get_compression
from fsspec.implementations.cached import CachingFileSystem, SimpleCacheFileSystem, WholeFileCacheFileSystem
from fsspec.implementations.dirfs import DirFileSystem
from fsspec.mapping import FSMap
from fsspec.spec import AbstractFileSystem

from weir._cache_copy import find_copy, open_copy, own_copy
from weir._mapper import MAPPER_METHODS
from weir._transaction import WriteTransaction

Method = Callable[..., Any]

# The methods that change objects, and that a cache passes to the file system below it.
BYPASSING = frozenset("write_text write_bytes touch put put_file upload copy cp cp_file mv move rename rm rm_file rmdir delete".split())
# During such a call: the outermost cache, and the copies that Weir may have outdated.
_bypassed: ContextVar[tuple[Any, list[Iterator[Path]]] | None] = ContextVar("bypassed", default=None)
# The caches that this process has read. fsspec gives each thread its own, so `dcp.async_save` writes through another one.
_readers: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()


def note_change(weir_path: str) -> None:
    """Call it before the change, which a cache may refuse."""
    if call := _bypassed.get():
        call[1].append(itertools.chain(list(_copies_to_drop(call[0], weir_path)), _copies_of_readers(weir_path)))


def transactions(fs: Any) -> list[WriteTransaction]:
    """The running transactions of a chain, from the outermost one. During a bypass, the chain begins at that cache."""
    top = call[0] if (call := _bypassed.get()) else fs
    return [running for layer in [*_wrappers(top), _target(top)[0]] if layer._intrans and (running := layer._transaction)]


def expect_readable(fs: Any, paths: list[str]) -> None:
    for transaction in transactions(fs):
        for path in paths:
            transaction.expect_unwritten(_target(fs, fs._strip_protocol(path))[1])


def transacting_cache(weir_path: str) -> tuple[Any, str] | None:
    """The bypassed cache and its name for the path, if a write must join a transaction."""
    call = _bypassed.get()
    return (call[0], _path_in(call[0], weir_path)) if call and transactions(call[0]) else None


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
        if name == "transaction_type" and is_above_weir(cache):
            return WriteTransaction
        # Above a second cache, this would be fsspec's own method.
        return getattr(cache.fs, name) if name == "expand_path" and is_above_weir(cache) else original(cache, name)

    CachingFileSystem.__getattribute__ = get_attribute
    whole_file = [WholeFileCacheFileSystem, SimpleCacheFileSystem]
    override([CachingFileSystem], "open", lambda _, *arguments, **options: weir_class.open(*arguments, **options))
    override(whole_file, "_open", _open)
    override([CachingFileSystem], "_open", _open_uncached)
    override([CachingFileSystem], "info", lambda _, cache, path, **options: cache.fs.info(path, **options))
    # fsspec would take a denial or an outage for a missing file.
    override([CachingFileSystem], "exists", lambda _, cache, path, **__: weir_class._type(cache, path) is not None)
    override([CachingFileSystem], "isfile", lambda _, cache, path: weir_class._type(cache, path) == "file")
    override([CachingFileSystem], "isdir", lambda _, cache, path: weir_class._type(cache, path) == "directory")
    override(whole_file, "cat", lambda _, *arguments, **options: AbstractFileSystem.cat(*arguments, **options))
    override(whole_file, "cat_ranges", lambda _, *arguments, **options: AbstractFileSystem.cat_ranges(*arguments, **options))
    override(whole_file, "pipe_file", _pipe_file)
    for name, method in MAPPER_METHODS.items():
        override([FSMap], name, method)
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


def _wrappers(fs: Any) -> Iterator[Any]:
    while isinstance(fs, CachingFileSystem | DirFileSystem):
        yield fs
        fs = fs.fs


def _copies_to_drop(fs: Any, weir_path: str) -> Iterator[Path]:
    """The whole copies in a chain, from the outermost one. Fails if a read-only directory would go on serving its own."""
    for cache in _wrappers(fs):
        if isinstance(cache, WholeFileCacheFileSystem):
            copy = own_copy(cache, path := _path_in(cache, weir_path))
            if len(cache.storage) > 1 and not cache.check_files and (served := find_copy(cache, path)) not in (None, copy):
                reason = f"the read-only cached copy {served} would hide this change: delete it, or use filecache with check_files=True"
                raise OSError(errno.EROFS, reason, weir_path)
            yield copy


def _copies_of_readers(weir_path: str) -> Iterator[Path]:
    """Iterate after the change, because another cache may begin to read until then."""
    for reference in _readers.valuerefs():
        if (cache := reference()) is not None and (not (top := _target(cache)[1]) or weir_path.startswith(top + "/")):
            yield own_copy(cache, _path_in(cache, weir_path))


def _bypass(cache: Any, method: Method, /, *arguments: Any, **options: Any) -> Any:
    if _bypassed.get():
        return method(*arguments, **options)
    outdated: list[Iterator[Path]] = []
    token = _bypassed.set((cache, outdated))
    try:
        return method(*arguments, **options)
    finally:
        _bypassed.reset(token)
        for copy in itertools.chain.from_iterable(outdated):
            copy.unlink(missing_ok=True)


def _open_uncached(_: Method, cache: Any, path: str, mode: str = "rb", **options: Any) -> Any:
    """`blockcache` would mix the blocks of two versions, even with `check_files`."""
    if mode != "rb":
        return _open_to_write(cache, path, mode, **options)
    expect_readable(cache, [path])
    weir, weir_path = _target(cache, cache._strip_protocol(path))
    file = weir._open(weir_path, mode, **options)
    codec = get_compression(path, cache.compression)
    return compr[codec](file, mode="r") if codec else file


def _open(_: Method, cache: Any, path: str, mode: str = "rb", **options: Any) -> Any:
    """Each read of a whole-file cache comes here."""
    if mode != "rb":
        return _open_to_write(cache, path, mode, **options)
    expect_readable(cache, [path := cache._strip_protocol(path)])
    _readers[id(cache)] = cache
    return open_copy(cache, path, _target(cache, path))


def _open_to_write(cache: Any, path: str, mode: str, **options: Any) -> Any:
    weir, weir_path = _target(cache, cache._strip_protocol(path))
    own = list(_copies_to_drop(cache, weir_path))
    copies = own and itertools.chain(own, _copies_of_readers(weir_path))
    file = weir._open(weir_path, mode, cached_copies=copies, **options)
    file.path = _path_in(next((running.fs for running in transactions(cache)), cache), weir_path)
    return file


def _pipe_file(_: Method, cache: Any, path: str, value: Any = None, mode: str = "overwrite", **options: Any) -> None:
    """`simplecache` would ignore the mode, and `filecache` would check it without a precondition."""
    AbstractFileSystem.pipe_file(cache, path, value, exclusive=mode == "create", **options)


def _enter_files(_: Method, files: Any) -> Any:
    """A cache's bulk transfers ignore exceptions, transactions, appending and compression, so each file is opened by itself."""
    with contextlib.ExitStack() as stack:
        opened = [stack.enter_context(file) for file in files]
        files.weir_stack = stack.pop_all()
    return opened


def _exit_files(original: Method, files: Any, *error: Any) -> Any:
    stack = vars(files).pop("weir_stack", None)
    return stack.__exit__(*error) if stack else original(files, *error)
