"""Fails a program that never closes a file, although a finalizer cannot raise and pools ignore how their workers end.

| the file is        | report                                                                    |
|--------------------|---------------------------------------------------------------------------|
| dropped            | the next `open` for writing raises, and in a worker also the running call |
| dropped, or open   | its process exits with status 1                                           |
| either in a worker | a note outlives the worker, and the parent exits with status 1            |
"""

import atexit
import contextlib
import ctypes
import functools
import hashlib
import multiprocessing.util
import os
import sys
import traceback
from pathlib import Path
from types import FrameType
from typing import NoReturn

# multiprocessing keeps its locks here too. A note is a symbolic link to a URI.
_NOTES = Path("/dev/shm")

# The latest loss, until an `open` raises it.
unraised: list[OSError] = []
_unclosed: set["Watch"] = set()

_libc = ctypes.CDLL(None)
# Unlike `atexit`, this runs after Python has finalized everything else.
_fail_at_exit = functools.partial(_libc["__cxa_atexit"], _libc["_exit"], ctypes.c_void_p(1), None)


class Watch:
    """Counts a file as lost until `end`."""

    def __init__(self, uri: str) -> None:
        self.uri, self._note, self._workers_note = uri, _tell_parent(uri), _note_path(os.getpid(), uri)
        self._calls = {(frame.f_code, frame.f_lasti) for frame in _stack()} if self._note else set()
        _unclosed.add(self)
        _guard_os_exit()

    def end(self) -> None:
        """The file is published, or the program knows that it is not."""
        _unclosed.discard(self)
        # The retry of a killed worker's file, by another worker or by the parent, removes that worker's note.
        with contextlib.suppress(OSError):
            (self._note or self._workers_note).unlink()

    def lose(self, error: OSError) -> NoReturn:
        """For the file's finalizer. Python prints the error, whatever the warning filters are."""
        unraised[:] = [error]
        if sys.is_finalizing():
            _fail_at_exit()
        elif caller := next((frame for frame in _stack() if (frame.f_code, frame.f_lasti) in self._calls), None):
            # Only a failed task reaches a parent that has not imported this package.
            _raise_on_return(caller, error)
        raise error


def _stack() -> list[FrameType]:
    return [frame for frame, _ in traceback.walk_stack(sys._getframe(1))]


def _raise_on_return(caller: FrameType, error: OSError) -> None:
    """Fails the call that a frame is waiting for, unless that call fails anyway or a debugger traces the thread."""

    def trace(_frame: FrameType, event: str, _: object) -> None:
        sys.settrace(None)
        caller.f_trace, caller.f_trace_opcodes = None, False
        if event != "exception":
            unraised.clear()
            raise error

    if not sys.gettrace():
        caller.f_trace, caller.f_trace_opcodes = trace, True
        sys.settrace(lambda *_: None)


def _prefix(pid: int | None) -> str:
    """Workers inherit the random key, which tells their parent from other processes that had its ID."""
    return f"weir-unclosed-{pid}-{_digest(multiprocessing.current_process().authkey)}-"


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def _note_path(pid: int | None, uri: str) -> Path:
    return _NOTES / (_prefix(pid) + _digest(os.fsencode(uri)))


def _tell_parent(uri: str) -> Path | None:
    if not (parent := multiprocessing.parent_process()):
        return None
    note = _note_path(parent.pid, uri)
    with contextlib.suppress(OSError):
        note.symlink_to(uri)
    return note


def _report() -> bool:
    """Prints the files that this process and its workers have lost, and returns whether there are any."""
    uris = {watch.uri for watch in _unclosed.copy()}
    for note in _NOTES.glob(_prefix(os.getpid()) + "*"):
        with contextlib.suppress(OSError):
            uri = os.readlink(note)
            note.unlink()
            uris.add(uri)
            _tell_parent(uri)
    with contextlib.suppress(OSError):
        for uri in sorted(uris):
            os.write(2, os.fsencode(f"weir: {uri} was not written, because it was never closed\n"))
    return bool(uris)


@functools.cache
def _guard_os_exit() -> None:
    """A forked worker ends with `os._exit`, which runs no hook and no finalizer."""
    os_exit = os._exit

    @functools.wraps(os_exit)
    def guarded(status: int) -> NoReturn:
        try:
            if _report():
                status = status or 1
        finally:
            os_exit(status)

    os._exit = guarded


class _AfterAtexit:
    """`atexit` drops its arguments after all handlers have run, which may still close files and join workers."""

    def __del__(self) -> None:
        if _report():
            _fail_at_exit()


atexit.register(id, _AfterAtexit())
os.register_at_fork(after_in_child=_unclosed.clear)
os.register_at_fork(after_in_child=unraised.clear)
multiprocessing.util.register_after_fork(Watch, lambda _: _guard_os_exit())
