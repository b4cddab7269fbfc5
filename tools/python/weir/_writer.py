"""A file that becomes an object when the program closes it without an error. Any other end discards it, and says so."""

from __future__ import annotations

import contextlib
import errno
import io
import os
import sys
import threading
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NoReturn

from weir import _losses
from weir._finalizer import in_finalizer
from weir._native import Client, Upload

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

PART_BYTES_MIN = 16 << 20
PART_BYTES_MAX = 4 << 30
# Parts double in size after this many, so that the 10,000 parts of an upload hold any object.
PARTS_PER_SIZE = 1000


class Parts(io.RawIOBase):
    """Uploads bytes in parts, or with one request if they are less than a part."""

    def __init__(self, client: Client, uri: str, part_bytes: int, exclusive: bool) -> None:
        self.uri = uri
        self._client, self._part_bytes, self._exclusive = client, max(part_bytes, PART_BYTES_MIN), exclusive
        self._buffer, self._count, self._is_aborted = bytearray(), 0, False
        self._upload: Upload | None = None

    def writable(self) -> bool:
        return True

    def write(self, data: ReadableBuffer, /) -> int:
        view = memoryview(data)
        rest = view.cast("B") if view.nbytes else b""
        while rest and not self._is_aborted:
            size = min(self._part_bytes << self._count // PARTS_PER_SIZE, PART_BYTES_MAX)
            room = size - len(self._buffer)
            self._buffer += rest[:room]
            rest = rest[room:]
            if len(self._buffer) == size:
                self._upload = self._upload or self._client.upload(self.uri, exclusive=self._exclusive)
                self._upload.write(self._buffer)
                self._buffer, self._count = bytearray(), self._count + 1
        return view.nbytes

    def publish(self) -> None:
        if not self._upload:
            self._client.write(self.uri, self._buffer, exclusive=self._exclusive)
        else:
            if self._buffer:
                self._upload.write(self._buffer)
            self._upload.complete()
        self._buffer, self._upload = bytearray(), None

    def abort(self) -> None:
        upload, self._upload, self._buffer, self._is_aborted = self._upload, None, bytearray(), True
        if upload:
            # The cluster's cleanup job removes an upload that remains.
            with contextlib.suppress(OSError):
                upload.abort()


class Writer(io.BufferedIOBase):
    """Without `autocommit`, the object appears only at the `commit` that follows `close`."""

    mode = "wb"

    def __init__(self, parts: Parts, autocommit: bool, keep_open: bool) -> None:
        self._parts, self._autocommit = parts, autocommit
        self._stream: Any = parts
        self._deferring_thread: int | None = None
        self._is_complete = False
        self._offset, self._lock, self._is_pending, self._is_dropped = 0, threading.RLock(), True, False
        # An exception handler or a finalizer may write a file of its own, such as an emergency checkpoint. So `close` compares with these.
        self._handled, self._is_of_finalizer, self._pid = sys.exception(), in_finalizer(), os.getpid()
        self._watch = _losses.Watch(parts.uri, keep_open)
        if _losses.unraised and not self._handled:
            self.discard()
            raise _losses.unraised.pop()

    @property
    def uri(self) -> str:
        return self._parts.uri

    def defer(self) -> None:
        self._autocommit, self._deferring_thread = False, threading.get_ident()

    def compress(self, codec: Callable[..., Any]) -> None:
        with self._step():
            self._stream = codec(self._parts, mode="w")

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._offset

    def write(self, data: ReadableBuffer, /) -> int:
        if self.closed:
            raise ValueError(f"write to a closed file: {self._parts.uri}")
        with self._step():
            self._watch.note_use()
            self._stream.write(data)
            self._offset += (size := memoryview(data).nbytes)
            return size

    def close(self) -> None:
        # A finalizer's call is ignored. The program may still close the file itself.
        is_dropped, self._is_dropped = self._is_dropped, False
        if self.closed or is_dropped or in_finalizer() and not self._is_of_finalizer:
            return
        super().close()
        # Text wrappers, `fsspec.open`, pandas and pyarrow close a file after an exception without passing that on.
        if (error := sys.exception()) is not None and error is not self._handled:
            self.discard()
            raise_for_discard(self._parts.uri, error)
        with self._step():
            self._stream.close()
            self._is_complete = True
            if self._autocommit:
                self._publish()

    def commit(self) -> None:
        """A file that another thread is still writing appears at its `close`."""
        with self._step():
            if self._is_complete:
                self._publish()
            elif self._is_of_other_thread():
                self._autocommit = True
            else:
                raise self._unwritten("it was committed before it was closed")

    def _publish(self) -> None:
        self._parts.publish()
        self._is_pending = False
        self._watch.end()
        _losses.forget_cancelled(self._parts.uri)

    def discard(self) -> None:
        super().close()
        # That thread's `close` has returned, and the exception reaches only this one.
        if self._is_complete and self._is_pending and self._is_of_other_thread():
            _losses.note_cancelled(self._unwritten("another thread has aborted its transaction"))
        self._abort()

    def _is_of_other_thread(self) -> bool:
        return self._deferring_thread not in (None, threading.get_ident())

    def _dealloc_warn(self, _: object) -> None:
        """A text wrapper calls this if it is garbage-collected, and then `close`."""
        self._is_dropped = True

    def __del__(self) -> None:
        """Publishing here could replace an object with half a file: Python hides from a finalizer whether an exception caused it."""
        if self._is_pending and not self._is_forked():
            super().close()
            self._parts.abort()
            self._watch.lose(self._unwritten("it was never closed: use `with`" if self._autocommit else "it was never committed"))

    @contextlib.contextmanager
    def _step(self) -> Iterator[None]:
        """After a step has failed, all later ones fail too, because the object would have a gap."""
        if self._is_forked():
            raise self._unwritten("another process opened it")
        with self._lock:
            if not self._is_pending:
                raise self._unwritten("an earlier call failed or ended it")
            try:
                yield
            except BaseException as error:
                self._abort()
                # Lightning ignores a transaction's `PermissionError`, and then deletes its previous checkpoint.
                if isinstance(error, PermissionError) and not self._autocommit:
                    raise self._unwritten(f"it was denied: {error.strerror}") from error
                raise

    def _abort(self) -> None:
        self._is_pending = False
        if not self._is_forked():
            self._watch.end()
            self._parts.abort()

    def _is_forked(self) -> bool:
        return self._pid != os.getpid()

    def _unwritten(self, reason: str) -> OSError:
        return unwritten(self._parts.uri, reason)


def unwritten(uri: str, reason: str) -> OSError:
    return OSError(errno.ECANCELED, f"the file was not written, because {reason}", uri)


def raise_for_discard(uri: str, error: BaseException) -> NoReturn:
    """Reports a file that was closed during this exception."""
    if isinstance(error, GeneratorExit | StopIteration) or isinstance(error, SystemExit) and not error.code:
        raise unwritten(uri, f"it was closed during {error!r}")
    if type(error).__name__ == "CancelledError":
        _losses.note_cancelled(unwritten(uri, "its task was cancelled: close it before that"))
    # If the exception is propagating, raising it again changes nothing. If it was caught, the loss must not be silent.
    error.add_note(f"{uri} was not written, because it was closed during this exception")
    raise error
