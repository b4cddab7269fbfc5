"""A PyTorch dataset over objects or tar shards, and a loader that shuffles, prefetches and resumes it."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import torch.utils.data
from torch.utils.data._utils.collate import default_collate_fn_map

from weir import Buffer, ChangedError
from weir._dataset import Dataset
from weir._sampler import Batches, OtherOrder, Sampler

__all__ = ["DataLoader", "Dataset"]

# PyTorch's registry for the types of libraries. The buffers of a client stay in a list, as bytes do.
default_collate_fn_map[Buffer] = lambda batch, **_: batch


class DataLoader(torch.utils.data.DataLoader[Any]):
    """PyTorch's loader, with prefetch and a state. Its own sampler gives each sample to exactly one rank in each epoch.

    Args:
        dataset: A `Dataset`, a `Subset` or `ConcatDataset` of them, or any other map-style dataset, which gets no prefetch.
        batch_size: Samples of one rank in a step. The last two batches may be smaller.
        shuffle: Whether each epoch is a permutation of all samples, determined by `seed` and the epoch.
        sampler, batch_sampler: Another order, as in PyTorch. It decides about ranks and epochs itself.
        seed: By default one number that the constructor draws from `generator`, or else 0. All ranks need the same.
        drop_last: Leaves out the samples that do not fill a step of all ranks.
        uneven: Lets some ranks end one step early if too few samples remain, instead of raising `ValueError`.
        rank, world_size: The place among the data-parallel ranks. By default those of `torch.distributed` at the first batch.
            A job with subgroups of ranks, as for tensor parallelism, must pass them.
        fingerprint: The expected `Dataset.fingerprint`. With `rank` and `world_size`, it replaces the comparison among ranks.
        strict: Whether `load_state_dict` refuses the state of a dataset that has changed.
        options: Other arguments of `torch.utils.data.DataLoader`, such as `num_workers` and `collate_fn`.
    """

    def __init__(
        self,
        dataset: Any,
        batch_size: int = 1,
        shuffle: bool | None = False,
        sampler: Iterable[Any] | None = None,
        batch_sampler: Iterable[Any] | None = None,
        *,
        seed: int | None = None,
        drop_last: bool = False,
        uneven: bool = False,
        rank: int | None = None,
        world_size: int | None = None,
        fingerprint: str | None = None,
        strict: bool = True,
        **options: Any,
    ) -> None:
        if isinstance(dataset, torch.utils.data.IterableDataset) or batch_size is None:
            raise TypeError("expected a map-style dataset and a batch size; otherwise use PyTorch's own DataLoader")
        if not options.get("in_order", True):
            raise ValueError("in_order=False would make a resume repeat and skip samples")
        self._order: Sampler | OtherOrder
        if sampler is None and batch_sampler is None:
            place, compares = _place(rank, world_size), fingerprint is None
            if shuffle and seed is None and (generator := options.get("generator")) is not None:
                # Programs often give each rank another generator, for its workers. Only the comparison notices that.
                seed, compares = int(torch.empty((), dtype=torch.int64, device=generator.device).random_(generator=generator)), True
            own = Sampler(dataset, (batch_size, drop_last), (seed or 0) if shuffle else None, place, uneven=uneven, compares=compares)
            super().__init__(dataset, batch_sampler=Batches(own, batch_size, drop_last), **options)
            # PyTorch hides these behind a batch sampler, but frameworks read them.
            self.__dict__.update(sampler=own, batch_size=batch_size, drop_last=drop_last, _order=own)
            # Lightning would repeat an assignment on the sampler that it rebuilds.
            self.batch_sampler.__dict__.update(workers=self.num_workers)
        else:
            # Lightning repeats all arguments when it rebuilds a loader around that loader's own order.
            is_rebuilt = isinstance(batch_sampler, Batches) or isinstance(getattr(batch_sampler, "sampler", None), Sampler)
            if not is_rebuilt and (uneven or (seed, rank, world_size) != (None, None, None)):
                raise ValueError("seed, uneven, rank and world_size have no effect on a sampler or batch_sampler: give them to the sampler")
            super().__init__(dataset, batch_size, shuffle, sampler, batch_sampler, drop_last=drop_last, **options)
            self._order = OtherOrder(dataset, self.batch_sampler)
        self._feed, self._strict = _Feed(), strict
        if fingerprint is not None and fingerprint != self._order.layout.fingerprint:
            raise ChangedError(f"the dataset has the fingerprint {self._order.layout.fingerprint}, but the loader expects {fingerprint}")

    @property
    def epoch(self) -> int:
        """The current epoch. Each pass, complete or not, has its own."""
        return self._order.epoch

    def set_epoch(self, epoch: int) -> None:
        """Selects the epoch of the next pass. A loaded position in that epoch stays."""
        self._order.select(epoch)

    def state_dict(self) -> dict[str, Any]:
        """The job's position after the batches that the loop has received."""
        return self._order.state_dict()

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Makes the next pass continue from `state`. The loader's own sampler allows any batch size and number of ranks."""
        self._order.load_state_dict(state, strict=self._strict)
        if state.get("sort_members", True):
            # Persistent workers have their own copies of the dataset, in its previous order.
            self._iterator = None

    def __len__(self) -> int:
        """This rank's batches in a whole epoch."""
        return len(self.batch_sampler)

    def __iter__(self) -> Iterator[Any]:  # type: ignore[override, unused-ignore]
        # The pass begins at its first batch. Until then, a framework may set the epoch or make its process group.
        self._order.has_iterator = True
        return _Pass(self._order.run(self._load), self)

    @property
    def _index_sampler(self) -> "_Feed":
        return self._feed

    def _load(self, indices: Iterable[Any]) -> Iterator[Any]:
        self._feed.batches = own = self._order.layout.with_hints(indices, self.num_workers)
        batches: Any = super().__iter__()
        try:
            for batch in batches:
                yield batch
                if self.persistent_workers and self._feed.batches is not own:
                    raise RuntimeError("this iterator is stale: the loader's persistent workers have begun another pass")
        except Exception:
            # A worker's error leaves the iterator in a reference cycle. Its workers would run until the next garbage
            # collection, and the workers of a retry would inherit it and run its finalizer.
            if self.num_workers and not self.persistent_workers:
                batches._shutdown_workers()
            raise
        finally:
            if self._feed.batches is own:
                self._feed.batches = iter(())


class _Feed:
    """Gives PyTorch's iterator, which persistent workers keep, the indices of the present pass."""

    def __init__(self) -> None:
        self.batches: Iterator[Any] = iter(())

    def __iter__(self) -> Iterator[Any]:
        return self.batches

    def __reduce__(self) -> tuple[Any, ...]:
        return _Feed, ()


class _Pass(Iterator[Any]):
    """A generator ends at its first error. A loop that skips bad batches would take that for the end of the epoch."""

    def __init__(self, batches: Iterator[Any], loader: DataLoader) -> None:
        self._batches, self._loader, self._failure = batches, loader, ""

    def __len__(self) -> int:
        return len(self._loader)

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


def _place(rank: int | None, world_size: int | None) -> tuple[int, int] | None:
    if rank is None and world_size is None:
        return None
    if rank is None or world_size is None or not 0 <= rank < world_size:
        raise ValueError(f"expected both rank and world_size with 0 <= rank < world_size, or neither, got {rank} and {world_size}")
    return rank, world_size
