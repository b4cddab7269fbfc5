"""Fails the tasks of a pool's worker, because their results are all that a pool reads of it.

No pool has a hook for the end of a task, so a guard wraps the queue to which the worker's loop sends the results.
"""

import asyncio
import functools
import importlib
import sys
import threading
import traceback
import weakref
from collections.abc import Callable
from types import FrameType, SimpleNamespace
from typing import Any

Check = Callable[[], OSError | None]


def guard(check: Check) -> bool:
    """Replaces each later successful result with the error of `check`, if it has one. Returns False outside a known pool."""
    for frame, _ in traceback.walk_stack(sys._current_frames().get(threading.main_thread().ident or 0)):
        if install := _LOOPS.get(function_name(frame)):
            install(frame, check)
            return True
    return False


def task_stack() -> list[FrameType]:
    """The frames of the running task, from the caller outwards. An exception in those beyond would end other tasks too."""
    frames = []
    for frame, _ in traceback.walk_stack(sys._getframe(1)):
        if function_name(frame) in ("asyncio.events._run", "asyncio.runners.run", "ray._private.worker.main_loop"):
            break
        frames.append(frame)
        if function_name(frame) in ("celery.app.trace.trace_task", "concurrent.futures.thread.run"):
            break
    return frames


class Opener:
    """The calling asyncio task, work item of a thread pool, or thread."""

    def __init__(self, stack: list[FrameType]) -> None:
        self._is_pooled = function_name(stack[-1]) == "concurrent.futures.thread.run"
        task = asyncio.current_task() if asyncio._get_running_loop() else None
        work = task or (stack[-1].f_locals["self"].future if self._is_pooled else None)
        self._work, self._thread = weakref.ref(work) if work else None, threading.current_thread()

    def has_ended(self) -> bool:
        return not self._thread.is_alive() or self._work is not None and (not (work := self._work()) or work.done())

    def runs_beside_event_loop(self) -> bool:
        """Such work, as of `asyncio.to_thread`, has the ID of a task but counts as a background thread."""
        return self._is_pooled and bool(asyncio._get_running_loop()) and not self.has_ended()


def function_name(frame: FrameType) -> str:
    return f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}"


@functools.cache
def _guard_pool(loop: FrameType, check: Check) -> None:
    """This loop has bound its queue's `put` already, so the guard wraps the pickler that `put` calls."""
    queues = vars(importlib.import_module(loop.f_globals["__package__"] + ".queues"))
    pickler = queues["_ForkingPickler"]

    def dumps(message: Any, *arguments: Any) -> Any:
        if sys._getframe(1).f_back is loop:
            job, number, (has_succeeded, _) = message
            if has_succeeded and (error := check()):
                message = job, number, (False, error)
        return pickler.dumps(message, *arguments)

    queues["_ForkingPickler"] = SimpleNamespace(dumps=dumps, loads=pickler.loads)


@functools.cache
def _guard_executor(loop: FrameType, check: Check) -> None:
    def put(message: Any) -> None:
        if hasattr(message, "work_id") and message.exception is None and (error := check()):
            message.result, message.exception = None, error
        send(message)

    queue = loop.f_locals["result_queue"]
    send, queue.put = queue.put, put


@functools.cache
def _guard_loader(loop: FrameType, check: Check) -> None:
    def put(message: tuple[object, object]) -> None:
        number, batch = message
        if isinstance(number, int) and not isinstance(batch, failure) and (error := check()):
            batch = failure((type(error), error, None), "in a DataLoader worker")
        send((number, batch))

    queue, failure = loop.f_locals["data_queue"], loop.f_globals["ExceptionWrapper"]
    send, queue.put = queue.put, put


_LOOPS = {
    "multiprocessing.pool.worker": _guard_pool,
    "multiprocess.pool.worker": _guard_pool,
    "concurrent.futures.process._process_worker": _guard_executor,
    "joblib.externals.loky.process_executor._process_worker": _guard_executor,
    "torch.utils.data._utils.worker._worker_loop": _guard_loader,
}
