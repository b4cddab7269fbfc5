"""A file that becomes an object at `close`, as on s3fs, unless an exception leaves its own `with` block."""

from __future__ import annotations

import contextlib
import errno
import io
import logging
import os
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NoReturn

from fsspec.spec import AbstractBufferedFile

from weir._s3 import S3Object, S3Upload

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

    from weir._native import Append, Client, Upload

PART_BYTES_MIN = 16 << 20
PART_BYTES_MAX = 4 << 30
# Parts double in size after this many, so that the 10,000 parts of an upload hold any object.
PARTS_PER_SIZE = 1000

log = logging.getLogger("weir")


class Parts(io.RawIOBase):
    """Uploads bytes in parts, or with one request if they are less than a part. Only the process that created it sends anything."""

    def __init__(self, client: Client, target: S3Object, mode: str, part_bytes: int, headers: dict[str, str]) -> None:
        """With `headers`, the write uses the S3 API."""
        self.uri, self.old_size = target.uri, None
        self._target, self._headers = target, headers
        self._client, self._appends, self._exclusive = client, mode == "ab", mode == "xb"
        self._part_bytes = min(max(part_bytes, PART_BYTES_MIN), PART_BYTES_MAX)
        self._buffer, self._count, self._is_aborted = bytearray(), 0, False
        self._upload: Upload | Append | S3Upload | None = None
        # Python may close a file after it has cleared the globals of this module, so publishing uses none of them.
        self._pid, self._getpid = os.getpid(), os.getpid
        if self._appends:
            with contextlib.suppress(FileNotFoundError):
                self.old_size = client.stat(self.uri).size

    def is_inherited(self) -> bool:
        return self._pid != self._getpid()

    def writable(self) -> bool:
        return True

    def close(self) -> None:
        """A compressor or the garbage collector may call this before the last write."""

    def write(self, data: ReadableBuffer, /) -> int:
        if type(data) is bytes and len(self._buffer) + len(data) < self._part_bytes:
            self._buffer += data
            return len(data)
        rest = whole = _as_bytes(data)
        while rest and not self._is_aborted:
            room = self._part_bytes - len(self._buffer)
            self._buffer += rest[:room]
            rest = rest[room:]
            if len(self._buffer) == self._part_bytes:
                self._send_part()
                self._count += 1
                if self._count % PARTS_PER_SIZE == 0:
                    self._part_bytes = min(2 * self._part_bytes, PART_BYTES_MAX)
        return len(whole)

    def publish(self) -> None:
        self._expect_own()
        if self._upload or self._appends and (self._buffer or self.old_size is None):
            self._send_part().complete()
        elif self._headers:
            self._target.send("PUT", {}, self._headers, self._buffer)
        elif not self._appends:
            self._client.write(self.uri, self._buffer, exclusive=self._exclusive)
        self._buffer, self._upload = bytearray(), None

    def abort(self) -> None:
        upload, self._upload, self._buffer, self._is_aborted = self._upload, None, bytearray(), True
        if upload and not self.is_inherited():
            # The cluster's cleanup job removes an upload that remains.
            with contextlib.suppress(OSError):
                upload.abort()

    def _send_part(self) -> Upload | Append | S3Upload:
        self._expect_own()
        if not self._upload and self._headers:
            self._upload = S3Upload(self._target, self._headers)
        elif not self._upload:
            self._upload = self._client.append(self.uri) if self._appends else self._client.upload(self.uri, exclusive=self._exclusive)
        if self._buffer:
            self._upload.write(self._buffer)
            self._buffer = bytearray()
        return self._upload

    def _expect_own(self) -> None:
        if self.is_inherited():
            raise OSError(errno.ECANCELED, "only the process that opened a file can write it", self.uri)


class Writer(AbstractBufferedFile):
    """Without `autocommit`, the object appears at `commit`. After a failure all calls fail, because the object would have a gap."""

    # A text wrapper reads this at each write, and fsspec's property is slow.
    closed = True
    forced: bool
    loc: int
    # fsspec would look up the object to hash a file that appends.
    __hash__ = object.__hash__

    def __init__(self, fs: Any, path: str, parts: Parts, mode: str, autocommit: bool) -> None:
        self._parts, self._lock, self._thread = parts, threading.RLock(), threading.get_ident()
        self._stream: Any = parts
        # Whether it is neither published, discarded nor failed.
        self._is_pending = True
        # The number and the text of the first error.
        self._failure: tuple[int, str] | None = None
        super().__init__(fs, path, "ab" if mode == "ab" else "wb", autocommit=autocommit)
        self.loc = parts.old_size or 0

    def compress(self, codec: Callable[..., Any]) -> None:
        """fsspec would return the compressor, whose `close` leaves the file open."""
        self._stream = codec(self._parts, mode="w")

    def write(self, data: ReadableBuffer, /) -> int:
        # An argument of the wrong type leaves the file usable.
        view = data if type(data) is bytes else _as_bytes(data)
        with self._lock:
            if self.forced or self._failure:
                self._refuse()
            try:
                self._stream.write(view)
            except BaseException as error:
                self._fail(error)
            self.loc += len(view)
        return len(view)

    def flush(self, force: bool = False) -> None:
        """As in fsspec, `force` ends the file. Otherwise nothing is sent, because `write` sends each full part."""
        with self._lock:
            if self.closed or self._failure or force and self.forced:
                self._refuse()
            if force:
                self._finish()

    def close(self) -> None:
        with self._lock:
            if not self.closed:
                self.closed = True
                if self._failure:
                    self._refuse()
                self._finish()

    def commit(self) -> None:
        """Closes the file if necessary. But a file that another thread is still writing appears at its `close`."""
        with self._lock:
            if self._failure:
                self._refuse()
            if self.forced or self._thread == threading.get_ident():
                self.close()
                self._publish()
            self.autocommit = True

    def discard(self) -> None:
        if self._thread == threading.get_ident():
            self._discard()
        else:
            self.discard_because("another thread has aborted it or its transaction")

    def discard_because(self, reason: str) -> None:
        if self._discard():
            log.warning("weir://%s was not written, because %s", self.path, reason)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            self.discard_because(f"{kind.__name__} left its `with` block")
        else:
            self.close()

    def __del__(self) -> None:
        if not self.closed and not self._failure and not self._parts.is_inherited():
            self.close()

    def _finish(self) -> None:
        if not self.forced:
            self.forced = True
            try:
                self._stream.close()
            except BaseException as error:
                self._fail(error)
            if self.autocommit:
                self._publish()

    def _publish(self) -> None:
        if self._is_pending:
            try:
                self._parts.publish()
            except BaseException as error:
                self._fail(error)
            self._is_pending = False

    def _discard(self) -> bool:
        """Returns whether that has lost any data. It also forgets a failure, so that a transaction can go on without this file."""
        if self._parts.is_inherited():
            # A thread of the parent may have held the lock at the fork.
            self.closed = self.forced = True
            return False
        with self._lock:
            was_pending, self._is_pending, self._failure = self._is_pending, False, None
            self.closed = self.forced = True
            self._parts.abort()
            return was_pending

    def _fail(self, error: BaseException) -> NoReturn:
        # Lightning ignores a transaction's `PermissionError`, and then deletes its previous checkpoint.
        hides_denial = isinstance(error, PermissionError) and not self.autocommit
        number = error.errno if isinstance(error, OSError) and not hides_denial else None
        reason = getattr(error, "strerror", None) or repr(error)
        self._is_pending, self._failure = False, (number or errno.ECANCELED, f"the file was not written, because a call failed: {reason}")
        self._parts.abort()
        if hides_denial:
            self._refuse()
        raise error

    def _refuse(self) -> NoReturn:
        if self._failure:
            raise OSError(*self._failure, self._parts.uri)
        raise ValueError(f"I/O operation on a closed file: {self._parts.uri}")


class TextWriter(io.TextIOWrapper):
    """Holds no text back, because the garbage collector or a commit may close the file below it first."""

    def __init__(self, file: Writer, **options: Any) -> None:
        super().__init__(file, write_through=True, **options)

    def __exit__(self, kind: type[BaseException] | None, *more: Any) -> None:
        if kind and isinstance(self.buffer, Writer):
            self.buffer.__exit__(kind, *more)
        else:
            self.close()

    def __del__(self) -> None:
        """Leaves closing to the file's own finalizer, because that of `io` would hide an error."""


def _as_bytes(data: ReadableBuffer) -> memoryview:
    view = memoryview(data)
    return view.cast("B") if view.nbytes else memoryview(b"")
