"""Fails a program that never closes a file, although a finalizer cannot raise and pools ignore how their workers end.

| the file is            | report                                                                    |
|------------------------|---------------------------------------------------------------------------|
| dropped                | the call or task that dropped it raises, or else the next `open` to write |
| dropped, or open       | its process exits with status 1, and `exec` fails                         |
| either in a worker     | a note outlives the worker, and the main process exits with status 1      |
| open after a task      | the task fails, unless a pool's main process is known to read the notes   |
"""

import atexit
import contextlib
import copy
import ctypes
import errno
import functools
import hashlib
import logging
import multiprocessing.util
import os
import sys
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, NoReturn

from weir import _pools, _runners

# multiprocessing keeps its locks here too. A note is a symbolic link to a URI.
_NOTES = Path("/dev/shm")
# The key under which workers inherit the ID of a main process that has imported this package.
_READER = "weir_note_reader"

# The latest loss, until an `open` raises it.
unraised: list[OSError] = []
_unclosed: set["Watch"] = set()
# The files of cancelled tasks, until a retry writes their URIs.
_cancelled: dict[str, "Watch"] = {}
_CANCELLED_MAX = 10_000

_libc = ctypes.CDLL(None)
# Unlike `atexit`, this runs after Python has finalized everything else.
_fail_at_exit = functools.partial(_libc["__cxa_atexit"], _libc["_exit"], ctypes.c_void_p(1), None)


class Watch:
    """Counts a file as lost until `end`."""

    def __init__(self, uri: str, keep_open: bool = False) -> None:
        self.uri, self._note, self._workers_note = uri, _tell_parent(uri), _note_path(os.getpid(), uri)
        is_in_pool = _pools.guard(_task_error)
        self._task_id = None if is_in_pool else _runners.guard(_task_error)
        is_note_read = self._note and _READER in _inherited() and not self._task_id
        self._must_end_with_task = not (keep_open or is_note_read)
        self._task: object = None
        # This frame would keep itself, and so the file, alive.
        stack = _pools.task_stack()[1:]
        self._opener, self._is_reported = _pools.Opener(stack), False
        # Why the file can no longer be published.
        self.loss: OSError | None = None
        self.note_use()
        self._calls = set() if is_in_pool or self._task else {(frame.f_code, frame.f_lasti) for frame in stack}
        _unclosed.add(self)
        _guard_os()

    def note_use(self) -> None:
        """The calling task becomes the one that must close the file."""
        if self._task_id:
            self._task = self._task_id() or self._task

    def error_for(self, task: object) -> OSError | None:
        """The error of a task that has returned. If the file may have no running task, the next one fails in its place."""
        if self._task == task and not self.loss and self._opener.runs_beside_event_loop():
            self._task = None
        is_own = self._task == task if self._task_id else not self.loss
        is_abandoned = self.loss in unraised if self.loss else self._opener.has_ended()
        is_orphan = is_abandoned and not self._task or _cancelled.get(self.uri) is self
        if not (self.loss or self._must_end_with_task) or not (is_own or is_orphan and not self._is_reported):
            return None
        self._is_reported = True
        if is_own:
            # Ray's retry of a task has the same ID.
            self._task = None
        if self.loss in unraised:
            unraised.clear()
        reason = "a task ended with an open file, which is lost if it is never closed: close it in the task, or open it with keep_open=True"
        return self.loss or OSError(errno.ECANCELED, reason, self.uri)

    def is_in_background(self) -> bool:
        return bool(self._task_id) and self._must_end_with_task and not (self._task or self.loss or self._is_reported)

    def end(self) -> None:
        """The file is published, or the program knows that it is not."""
        _unclosed.discard(self)
        # The retry of a killed worker's file, by another worker or by the parent, removes that worker's note.
        with contextlib.suppress(OSError):
            (self._note or self._workers_note).unlink()

    def lose(self, error: OSError) -> NoReturn:
        """For the file's finalizer. Python prints the error, whatever the warning filters are."""
        # Unlike the raised error, the copy keeps no frames alive.
        self.loss = copy.copy(error)
        if not self._must_end_with_task:
            self._task = None
        if not (self._task or self._is_reported):
            unraised[:] = [self.loss]
        if sys.is_finalizing():
            _fail_at_exit()
        elif caller := next((frame for frame in _pools.task_stack() if (frame.f_code, frame.f_lasti) in self._calls), None):
            # Nobody reads the exit status of a task runner's worker.
            _raise_on_return(caller, error, is_seen=not self._task_id)
        raise error


def note_cancelled(error: OSError) -> None:
    """Programs cancel a consumer to end it normally, and ignore whatever it raises."""
    logging.getLogger("weir").error("%s", error)
    forget_cancelled(error.filename)
    if len(_cancelled) < _CANCELLED_MAX:
        watch = _cancelled[error.filename] = Watch(error.filename)
        watch.loss = error


def forget_cancelled(uri: str) -> None:
    if watch := _cancelled.pop(uri, None):
        watch.end()


def _task_error(task: object = None) -> OSError | None:
    watches = _unclosed.copy()
    errors = [error for watch in watches if (error := watch.error_for(task))]
    if any(watch.is_in_background() for watch in watches):
        _warn_of_background_file()
    return copy.copy(errors[0]) if errors else None


@functools.cache
def _warn_of_background_file() -> None:
    """This is no error, because Ray Train and asynchronous checkpoints write in threads while calls return."""
    logging.getLogger("weir").warning("background work has a weir:// file open, which is lost unless it is closed before this worker stops")


def _inherited() -> Any:
    """Workers get a copy of this dict with every start method. The environment would miss a fork server, and reach other programs."""
    return vars(multiprocessing.current_process())["_config"]


def _become_reader() -> None:
    if not multiprocessing.parent_process():
        _inherited()[_READER] = os.getpid()


def _raise_on_return(caller: FrameType, error: OSError, is_seen: bool) -> None:
    """Fails the call that a frame is waiting for, unless that call fails anyway or a debugger traces the thread.

    Nobody may see the exception of background work in a runner's worker, so there the next task fails too.
    """

    def trace(_frame: FrameType, event: str, _: object) -> None:
        sys.settrace(None)
        caller.f_trace, caller.f_trace_opcodes = None, False
        if event != "exception":
            if is_seen:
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
    return bool(uris)


@functools.cache
def _guard_os() -> None:
    """A forked worker ends with `os._exit`. Like `exec`, that runs no hook and no finalizer."""
    os_exit = os._exit

    @functools.wraps(os_exit)
    def guarded(status: int) -> NoReturn:
        try:
            if _report():
                status = status or 1
        finally:
            os_exit(status)

    os._exit = guarded
    vars(os).update(execv=_guarded_exec(os.execv), execve=_guarded_exec(os.execve))


def _guarded_exec(execute: Callable[..., NoReturn]) -> Callable[..., NoReturn]:
    @functools.wraps(execute)
    def guarded(*arguments: Any, **options: Any) -> NoReturn:
        if watch := next(iter(_unclosed.copy()), None):
            raise OSError(errno.ECANCELED, "exec would hide the loss of a file that was never closed", watch.uri)
        execute(*arguments, **options)

    return guarded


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
os.register_at_fork(after_in_child=_cancelled.clear)
multiprocessing.util.register_after_fork(Watch, lambda _: _guard_os())
