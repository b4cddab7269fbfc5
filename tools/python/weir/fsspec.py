"""The fsspec file system `weir://PROVIDER/BUCKET/KEY`. It caches no listings, and takes no error for a missing file.

Each option takes effect or raises. `refresh` is always met, because nothing is cached here.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import itertools
import os
import queue
import re
import threading
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator
from datetime import UTC, datetime
from glob import has_magic
from pathlib import Path
from typing import Any, TypeVar

from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem
from fsspec.utils import stringify_path

from weir import ChangedError, Client, Info, Item
from weir._mapper import WeirMap
from weir._native import Bulk
from weir._options import OBJECT, OPEN_TO_READ, OPEN_TO_WRITE, TEXT, WRITE, expect_known, headers_of, headers_of_copy, without_text
from weir._progress import reporter
from weir._s3 import S3Object
from weir._transaction import WriteTransaction
from weir._writer import Parts, TextWriter, Writer

__all__ = ["WeirFile", "WeirFileSystem"]

# Requests in flight for calls that have no batch. Each may wait for an origin.
THREADS_MAX = 16
# A provider, an optional namespace and a bucket, and then the key.
PATH = re.compile(r"([^/]+/(?:[@#][^/]*/)?[^/@#][^/]*)/?(.*)", re.DOTALL)
# Libraries pass a whole chained URL to its file system.
SCHEME = re.compile(r"^(?:(?:simplecache|filecache|blockcache|cached)::)*weir://")

Entry = dict[str, Any]
# A path or a URI, and the bounds of a slice.
Range = tuple[str, int | None, int | None]
T = TypeVar("T")


class Plan(list[tuple[str, Any]]):
    """Sources with their destinations. `found` has the entries that fsspec has expanded its arguments to, if it has."""

    found: dict[str, Entry] | None = None

    def has(self, source: str, kind: str) -> bool:
        return bool(self.found and self.found.get(source, {}).get("type") == kind)


class WeirFileSystem(AbstractFileSystem):
    """The buckets of a cluster. It takes the arguments of `weir.Client`, and `s3://data/x` is its path `s3/data/x`.

    Args:
        version_aware: An open file keeps its version in a versioned bucket, and `info` has the fields of HeadObject.
        s3_additional_kwargs: Options for each write and copy, such as `ServerSideEncryption`.
    """

    protocol = "weir"
    transaction_type = WriteTransaction

    def __init__(
        self,
        *,
        endpoint: str | None = None,
        token: str | None = None,
        credentials: str | os.PathLike[str] | None = None,
        version_aware: bool = False,
        s3_additional_kwargs: dict[str, Any] | None = None,
        **options: Any,
    ) -> None:
        # Ignoring an option of s3fs, such as `key` or `endpoint_url`, would select another user or cluster.
        if unknown := options.keys() - {"asynchronous", "auto_mkdir", "use_listings_cache", "listings_expiry_time", "max_paths"}:
            known = "endpoint, token, credentials, version_aware or s3_additional_kwargs"
            raise TypeError(f"expected the options {known}, got {', '.join(sorted(unknown))}")
        super().__init__(**options)
        self.version_aware, self._default_headers = version_aware, headers_of(s3_additional_kwargs or {}, OBJECT)
        self.client = Client(endpoint, token=token, credentials=credentials)

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle, (type(self), self.storage_options, self.client.endpoint), self.client.__getstate__()

    def __setstate__(self, cluster_map: bytes) -> None:
        # The sender's map allows a failover from the start. A cached instance may have a newer one.
        if not self.client.__getstate__():
            self.client.__setstate__(cluster_map)

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        return re.sub(r"^(\w+)://", r"\1/", SCHEME.sub("", stringify_path(path))).strip("/")

    def _in_s3(self, path: str) -> S3Object:
        key = _split(path)[1]
        return S3Object(self.client, _uri(path).removesuffix("/" + key), key)

    # Metadata

    def info(self, path: str, *, refresh: bool = False, version_id: str | None = None) -> Entry:
        path = self._strip_protocol(path)
        if version_id is None and ((entry := self._look_up(path))["type"] == "directory" or not self.version_aware):
            return entry
        return {"name": path} | self._in_s3(path).describe(version_id)

    def _look_up(self, path: str) -> Entry:
        try:
            return _entry(path, self.client.stat(_uri(path)))
        except IsADirectoryError:
            if not any(self._list(path, limit=1)) and path and not PATH.match(path):
                raise _error(errno.ENOENT, path) from None
        except (FileNotFoundError, PermissionError):
            # A permission for the prefix `a/` does not cover the key `a`.
            if not any(self._list(path, limit=1)):
                raise
        return _entry(path)

    def metadata(self, path: str, refresh: bool = False, *, version_id: str | None = None) -> dict[str, str]:
        """The user metadata. As on s3fs, its keys have hyphens in the place of underscores."""
        stored = self._in_s3(self._strip_protocol(path)).metadata(version_id)
        return {key.replace("_", "-"): value for key, value in stored.items()}

    def exists(self, path: str, *, refresh: bool = False, version_id: str | None = None) -> bool:
        return self._type(path, version_id) is not None

    def lexists(self, path: str, **options: Any) -> bool:
        return self.exists(path, **options)

    def isfile(self, path: str) -> bool:
        return self._type(path) == "file"

    def isdir(self, path: str) -> bool:
        return self._type(path) == "directory"

    def modified(self, path: str, version_id: str | None = None, refresh: bool = False) -> datetime:
        return datetime.fromtimestamp(self.info(path, version_id=version_id).get("mtime", 0), UTC)

    def _type(self, path: str, version_id: str | None = None) -> str | None:
        try:
            entry = self._look_up(self._strip_protocol(path)) if version_id is None else self.info(path, version_id=version_id)
        except FileNotFoundError:
            return None
        return str(entry["type"])

    def mkdir(self, path: str, create_parents: bool = True, *, mode: int = 0o777) -> None:
        """Does nothing, because a directory exists while it holds an object. Path libraries pass pathlib's default `mode`."""
        if mode != 0o777:
            raise NotImplementedError(f"{path}: a directory has no permissions of its own, so it cannot get the mode {mode:o}")

    # Listings

    def ls(self, path: str, detail: bool = True, refresh: bool = False) -> list[Any]:
        path = self._strip_protocol(path)
        entries = [entry for entry in self._below(path, 1) if entry["type"] != "marker"]
        entries = entries or [entry for entry in [self._look_up(path)] if entry["type"] == "file"]
        return entries if detail else [entry["name"] for entry in entries]

    def find(
        self, path: str, maxdepth: int | None = None, withdirs: bool = False, detail: bool = False, prefix: str = "", refresh: bool = False
    ) -> Any:
        """With `prefix`, finds only the paths that begin with `path/prefix`."""
        types = ("file", "directory") if withdirs else ("file",)
        found = {name: entry for name, entry in self._tree(path, maxdepth, prefix).items() if entry["type"] in types}
        return found if detail else list(found)

    def _tree(self, path: str, maxdepth: int | None, prefix: str = "") -> dict[str, Entry]:
        def listed() -> list[Entry]:
            with contextlib.suppress(FileNotFoundError):
                return list(self._below(path, maxdepth, prefix))
            return []

        path = self._strip_protocol(path)
        own, entries = _in_parallel(lambda ask: ask(), [lambda: _split(path)[1] and self._try_stat(_uri(path)), listed])
        with contextlib.suppress(FileNotFoundError):
            entries.append(_entry(path, own) if isinstance(own, Info) else _entry(path) if entries else self._look_up(path))
        if prefix:
            entries = [entry for entry in entries if entry["name"].startswith(f"{path}/{prefix}" if path else prefix)]
        # An object takes precedence over a directory of the same name.
        entries.sort(key=lambda entry: (entry["name"], entry["type"] == "file"))
        return {entry["name"]: entry for entry in entries if entry["name"]}

    def glob(self, path: str, maxdepth: int | None = None, **options: Any) -> Any:
        """Lists only the names that begin as the pattern does."""
        if begins := re.match(r"[^*?[]*/([^*?[/]+)[*?[]", self._strip_protocol(path)):
            options.setdefault("prefix", begins[1])
        return super().glob(path, maxdepth, **options)

    def du(self, path: str, total: bool = True, maxdepth: int | None = None, withdirs: bool = False, **options: Any) -> Any:
        sizes = {name: entry["size"] for name, entry in self.find(path, maxdepth, withdirs, detail=True, **options).items()}
        return sum(sizes.values()) if total else sizes

    def walk(self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None, **options: Any) -> Any:
        expect_known(options, ("detail", "refresh"))
        return super().walk(path, maxdepth, topdown, on_error or _raise_unless_missing, **options)

    def expand_path(
        self,
        path: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        assume_literal: bool = False,
        withdirs: bool = True,
        **options: Any,
    ) -> list[str]:
        # fsspec's `cat` and `get` pass all their options here, and then to the call that acts on them.
        expect_known(options, OPEN_TO_READ | {"start", "end", "plan"})
        omitted = ("marker",) if withdirs else ("marker", "directory")
        found = self._expand(path, recursive, maxdepth, assume_literal)
        if isinstance(plan := options.get("plan"), Plan):
            plan.found = found
        names = [name for name, entry in found.items() if entry["type"] not in omitted]
        if path and not names and not withdirs:
            raise _error(errno.ENOENT, path)
        return sorted(names)

    def _expand(self, paths: Any, recursive: bool = False, maxdepth: int | None = None, is_literal: bool = False) -> dict[str, Entry]:
        """The paths that arguments select. An existing path is never a pattern, so `rm("a[1]")` spares `a1`."""
        def select(path: str) -> dict[str, Entry]:
            if is_literal or not has_magic(path) or not has_magic(_split(path)[0]) and self.exists(path):
                return self._tree(path, maxdepth) if recursive else {path: {"type": None}}
            found: dict[str, Entry] = dict(matches := self.glob(path, maxdepth=maxdepth, detail=True))
            for name, entry in matches.items():
                if recursive and maxdepth != 1 and entry["type"] == "directory":
                    found |= self._tree(name, maxdepth and maxdepth - 1)
            return found

        named = list(map(self._strip_protocol, _each(paths)))
        found = {name: entry for some in (_in_parallel if recursive else map)(select, named) for name, entry in some.items()}
        if paths and not found:
            raise _error(errno.ENOENT, paths)
        return found

    def _below(self, path: str, depth: int | None, prefix: str = "") -> Iterator[Entry]:
        """The files, directories and markers with content below a path. Without a depth, one listing finds all those of a bucket.

        `prefix` only shortens the listing, so the caller must filter the entries.
        """
        if depth is not None and depth < 1:
            raise ValueError("maxdepth must be at least 1")
        is_flat, seen = depth is None and bool(PATH.match(path)), {path}
        # The nodes refuse a prefix that ends with `/.` or `/..`.
        prefix = (prefix if is_flat else prefix.partition("/")[0]).rstrip(".")
        for name, info in self._list(path, recursive=is_flat, prefix=prefix):
            parent, _, base = name.rpartition("/")
            if base:
                yield _entry(name, info)
            elif info and info.size:
                yield {"name": name, "type": "marker"}
            while parent not in seen:
                seen.add(parent)
                # No path can name the directory in the middle of `a//b`, so its entries count as those of `a`.
                has_name = not parent.endswith("/")
                # The nodes refuse to list `a/.` and `a/..`, so a recursive call gets only their files.
                if has_name and not (is_flat and {".", ".."} & set(parent.split("/"))):
                    yield _entry(parent)
                if not is_flat and (left := depth and depth - has_name) != 0:
                    yield from self._below(parent, left)
                parent = parent.rpartition("/")[0]

    def _list(self, path: str, recursive: bool = True, limit: int = 0, prefix: str = "") -> Iterator[tuple[str, Info | None]]:
        """The rows of a listing by their paths. Those of directories and of their markers end with a slash."""
        if not PATH.match(path):
            child = re.compile(re.escape(path and path + "/") + "[^/]+")
            names = {found[0] for uri in self.client.buckets() if (found := child.match(self._strip_protocol(uri)))}
            yield from ((name + "/", None) for name in sorted(names))
            return
        bucket, uri, token = _split(path)[0], f"{path.replace('/', '://', 1)}/{prefix}", ""
        while True:
            page, token = self.client.list_page(uri, recursive=recursive, token=token, limit=limit)
            yield from ((f"{bucket}/{info.key}", info) for info in page)
            if not token:
                return

    # Reads

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, *, version_id: str | None = None) -> Any:
        return self.cat_ranges([path], start, end, on_error="raise", version_id=version_id)[0]

    def cat(self, path: Any, recursive: bool = False, on_error: str = "raise", **options: Any) -> Any:
        """An outage always raises, because fsspec's mapper would omit those keys, and zarr would take them for chunks of zeros."""
        expect_known(options, ("maxdepth", "start", "end", "version_id"))
        found = self._expand(path, recursive, options.pop("maxdepth", None))
        if on_error != "omit":
            _refuse_markers(found)
        paths = [name for name, entry in found.items() if entry["type"] not in ("directory", "marker")]
        if isinstance(path, str | os.PathLike) and paths == [self._strip_protocol(path)]:
            return self.cat_file(paths[0], **options)
        contents = self.cat_ranges(paths, options.get("start"), options.get("end"), on_error=on_error, version_id=options.get("version_id"))
        for content in contents:
            if not isinstance(content, bytes | FileNotFoundError | PermissionError | ChangedError):
                raise content
        return {name: content for name, content in zip(paths, contents, strict=True) if on_error == "return" or isinstance(content, bytes)}

    def cat_ranges(
        self, paths: list[str], starts: Any, ends: Any, max_gap: None = None, on_error: str = "return", *, version_id: str | None = None
    ) -> list[bytes | OSError]:
        """Reads with one batch for each owner. All ranges of a path come from one version."""
        if max_gap is not None:
            raise NotImplementedError("max_gap is not supported: omit it, because the ranges come in batches anyway")
        starts, ends = (bounds if isinstance(bounds, Collection) else [bounds] * len(paths) for bounds in (starts, ends))
        ranges = list(zip(map(self._strip_protocol, paths), starts, ends, strict=True))
        results = self._read_current(ranges) if version_id is None else self._read_version(ranges, version_id)
        for result in results:
            if on_error == "raise" and isinstance(result, OSError):
                raise result
        return results

    def _read_current(self, ranges: list[Range]) -> list[bytes | OSError]:
        ranges = [(_uri(path), start, end) for path, start, end in ranges]
        counts = Counter(uri for uri, _, _ in ranges)
        pinned = {uri for uri, start, end in ranges if counts[uri] > 1 or min(start or 0, end or 0) < 0}
        infos = dict(zip(pinned, _in_parallel(self._try_stat, pinned), strict=True))
        items = [_item(uri, start, end, infos.get(uri)) for uri, start, end in ranges]
        reads = iter(self.client.try_read_many([item for item in items if isinstance(item, Item)]))
        results = [next(reads) if isinstance(item, Item) else item for item in items]
        return [result if isinstance(result, OSError) else bytes(result) for result in results]

    def _read_version(self, ranges: list[Range], version_id: str) -> list[bytes | OSError]:
        def read(part: Range) -> bytes | OSError:
            source = self._in_s3(part[0])
            try:
                return source.read(source.describe(version_id), *part[1:])
            except (FileNotFoundError, PermissionError, ChangedError) as error:
                return error

        return _in_parallel(read, ranges)

    def _try_stat(self, uri: str) -> Info | OSError:
        try:
            return self.client.stat(uri)
        except (FileNotFoundError, PermissionError) as error:
            # Any other error ends the call, because each further path would wait out the same outage.
            return error

    def get_mapper(self, root: str = "", check: bool = False, create: bool = False, missing_exceptions: Any = None) -> WeirMap:
        return WeirMap(root, self, check, create, missing_exceptions)

    # Files

    def open(
        self, path: str, mode: str = "rb", block_size: Any = None, cache_options: Any = None, compression: str | None = None, **options: Any
    ) -> Any:
        if "r" in mode:
            return super().open(path, mode, block_size, cache_options, compression, **options)
        codec = get_compression(stringify_path(path), compression)
        text = {name: options.pop(name) for name in TEXT if name in options and "b" not in mode}
        file = super().open(path, mode.replace("t", "").replace("b", "") + "b", block_size, **{"autocommit": True} | options)
        try:
            if codec:
                file.compress(compr[codec])
            opened = file if "b" in mode else TextWriter(file, **text)
        except BaseException:
            file.discard()
            raise
        # fsspec would join a transaction that another thread has just ended.
        if "autocommit" not in options and (transaction := self._running_transaction()):
            transaction.join(file)
        return opened

    def _open(self, path: str, mode: str = "rb", block_size: Any = None, autocommit: bool = True, **options: Any) -> WeirFile | Writer:
        path, options = self._strip_protocol(path), without_text(options)
        if mode == "rb":
            expect_known(options, OPEN_TO_READ - {"compression"} | {"entry"})
            return WeirFile(self, path, block_size=block_size, **options)
        if mode not in ("wb", "xb", "ab"):
            raise NotImplementedError(f"{path}: expected the mode r, w, x or a, got {mode!r}: an object cannot be changed in place")
        target, mode = self._in_s3(path), "xb" if options.pop("exclusive", False) else mode
        # The cache of a file serves only reads.
        options = {name: value for name, value in options.items() if name not in ("cache_options", "cache_type")}
        headers = self._default_headers | headers_of(options, WRITE)
        if headers and mode == "ab":
            raise NotImplementedError(f"{path}: an append takes no options of S3, not even by s3_additional_kwargs: write the whole file")
        if headers and mode == "xb" and headers.setdefault("if-none-match", "*") != "*":
            raise ValueError(f"{path}: an exclusive write has the condition IfNoneMatch='*', got {headers['if-none-match']!r}")
        # This only fails early. The write has a precondition too.
        if mode == "xb" and isinstance(self._try_stat(target.uri), Info):
            raise _error(errno.EEXIST, path)
        parts = Parts(self.client, target, mode, block_size if isinstance(block_size, int) else 0, headers)
        return Writer(self, path, parts, mode, autocommit)

    def pipe_file(self, path: str, value: Any, mode: str = "overwrite", **options: Any) -> None:
        super().pipe_file(path, value, exclusive=_is_exclusive(mode), **options)

    def pipe(self, path: Any, value: Any = None, **options: Any) -> None:
        if isinstance(path, dict) and self._is_plain_write(options):
            contents = {_uri(self._strip_protocol(name)): data for name, data in path.items()}
            Bulk(self.client).write(list(contents.items()))
        else:
            super().pipe(path, value, **options)

    def _is_plain_write(self, options: dict[str, Any]) -> bool:
        return not (options or self._default_headers or self._running_transaction())

    def touch(self, path: str, truncate: bool = True, **options: Any) -> None:
        if not truncate:
            self._expect_independent("touch", path)
        super().touch(path, truncate, **options)

    # Copies and deletions. With a `plan`, fsspec only pairs sources with destinations, which are checked before any write.

    def put_file(self, lpath: Any, rpath: str, *more: Any, mode: str = "overwrite", plan: list[Any] | None = None, **options: Any) -> None:
        expect_known(options, OPEN_TO_WRITE | {"callback"})
        if plan is None:
            super().put_file(lpath, rpath, *more, exclusive=_is_exclusive(mode), **options)
        else:
            plan.append((lpath, self._strip_protocol(rpath)))

    def put(
        self, lpath: Any, rpath: Any, recursive: bool = False, callback: Any = DEFAULT_CALLBACK, maxdepth: int | None = None, **options: Any
    ) -> None:
        expect_known(options, OPEN_TO_WRITE | {"mode"})
        plan: list[tuple[str, str]] = []
        super().put(lpath, rpath, recursive, maxdepth=maxdepth, plan=plan)
        _refuse_clashes(plan, os.path.isfile)
        if not self._is_plain_write(options):
            return super().put(*_unzip(plan), callback=callback, **options)  # type: ignore[no-any-return]
        files = [(os.fspath(source), path) for source, path in plan if not os.path.isdir(source)]
        callback.set_size(len(files))
        Bulk(self.client, reporter(callback, files)).put([(source, _uri(path)) for source, path in files])

    def get_file(self, rpath: str, lpath: Any = None, *more: Any, plan: list[Any] | None = None, **options: Any) -> None:
        expect_known(options, OPEN_TO_READ | {"callback", "outfile"})
        if plan is not None:
            plan.append((self._strip_protocol(rpath), lpath))
        else:
            super().get_file(rpath, lpath, *more, **options)

    def get(
        self, rpath: Any, lpath: Any, recursive: bool = False, callback: Any = DEFAULT_CALLBACK, maxdepth: int | None = None, **options: Any
    ) -> None:
        expect_known(options, OPEN_TO_READ)
        plan = Plan()
        super().get(rpath, lpath, recursive, maxdepth=maxdepth, plan=plan)
        if recursive:
            _refuse_markers(plan.found or self._expand(rpath, recursive, maxdepth))
        local = [(source, Path(path)) for source, path in plan if isinstance(path, str | os.PathLike)]
        for source, path in local:
            if ".." in path.parts and ".." in source.split("/"):
                raise ValueError(f"{source}: the '..' in this key would place its copy in another directory")
        local = [(source, path.resolve()) for source, path in local]
        _refuse_clashes(local, self.isfile, ((source, parent) for source, path in local for parent in path.parents))
        if options or len(local) < len(plan):
            return super().get(*_unzip(plan), callback=callback, **options)  # type: ignore[no-any-return]
        files = []
        for source, path in plan:
            if plan.has(source, "directory") or not _split(source)[1] and self.isdir(source):
                os.makedirs(path, exist_ok=True)
            else:
                files.append((source, os.fspath(path)))
        callback.set_size(len(files))
        left = Bulk(self.client, reporter(callback, files)).get([(_uri(source), path) for source, path in files])
        # Each of these is a directory, or raises.
        _in_parallel(lambda number: self.get_file(*files[number]), left)

    def _running_transaction(self) -> WriteTransaction | None:
        return self._transaction if self._intrans else None

    def _expect_independent(self, call: str, *arguments: Any) -> None:
        if transaction := self._running_transaction():
            transaction.expect_independent(call, (self._strip_protocol(path) for paths in arguments for path in _each(paths)))

    def cp_file(self, path1: str, path2: str, plan: list[Any] | None = None, **options: Any) -> None:
        pair, headers = (self._strip_protocol(path1), self._strip_protocol(path2)), headers_of_copy(options)
        if plan is None:
            self._expect_independent("cp", pair)
            self._copy_pair(pair, headers)
        else:
            plan.append(pair)

    def copy(
        self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, on_error: str | None = None, **options: Any
    ) -> None:
        headers = self._default_headers | headers_of_copy(options)
        self._expect_independent("cp", path1)
        plan = Plan()
        super().copy(path1, path2, recursive, maxdepth, plan=plan)
        self._expect_independent("cp", *plan)
        _refuse_clashes(plan, self.isfile, ((source, source) for source, _ in plan))
        if recursive:
            found = plan.found or self._expand(path1, recursive, maxdepth)
            _refuse_markers(found, copied={source + "/" for source, _ in plan if found.get(source) == _entry(source)})
        # By default, fsspec's recursive copy would ignore even a missing destination bucket.
        if on_error not in (None, "raise"):
            return super().copy(*_unzip(plan), on_error=on_error, **options)  # type: ignore[no-any-return]
        files = [pair for pair in plan if plan.has(pair[0], "file") and not headers]
        others = [pair for pair in plan if not plan.has(pair[0], "file") or headers]
        Bulk(self.client).copy([(_uri(source), _uri(destination)) for source, destination in files])
        _in_parallel(lambda pair: self._copy_pair(pair, headers), others)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **options: Any) -> None:
        """Deletes exactly the versions that it has copied, and only after all copies have succeeded."""
        headers = headers_of_copy(options)
        self._expect_independent("mv", path1)
        if self._strip_protocol(path1) == self._strip_protocol(path2):
            return
        plan: list[tuple[str, str]] = []
        super().copy(path1, path2, recursive, maxdepth, plan=plan)
        self._expect_independent("mv", *plan)
        if not plan:
            raise _error(errno.EISDIR, path1)
        backing_bucket = functools.cache(self.client._backing_bucket)

        def identity(path: str) -> tuple[str, str]:
            """A bucket can have several names, such as `s3/data`, `aws/data` and that of a bucket with a `backend_bck`."""
            bucket, key = _split(path)
            return backing_bucket(bucket.replace("/", "://", 1)), key

        plan = [(source, destination) for source, destination in plan if identity(source) != identity(destination)]
        if len({identity(path) for pair in plan for path in pair}) < 2 * len(plan):
            raise OSError(errno.EINVAL, "the move would overwrite one of its own files", path1)
        etags = dict(filter(None, _in_parallel(lambda pair: self._copy_pair(pair, headers), plan)))
        _in_parallel(lambda uri: self.client.delete(uri, etag=etags[uri]), etags)

    def _copy_pair(self, pair: tuple[str, str], headers: dict[str, str]) -> tuple[str, str] | None:
        """Copies an object, or the marker of a directory if it has one. Returns the URI and the ETag of what it has copied."""
        headers = self._default_headers | headers
        for source, destination in pair, (pair[0] + "/", pair[1] + "/"):
            try:
                if headers:
                    return _uri(source), self._in_s3(source).copy_to(self._in_s3(destination), headers)
                return _uri(source), self.client.copy(_uri(source), _uri(destination))
            except (FileNotFoundError, IsADirectoryError, PermissionError):
                if source == pair[0] and not self.isdir(source):
                    raise
        return None

    def rm_file(self, path: str) -> None:
        self._expect_independent("rm", path)
        try:
            self.client.delete(_uri(path := self._strip_protocol(path)))
        except FileNotFoundError:
            # As on S3, only a missing bucket is an error.
            self.info(_split(path)[0])

    def rmdir(self, path: str) -> None:
        self._expect_independent("rmdir", path)
        path = self._strip_protocol(path)
        if self.isfile(path):
            raise _error(errno.ENOTDIR, path)
        if any(name != path + "/" for name, _ in self._list(path, limit=2)):
            raise _error(errno.ENOTEMPTY, path)
        self._delete(path + "/")

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        """As on s3fs, a list of several paths names only objects, unless the call is recursive."""
        self._expect_independent("rm", path)
        found = self._expand(path, recursive, maxdepth)
        if not path and path != [] or not all(map(PATH.match, found)):
            raise ValueError(f"expected paths within buckets, got {path!r}")
        keys = []
        for name, entry in found.items():
            kind = entry["type"] or ("file" if len(found) > 1 and _split(name)[1] else self._type(name))
            if kind is None:
                self.info(_split(name)[0])
            elif kind != "directory":
                keys.append(name)
            elif not recursive:
                self.rmdir(name)
            elif _split(name)[1]:
                keys.append(name + "/")
        Bulk(self.client).delete(list(map(_uri, keys)))

    def _delete(self, path: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            self.client.delete(_uri(path))


class WeirFile(AbstractBufferedFile):
    """Reads the version that was current at `open`, also after pickling. Once that is replaced, reads raise `ChangedError`.

    With a `version_id`, or in a version-aware file system, it reads through the S3 API, where a replaced version can remain.
    """

    def __init__(
        self,
        fs: WeirFileSystem,
        path: str,
        size: int | None = None,
        version_id: str | None = None,
        entry: Entry | None = None,
        **options: Any,
    ) -> None:
        self._uri, self._in_s3 = _uri(path), fs._in_s3(path)
        if not entry and (version_id is not None or fs.version_aware):
            entry = {"name": path} | self._in_s3.describe(version_id)
        self.details = entry or _entry(path, fs.client.stat(self._uri))
        self.version_id = self.details.get("VersionId")
        if size not in (None, self.details["size"]):
            raise ChangedError(errno.ESTALE, f"expected {size} bytes, but the object has {self.details['size']}", self._uri)
        # fsspec pickles the options that it does not know.
        super().__init__(fs, path, entry=self.details, **options)

    def _fetch_range(self, start: int, end: int) -> bytes:
        if "version" not in self.details:
            return self._in_s3.read(self.details, start, end)
        return bytes(self.fs.client.read(Item(self._uri, start=start, end=end, version=self.details["version"])))

    def readinto(self, buffer: Any) -> int:
        view = memoryview(buffer)
        size: int = min(view.nbytes, self.size - self.tell())
        if self.closed or size <= self.blocksize or "version" not in self.details:
            return int(super().readinto(buffer))
        self.fs.client.read_into(self._uri, view.cast("B")[:size], offset=self.tell(), version=self.details["version"])
        self.seek(size, os.SEEK_CUR)
        return size

    def readuntil(self, char: bytes = b"\n", blocks: int | None = None) -> Any:
        # fsspec would copy a whole block for each line.
        return super().readuntil(char, blocks or (4096 if len(char) == 1 else None))


def _unpickle(cls: type[WeirFileSystem], options: dict[str, Any], endpoint: str) -> WeirFileSystem:
    """As for a client, the receiver uses the credentials of its own environment, but the sender's cluster."""
    fs = cls(**options)
    return fs if fs.client.endpoint == endpoint else cls(**options | {"endpoint": endpoint})


def _each(paths: Any) -> Any:
    return [paths] if isinstance(paths, str | os.PathLike) else paths


def _split(path: str) -> tuple[str, str]:
    """The path of the bucket, and the key."""
    return (found[1], found[2]) if (found := PATH.match(path)) else (path, "")


def _uri(path: str) -> str:
    if not _split(path)[1]:
        raise IsADirectoryError(errno.EISDIR, "expected weir://PROVIDER/BUCKET/KEY, as in weir://s3/data/x.bin", path)
    return path.replace("/", "://", 1)


def _entry(path: str, info: Info | None = None) -> Entry:
    if info is None:
        return {"name": path, "type": "directory", "size": 0}
    entry = {"name": path, "type": "file", "size": info.size, "mtime": info.modified_ns / 1e9, "version": info.version}
    return entry | {"ETag": f'"{info.etag}"'} if info.etag else entry


def _is_exclusive(mode: str) -> bool:
    if mode not in ("create", "overwrite"):
        raise ValueError(f"expected the mode 'create' or 'overwrite', got {mode!r}")
    return mode == "create"


def _item(uri: str, start: int | None, end: int | None, info: Info | OSError | None) -> Item | OSError:
    if not isinstance(info, Info):
        return info or Item(uri, start=start or 0, end=end)
    start, end, _ = slice(start, end).indices(info.size)
    return Item(uri, start=start, end=end, version=info.version)


def _unzip(plan: list[tuple[str, T]]) -> tuple[list[str], list[T]]:
    return [source for source, _ in plan], [destination for _, destination in plan]


def _refuse_clashes(plan: list[tuple[str, T]], is_file: Callable[[str], bool], needs: Iterable[tuple[str, T]] = ()) -> None:
    """Fails if the destination of a file is also that of another source, or a path that another source `needs`."""
    users: dict[T, set[str]] = {destination: set() for _, destination in plan}
    for source, path in itertools.chain(plan, needs):
        if path in users:
            users[path].add(source)

    def check(pair: tuple[str, T]) -> None:
        source, path = pair
        if is_file(source):
            other = min(users[path] - {source})
            raise OSError(errno.EINVAL, f"nothing was copied, because {source!r} and {other!r} need the same path", str(path))

    _in_parallel(check, [(source, path) for source, path in plan if len(users[path]) > 1])


def _refuse_markers(found: dict[str, Entry], copied: Collection[str] = ()) -> None:
    """Fails if a call would drop the content of an object such as `dir/`, which no path can name."""
    for name, entry in found.items():
        if entry["type"] == "marker" and name not in copied:
            raise OSError(errno.EINVAL, "this directory marker has content, which only `weir.Client` can read", _uri(name))


def _error(number: int, path: object) -> OSError:
    return OSError(number, os.strerror(number), path)


def _raise_unless_missing(error: OSError) -> None:
    if not isinstance(error, FileNotFoundError):
        raise error


def _in_parallel(work: Callable[[Any], T], items: Collection[Any]) -> list[T]:
    """Ends at the first error or Ctrl-C. An executor would wait for its threads, which may be retrying through an outage."""
    if len(items) < 2:
        return list(map(work, items))
    waiting = deque(enumerate(items))
    results: dict[int, T] = {}
    outcomes: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()

    def run() -> None:
        with contextlib.suppress(IndexError):
            while True:
                at, item = waiting.popleft()
                try:
                    results[at] = work(item)
                    outcomes.put(None)
                except BaseException as error:
                    outcomes.put(error)

    try:
        for _ in range(min(len(items), THREADS_MAX)):
            threading.Thread(target=run, daemon=True).start()
        for _ in items:
            if error := outcomes.get():
                raise error
    finally:
        waiting.clear()
    return [results[at] for at in range(len(items))]
