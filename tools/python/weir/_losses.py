"""Fails a program that never closes a file, although a finalizer cannot raise and pools ignore how their workers end.

| the file is            | report                                                                    |
|------------------------|---------------------------------------------------------------------------|
| dropped                | the call or task that dropped it raises, or else the next `open` to write |
| dropped, or open       | its process exits with status 1                                           |
| either in a worker     | a note outlives the worker, and the main process exits with status 1      |
| open after a pool task | the task fails, unless the main process is known to read the notes        |
"""

import atexit
import contextlib
import ctypes
import errno
import functools
import hashlib
import logging
import multiprocessing.util
import os
import sys
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

from weir import _pools

# multiprocessing keeps its locks here too. A note is a symbolic link to a URI.
_NOTES = Path("/dev/shm")
# The key under which workers inherit the ID of a main process that has imported this package.
_READER = "weir_note_reader"

# The latest loss, until an `open` raises it.
unraised: list[OSError] = []
_unclosed: set["Watch"] = set()
# The URIs of cancelled tasks' files, until a retry writes them.
cancelled: set[str] = set()
_CANCELLED_MAX = 10_000

_libc = ctypes.CDLL(None)
# Unlike `atexit`, this runs after Python has finalized everything else.
_fail_at_exit = functools.partial(_libc["__cxa_atexit"], _libc["_exit"], ctypes.c_void_p(1), None)


class Watch:
    """Counts a file as lost until `end`."""

    def __init__(self, uri: str) -> None:
        self.uri, self._note, self._workers_note = uri, _tell_parent(uri), _note_path(os.getpid(), uri)
        self.must_end_with_task = not (self._note and _READER in _inherited())
        is_in_pool = _pools.guard(_task_error)
        self.dask_task = None if is_in_pool else _pools.guard_dask(_dask_error)
        _pools.guard_ray(_take_unraised)
        self._calls = set() if is_in_pool or self.dask_task else {(frame.f_code, frame.f_lasti) for frame in _pools.task_stack()}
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
        if not self.dask_task:
            unraised[:], self.must_end_with_task = [error], False
        if sys.is_finalizing():
            _fail_at_exit()
        elif caller := next((frame for frame in _pools.task_stack() if (frame.f_code, frame.f_lasti) in self._calls), None):
            # Nobody reads the exit status of a task runner's worker.
            _raise_on_return(caller, error)
        raise error


def note_cancelled(uri: str) -> None:
    """Programs cancel a consumer to end it normally, and ignore whatever it raises."""
    logging.getLogger("weir").error("%s was not written, because its task was cancelled: close the file before that", uri)
    if len(cancelled) < _CANCELLED_MAX:
        cancelled.add(uri)


def _take_unraised() -> OSError | None:
    return unraised.pop() if unraised else None


def _task_error() -> OSError | None:
    if error := _take_unraised():
        return error
    for watch in _unclosed.copy():
        if watch.must_end_with_task:
            remedy = "close it in the task that opens it"
            if multiprocessing.parent_process() and _READER not in _inherited():
                remedy += ", or `import weir` in the main program before the pool starts, and close it before the worker ends"
            return OSError(errno.ECANCELED, f"a task ended with an open file, which is lost if it is never closed: {remedy}", watch.uri)
    return None


def _dask_error(task: str) -> OSError | None:
    """Dask's profiler keeps frames alive, so a dropped file may be collected only after its task."""
    lost = [watch for watch in _unclosed.copy() if watch.dask_task == task]
    reason = "the file was not written, because it was never closed: close it in the task that opens it"
    return OSError(errno.ECANCELED, reason, lost[0].uri) if lost else None


def _inherited() -> Any:
    """Workers get a copy of this dict with every start method. The environment would miss a fork server, and reach other programs."""
    return vars(multiprocessing.current_process())["_config"]


def _become_reader() -> None:
    if not multiprocessing.parent_process():
        _inherited()[_READER] = os.getpid()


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
    note = _note_path(_inherited().get(_READER, parent.pid), uri)
    with contextlib.suppress(OSError):
        note.symlink_to(uri)
    return note if os.path.islink(note) else None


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
    return bool(uris or cancelled)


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


_become_reader()
atexit.register(id, _AfterAtexit())
os.register_at_fork(after_in_child=_become_reader)
os.register_at_fork(after_in_child=_unclosed.clear)
os.register_at_fork(after_in_child=unraised.clear)
os.register_at_fork(after_in_child=cancelled.clear)
multiprocessing.util.register_after_fork(Watch, lambda _: _guard_os_exit())
