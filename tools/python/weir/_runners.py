"""Fails the tasks of Ray, Dask and Celery. Nobody reads how their workers end, and a worker may run tasks concurrently.

None has a hook that can fail a task, so a guard wraps the first call that follows a task's return.
"""

import asyncio
import contextvars
import functools
import gc
import sys
from collections.abc import Callable
from typing import Any

from weir._pools import function_name

# Gets the ID of a task that has returned.
Check = Callable[[object], OSError | None]
# Returns the ID of the calling task.
TaskId = Callable[[], object]

# The key among the locals of the frame that runs a task of Dask.
_TASK_ID = "weir_task_id"
_DASK_FUNCTIONS = ("_run_task_simple", "_run_task_async")


def guard(check: Check) -> TaskId | None:
    """Replaces each later successful result with the error of `check`, if it has one. Returns None outside a worker."""
    if (ray := sys.modules.get("ray._private.worker")) and ray.global_worker.mode == ray.WORKER_MODE:
        return _guard_ray(check)
    if (dask := sys.modules.get("distributed.worker")) and dask.Worker._instances:
        return _guard_dask(check)
    return _guard_celery(check) if "celery.worker.worker" in sys.modules else None


@functools.cache
def _guard_ray(check: Check) -> TaskId:
    def check_call(task: object) -> OSError | None:
        """An actor's constructor has no result, so its first call fails instead."""
        constructor = None if worker.actor_id.is_nil() else sys.modules["ray"].TaskID.for_actor_creation_task(worker.actor_id)
        return check(task) or (check(constructor) if constructor else None)

    def guarded(context: object, value: object, *arguments: Any, **options: Any) -> Any:
        # The worker's loop is compiled code. Any other caller is a task that passes a value on.
        caller = sys._getframe().f_back
        is_result = not caller or function_name(caller) in ("ray._private.worker.main_loop", "concurrent.futures.thread.run")
        is_due = is_result and not isinstance(value, BaseException) and not worker.core_worker.current_actor_is_asyncio()
        if is_due and (error := check_call(worker.current_task_id)):
            raise error
        return serialize(context, value, *arguments, **options)

    def task_id() -> object:
        # A thread that runs no task has a random ID, and no name.
        task = worker.current_task_id if worker.current_task_name else None
        if task and sys.modules["ray._raylet"].async_task_id.get():
            writing_calls.add(task)
        return task

    worker = sys.modules["ray._private.worker"].global_worker
    serializer = sys.modules["ray._private.serialization"].SerializationContext
    serialize, serializer.serialize = serializer.serialize, guarded
    writing_calls: set[object] = set()
    _guard_ray_coroutines(check_call, writing_calls, worker.core_worker)
    return task_id


def _guard_ray_coroutines(check: Check, writing_calls: set[object], core: Any) -> None:
    """The serializer of an async actor cannot tell its calls apart, so this checks a result as it leaves the event loop."""

    def call_id(task: object) -> object:
        # Ray wraps each call in a compiled coroutine.
        if not (isinstance(task, asyncio.Task) and type(task.get_coro()).__module__.startswith("_cython")):
            return None
        # `Task.get_context` needs Python 3.12.
        return next((part.get(variable) for part in gc.get_referents(task) if isinstance(part, contextvars.Context)), None)

    def has_returned(call: object) -> bool:
        # Ray registers the future only after it has started the call.
        future = core.get_future_for_running_task(call)
        return bool(future.done()) if future else call not in map(call_id, asyncio.all_tasks())

    def check_with_returned(call: object) -> OSError | None:
        """Background work inherits the ID of a call, and may outlive that call."""
        returned = [other for other in writing_calls.copy() if has_returned(other)]
        writing_calls.difference_update(returned)
        errors = [error for task in (call, *returned) if (error := check(task))]
        return errors[0] if errors else None

    def guarded(future: Any, source: Any) -> None:
        if call := call_id(source):
            writing_calls.discard(call)
            if not (future.cancelled() or source.cancelled() or source.exception()) and (error := check_with_returned(call)):
                future.set_exception(error)
                return
        pass_on(future, source)

    variable, futures = sys.modules["ray._raylet"].async_task_id, vars(sys.modules["asyncio.futures"])
    pass_on, futures["_set_concurrent_future_state"] = futures["_set_concurrent_future_state"], guarded


@functools.cache
def _guard_dask(check: Check) -> TaskId:
    def task_id() -> object:
        # Each write comes here, so this loop formats no names.
        frame = sys._getframe().f_back
        while frame and not (frame.f_globals is worker and frame.f_code.co_name in _DASK_FUNCTIONS):
            frame = frame.f_back
        return frame and frame.f_locals.setdefault(_TASK_ID, object())

    def guarded(result: object) -> Any:
        if sys._getframe(1).f_code.co_name in _DASK_FUNCTIONS and (error := check(task_id())):
            raise error
        return sizeof(result)

    worker = vars(sys.modules["distributed.worker"])
    sizeof, worker["sizeof"] = worker["sizeof"], guarded
    return task_id


@functools.cache
def _guard_celery(check: Check) -> TaskId:
    def task_id() -> object:
        task = sys.modules["celery._state"].get_current_worker_task()
        return task and task.request

    def callbacks(request: object) -> Any:
        if function_name(sys._getframe(1)) == "celery.app.trace.trace_task" and (error := check(request)):
            raise error
        return vars(request).get("callbacks")

    context = sys.modules["celery.app.task"].Context
    context.callbacks = property(callbacks, lambda request, value: vars(request).update(callbacks=value))
    return task_id
