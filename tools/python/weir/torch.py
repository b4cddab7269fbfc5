"""A PyTorch dataset over objects or tar shards, and a loader that shuffles, prefetches and resumes it.

Only the main process has state. Each batch of indices carries the plan of its epoch, from which a worker works out its
own later batches and prefetches them. So persistent and spawned workers need no other message.
"""

import collections
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import torch.distributed as dist
import torch.utils.data
from torch.utils.data._utils.collate import default_collate_fn_map

from weir import Buffer, ChangedError, Client, _index
from weir._native import Index, Prefetch, Schedule

__all__ = ["DataLoader", "Dataset"]

# A transform gets this many samples at a time, so that the raw bytes of a whole batch do not add to the budget.
_TAKE_SAMPLES = 16

# The default collation leaves buffers in a list, as it does with bytes.
default_collate_fn_map[Buffer] = lambda batch, **_: batch


class _Plan(NamedTuple):
    """The arguments of a `Schedule`."""

    samples: int
    shuffle: tuple[int, int] | None
    positions: tuple[int, int]
    batch_size: int
    rank: int
    ranks: int


class _Batch(list[int]):
    def __init__(self, indices: list[int], plan: _Plan, step: int) -> None:
        super().__init__(indices)
        self.plan, self.step = plan, step


class Dataset(torch.utils.data.Dataset[Any]):
    """The objects below some URIs, or the samples in them, pinned to the versions that were listed.

    A sample is a dict of `__key__`, `__url__`, and a `weir.Buffer` for each member's extension, or `data` for an object.

    Args:
        uris: Directories, objects, or templates such as `s3://data/train-{000..127}.tar`.
        shards: Whether the objects are tar or zip archives of samples, as in WebDataset.
        suffixes: Selects the objects whose keys end with one of these.
        transform: Converts each sample.
        client: By default `weir.Client()`.
        prefetch_bytes: The memory for prefetched samples, which the workers of a rank share.
        index_dir: A directory that keeps the listing for other hosts and later runs.
    """

    def __init__(
        self,
        uris: str | Iterable[str],
        *,
        shards: bool = False,
        suffixes: str | Iterable[str] = (),
        transform: Callable[[dict[str, Any]], Any] | None = None,
        client: Client | None = None,
        prefetch_bytes: int = 32 << 20,
        index_dir: str | os.PathLike[str] | None = None,
    ) -> None:
        self.transform, self.prefetch_bytes = transform, prefetch_bytes
        self._source = _index.Source(client or Client(), _strings(uris), shards, _strings(suffixes))
        self._index_dir = None if index_dir is None else Path(index_dir).absolute()
        self._index = self._list()
        if not self._index:
            raise ValueError(f"expected samples in {self._source.uris[:3]}, but found none")
        self._index.load_map(self._source.client)
        # At most one prefetch, under the process, the plan and the step that it serves next.
        self._ahead: dict[tuple[int, _Plan, int], Prefetch] = {}

    @property
    def fingerprint(self) -> str:
        """A digest of the names, versions and order of all samples."""
        return self._index.fingerprint

    def __len__(self) -> int:
        return len(self._index)

    def __getitem__(self, index: int) -> Any:
        return self._read([index])[0]

    def __getitems__(self, indices: list[int]) -> list[Any]:
        if type(self).__getitem__ is not Dataset.__getitem__:
            # Batching would bypass the code of the subclass.
            return [self[index] for index in indices]
        return self._take(indices) if isinstance(indices, _Batch) else self._read(indices)

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_index": _index.Handle.of(self._index), "_ahead": {}}

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.__dict__.update(state)
        self._index = state["_index"].open() or self._list()
        self._expect(state["_index"].fingerprint, "the pickled dataset")

    def _list(self) -> Index:
        return _index.saved(self._source, self._index_dir) if self._index_dir else _index.current(self._source)

    def _expect(self, fingerprint: str, whose: str) -> None:
        if fingerprint != self.fingerprint:
            raise ChangedError(
                f"{self._source.uris[0]} has the fingerprint {self.fingerprint}, but {whose} has {fingerprint}: "
                "objects were added, replaced or deleted between the listings. Use index_dir to keep one listing"
            )

    def _transformed(self, samples: list[dict[str, Any]]) -> list[Any]:
        if self.transform is None:
            return samples
        results = []
        for sample in samples:
            key, url = sample["__key__"], sample["__url__"]
            try:
                results.append(self.transform(sample))
            except (StopIteration, IndexError) as error:
                # A loop over a loader or a dataset would take these for its end.
                raise RuntimeError(f"{error!r} in the transform of sample {key} of {url}") from error
            except Exception as error:
                error.add_note(f"in the transform of sample {key} of {url}")
                raise
        return results

    def _read(self, indices: list[int]) -> list[Any]:
        return self._transformed(self._index.read(self._source.client, list(indices)))

    def _take(self, batch: _Batch) -> list[Any]:
        worker = torch.utils.data.get_worker_info()
        workers = worker.num_workers if worker else 1
        prefetch = self._ahead.pop((os.getpid(), batch.plan, batch.step), None)
        if prefetch is None:
            if self._ahead and batch.step >= workers:
                # Another loader uses this dataset. Taking turns would discard a prefetch at each step.
                return self._read(batch)
            self._ahead.clear()
            prefetch = self._index.prefetch(self._source.client, Schedule(*batch.plan), batch.step, workers, self.prefetch_bytes // workers)
        samples = []
        for left in range(len(batch), 0, -_TAKE_SAMPLES):
            samples += self._transformed(prefetch.take(min(left, _TAKE_SAMPLES)))
        self._ahead[os.getpid(), batch.plan, batch.step + workers] = prefetch
        return samples


class _Sampler(torch.utils.data.Sampler[list[int]]):
    """Yields the batches of the plan that its loader has set, once."""

    def __init__(self) -> None:
        self.plan: _Plan | None = None

    def __iter__(self) -> Iterator[list[int]]:
        plan, self.plan = self.plan, None
        if plan is None:
            raise TypeError("weir.torch.DataLoader already divides samples among ranks, so do not let a framework rebuild it")
        schedule = Schedule(*plan)
        for step in range(schedule.steps()):
            if indices := schedule.batch(step):
                yield _Batch(indices, plan, step)


class DataLoader(torch.utils.data.DataLoader[Any]):
    """PyTorch's loader, which here gives each sample to exactly one rank in each epoch.

    Args:
        batch_size: Samples of one rank in a step. The last two batches may be smaller.
        shuffle: Whether each epoch is a permutation of all samples, determined by `seed` and the epoch.
        drop_last: Leaves out the samples that do not fill a step of all ranks.
        uneven: Lets some ranks end one step early if too few samples remain, instead of raising `ValueError`.
        rank, world_size: The place among the data-parallel ranks. By default those of `torch.distributed`.
        fingerprint: The `Dataset.fingerprint` of rank 0. Several ranks without a process group must pass it.
        options: Other arguments of `torch.utils.data.DataLoader`, such as `num_workers` and `collate_fn`.
    """

    dataset: Dataset
    # Where a pass begins, and how far the loop has come.
    _start: int
    _position: int
    # Whether a pass has used this epoch, so that the next pass takes the next epoch.
    _is_used: bool
    # Identifies the only iterator that may advance the position.
    _pass: object

    def __init__(
        self,
        dataset: Dataset,
        batch_size: int = 1,
        shuffle: bool = False,
        *,
        seed: int = 0,
        drop_last: bool = False,
        uneven: bool = False,
        rank: int | None = None,
        world_size: int | None = None,
        fingerprint: str | None = None,
        **options: Any,
    ) -> None:
        if not isinstance(dataset, Dataset):
            raise TypeError(f"expected a weir.torch.Dataset, got {type(dataset).__name__}; use PyTorch's own DataLoader for it")
        if not options.get("in_order", True):
            raise ValueError("in_order=False would make a resume repeat and skip samples")
        self._rank, self._ranks = _place(rank, world_size)
        if batch_size < 1 or not 0 <= self._rank < self._ranks:
            raise ValueError(f"expected batch_size >= 1 and 0 <= rank < world_size, got {batch_size}, {self._rank} and {self._ranks}")
        self._sampler = _Sampler()
        super().__init__(dataset, batch_sampler=self._sampler, **options)
        self._size, self._seed, self._drops, self._uneven = batch_size, seed if shuffle else None, drop_last, uneven
        self._seek(0, 0)
        # The position of a loaded epoch that no pass has used yet, and whether the next batch may be only a look.
        self._loaded: dict[int, int] = {}
        self._may_peek = True
        self._peers = _Peers(self._ranks) if self._ranks > 1 and fingerprint is None and _has_group() else None
        if fingerprint is not None:
            dataset._expect(fingerprint, "the loader's argument")
        elif self._peers:
            dataset._expect(self._peers.first("fingerprint", dataset.fingerprint), "another rank")
        elif self._ranks > 1:
            raise ValueError("without a process group, ranks cannot compare their listings: pass rank 0's dataset.fingerprint")

    @property
    def epoch(self) -> int:
        """The current epoch. Each pass, complete or not, has its own."""
        return self._epoch

    def set_epoch(self, epoch: int) -> None:
        """Selects the epoch of the next pass. A loaded position in that epoch stays."""
        self._seek(epoch, self._loaded.get(epoch, 0))

    def state_dict(self) -> dict[str, Any]:
        """The job's position after the batches that the loop has received. It is the same on all ranks."""
        return {"fingerprint": self.dataset.fingerprint, "seed": self._seed, "epoch": self._epoch, "position": self._position}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Makes the next pass continue from `state`, with any batch size and any number of ranks and workers."""
        self.dataset._expect(state["fingerprint"], "the checkpoint")
        epoch, position = state["epoch"], state["position"]
        self._seed, self._loaded, self._may_peek = state["seed"], {epoch: position}, True
        self.set_epoch(epoch if Schedule(*self._plan(position)).steps() else epoch + 1)

    def __len__(self) -> int:
        """This rank's batches in a whole epoch."""
        return _batch_count(self._plan(0))

    def __iter__(self) -> Iterator[Any]:  # type: ignore[override, unused-ignore]
        if self._is_used:
            self._seek(self._epoch + 1, 0)
        plan = self._plan(self._start)
        self._check(plan)
        self._seek(self._epoch, self._start)
        return _Pass(self._run(plan, self._pass))

    def _run(self, plan: _Plan, this_pass: object) -> Iterator[Any]:
        schedule, count, received = Schedule(*plan), _batch_count(plan), 0
        self._sampler.plan = plan
        if self._peers and count == 0:
            self._peers.agree(plan)
        for received, batch in enumerate(self._fetch(), 1):
            if self._pass is not this_pass:
                raise RuntimeError("this iterator is stale: the loader has begun another pass, epoch or position")
            # A look at the first batch, which one rank may take alone, is not compared.
            if self._peers and received == min(2, count):
                self._peers.agree(plan)
            if received == count or not self._may_peek:
                self._is_used, self._loaded = True, {}
            self._position, self._may_peek = schedule.position(received), False
            yield batch
        if self._pass is this_pass:
            if received < count:
                raise RuntimeError(f"a StopIteration from the dataset or collate_fn ended the epoch after {received} of {count} batches")
            self._seek(self._epoch + 1, 0)

    def _fetch(self) -> Iterator[Any]:
        batches: Any = super().__iter__()
        try:
            yield from batches
        except Exception:
            # A worker's error leaves the iterator in a reference cycle. Its workers would run until the next garbage
            # collection, and the workers of a retry would inherit it and run its finalizer.
            if self.num_workers and not self.persistent_workers:
                batches._shutdown_workers()
            raise

    def _seek(self, epoch: int, position: int) -> None:
        self._epoch, self._start, self._position = epoch, position, position
        self._is_used, self._pass = False, object()

    def _plan(self, start: int) -> _Plan:
        samples = len(self.dataset)
        dropped = (samples - start) % (self._size * self._ranks) if self._drops else 0
        shuffle = None if self._seed is None else (self._seed % 2**64, self._epoch)
        return _Plan(samples, shuffle, (start, samples - dropped), self._size, self._rank, self._ranks)

    def _check(self, plan: _Plan) -> None:
        if not self._uneven and _batch_count(plan._replace(rank=plan.ranks - 1)) < Schedule(*plan).steps():
            raise ValueError(
                f"{len(range(*plan.positions))} samples in batches of {plan.batch_size} leave some of {plan.ranks} ranks without a last "
                "batch, which would hang DDP. Pass drop_last=True, or uneven=True if the loop allows that"
            )


class _Pass(Iterator[Any]):
    """A generator ends at its first error. A loop that skips bad batches would take that for the end of the epoch."""

    def __init__(self, batches: Iterator[Any]) -> None:
        self._batches, self._failure = batches, ""

    def __next__(self) -> Any:
        if self._failure:
            raise RuntimeError(f"this pass has failed with {self._failure}. To retry its batch, load the state_dict() and begin a new pass")
        try:
            return next(self._batches)
        except StopIteration:
            raise
        except BaseException as error:
            self._failure = repr(error)
            raise


class _Peers:
    """Compares values with the same loader of other ranks. It uses the group's store, because a collective could hang."""

    _loaders: collections.Counter[int] = collections.Counter()

    def __init__(self, ranks: int) -> None:
        self._loaders[ranks] += 1
        self._passes = 0
        self._prefix = f"weir/{os.environ.get('TORCHELASTIC_RESTART_COUNT')}/{ranks}/{self._loaders[ranks]}"

    def first(self, name: str, value: str) -> str:
        """The value of the first rank that has called with this name."""
        first: bytes = dist.distributed_c10d._get_default_store().compare_set(f"{self._prefix}/{name}", "", value)
        return first.decode()

    def agree(self, plan: _Plan) -> None:
        own = f"(seed, epoch) {plan.shuffle}, positions {plan.positions} and batch size {plan.batch_size}"
        self._passes += 1
        if (other := self.first(str(self._passes), own)) != own:
            raise ValueError(f"this rank has {own}, but another has {other}. All ranks need the same arguments and the same state")


def _has_group() -> bool:
    return bool(dist.is_available() and dist.is_initialized())


def _place(rank: int | None, world_size: int | None) -> tuple[int, int]:
    if rank is not None and world_size is not None:
        return rank, world_size
    if rank is not None or world_size is not None:
        raise ValueError("expected both rank and world_size, or neither")
    if _has_group():
        return dist.get_rank(), dist.get_world_size()
    if int(os.environ.get("WORLD_SIZE") or 1) > 1:
        raise ValueError("WORLD_SIZE names several ranks: call init_process_group first, or pass rank and world_size")
    return 0, 1


def _batch_count(plan: _Plan) -> int:
    schedule = Schedule(*plan)
    steps = schedule.steps()
    return steps - 1 if steps and not schedule.batch(steps - 1) else steps


def _strings(values: str | Iterable[str]) -> list[str]:
    return [values] if isinstance(values, str) else list(values)
