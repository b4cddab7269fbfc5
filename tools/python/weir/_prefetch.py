"""Reads the samples of coming batches ahead, in the process that will need them.

Only the main process knows the order, and PyTorch sends a worker nothing but lists of indices. So each list carries a
`Hint` with the samples of its worker's later batches. `Subset` and `ConcatDataset` do not pass the list on, but they iterate
over it, which makes it the thread's current batch. A read that matches that batch is served by the prefetch, and any other
one by its own request. So a hint that is wrong or lost costs only time.
"""

from __future__ import annotations

import threading
import uuid
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from torch.utils.data import get_worker_info

from weir import Client
from weir._native import Index, Prefetch

# A transform gets this many samples at a time, so that the raw bytes of a whole batch do not add to the budget.
TAKE_SAMPLES = 16

_DIVIDED_TWICE = (
    "a framework divides these batches among ranks a second time, which would lose samples. "
    "For Accelerate's `prepare`, make the loader with rank=0 and world_size=1"
)

# The samples of a batch in order, as runs of indices into one listing, which is given by its name.
Runs = list[tuple[str, list[int]]]

_listings: weakref.WeakSet[Listing] = weakref.WeakSet()
_current = threading.local()
# In a worker, the stream of its loader's last pass.
_unpickled: dict[str, Stream] = {}


class Listing:
    """What a prefetch needs of a dataset. The copies of a dataset in other processes have the same name."""

    def __init__(self, name: str, index: Index, client: Client) -> None:
        self.name, self.index, self.client = name, index, client
        _listings.add(self)


class Hint(NamedTuple):
    stream: Stream
    step: int
    own: Runs
    # The steps that this worker has not been told yet, with their samples.
    coming: list[tuple[int, Runs]]
    # Whether a gap between the steps means that samples are lost.
    is_divided: bool


class Batch(list[int]):
    """Indices with a hint. After the hint has been used or sent, it is pickled as a plain list."""

    def __init__(self, indices: list[int], hint: Hint) -> None:
        super().__init__(indices)
        self.hint: Hint | None = hint
        self.reads: Reads | None = None

    def __iter__(self) -> Iterator[int]:
        _current.batch = weakref.ref(self)
        return super().__iter__()

    def __reduce__(self) -> tuple[Any, ...]:
        hint, self.hint = self.hint, None
        return (Batch, (self.copy(), hint)) if hint else (list, (self.copy(),))

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice) and self.hint and self.hint.is_divided and len(range(len(self))[index]) < len(self):
            raise ValueError(_DIVIDED_TWICE)
        return super().__getitem__(index)


def with_hints(
    batches: Iterable[Any], locate: Callable[[list[int]], Runs], *, budget: int, samples_ahead: int, workers: int, is_divided: bool
) -> Iterator[Any]:
    """Adds hints for about `samples_ahead` samples. PyTorch gives the batches to its workers in turn."""
    stream, unread, workers = Stream(uuid.uuid4().hex, budget // max(workers, 1)), enumerate(batches), max(workers, 1)
    window: deque[tuple[int, list[int], Runs]] = deque()
    untold: list[list[tuple[int, Runs]]] = [[] for _ in range(workers)]
    held, failure = 0, None
    while True:
        try:
            while (held < samples_ahead or len(window) <= workers) and not failure and (following := next(unread, None)):
                step, indices = following
                # A sampler may reuse its list.
                indices = indices[:] if isinstance(indices, list) else list(indices)
                window.append((step, indices, runs := locate(indices)))
                held += len(indices) or 1
                untold[step % workers] += [(step, runs)] if runs else []
        except Exception as error:
            # The loop gets the batches before a sampler's error.
            failure = error
        if not window:
            break
        step, indices, runs = window.popleft()
        held -= len(indices) or 1
        if runs:
            coming, untold[step % workers] = untold[step % workers], []
            indices = Batch(indices, Hint(stream, step, runs, coming, is_divided))
        else:
            is_divided = False
        yield indices
    if failure:
        raise failure


def take(listing: Listing, indices: list[int]) -> Iterator[list[dict[str, Any]]] | None:
    """The samples in groups, if they are the next ones of this thread's batch."""
    batch: Batch | None = getattr(_current, "batch", lambda: None)()
    if batch is None:
        return None
    if hint := batch.hint:
        batch.hint, batch.reads = None, hint.stream.begin(hint, listing.client)
    return batch.reads.take(listing.name, indices) if batch.reads else None


class Stream:
    """The prefetch of one pass in one process."""

    def __init__(self, name: str, budget: int) -> None:
        self._name, self._budget = name, budget
        self._prefetch: Prefetch | None = None
        self._indexes: dict[str, Index] = {}
        # The steps that the prefetch will serve. None after a batch has left that order.
        self._steps: deque[int] | None = deque()
        self._last_step = -1
        self._last_reads: Reads | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        return _stream, (self._name, self._budget)

    def begin(self, hint: Hint, client: Client) -> Reads:
        worker = get_worker_info()
        if hint.is_divided and self._last_step >= 0 and hint.step - self._last_step > (worker.num_workers if worker else 1):
            raise ValueError(_DIVIDED_TWICE)
        self._last_step = hint.step
        if self._steps and self._steps[0] < hint.step or self._last_reads and not self._last_reads.is_finished:
            self._steps = self._prefetch = self._last_reads = None
        if self._steps is not None:
            self._prefetch = self._prefetch or Prefetch(client, self._budget)
            for step, runs in hint.coming:
                self._steps.append(step)
                self._extend(self._prefetch, runs)
            if self._steps and self._steps[0] == hint.step:
                self._steps.popleft()
                self._last_reads = Reads(self._prefetch, hint.own)
                return self._last_reads
        # A framework has skipped the batch that announced this one, for example.
        self._extend(alone := Prefetch(client, self._budget), hint.own)
        return Reads(alone, hint.own)

    def _extend(self, prefetch: Prefetch, runs: Runs) -> None:
        for name, indices in runs:
            if name not in self._indexes:
                self._indexes = {listing.name: listing.index for listing in list(_listings)}
            prefetch.extend(self._indexes[name], indices)


def _stream(name: str, budget: int) -> Stream:
    if name not in _unpickled:
        _unpickled.clear()
        _unpickled[name] = Stream(name, budget)
    return _unpickled[name]


class Reads:
    """The samples of one batch that its dataset has not taken yet."""

    def __init__(self, prefetch: Prefetch, runs: Runs) -> None:
        self._prefetch, self._runs, self._offset, self._is_taking = prefetch, deque(runs), 0, False

    @property
    def is_finished(self) -> bool:
        return not self._runs

    def take(self, name: str, indices: list[int]) -> Iterator[list[dict[str, Any]]] | None:
        if self._is_taking or not self._runs or self._runs[0][0] != name:
            return None
        if self._runs[0][1][self._offset : self._offset + len(indices)] != indices:
            return None
        # This stays set after an error, which loses the position. A transform may also read other samples meanwhile.
        self._is_taking = True
        return self._groups(len(indices))

    def _groups(self, count: int) -> Iterator[list[dict[str, Any]]]:
        for left in range(count, 0, -TAKE_SAMPLES):
            yield self._prefetch.take(min(left, TAKE_SAMPLES))
        self._offset, self._is_taking = self._offset + count, False
        if self._offset == len(self._runs[0][1]):
            self._offset = 0
            self._runs.popleft()
