"""Looks through PyTorch's `Subset` and `ConcatDataset` to the datasets of Weir in them. Any other dataset is opaque."""

import bisect
import functools
import hashlib
import operator
import statistics
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from torch.utils.data import ConcatDataset, Subset

from weir import _prefetch
from weir._dataset import Dataset, is_any_resorted, resort_all

# The samples of a listing that tell their mean size, and those by which a moved copy is recognized.
SIZE_PROBES, CONTENT_PROBES = 32, 1024
# The least that a prefetch charges for a sample, in bytes.
SAMPLE_OVERHEAD_BYTES = 1024


class Layout:
    """A map-style dataset, as a loader needs to know it."""

    def __init__(self, dataset: Any) -> None:
        self._dataset, self._leaves = dataset, list(_leaves(dataset))

    @functools.cached_property
    def fingerprint(self) -> str:
        """A digest of the names, versions and order of all samples."""
        if isinstance(self._dataset, Dataset):
            return self._dataset.fingerprint
        return _digest(_describe(self._dataset, lambda leaf: leaf.fingerprint, _selection))

    @functools.cached_property
    def content(self) -> str:
        """A digest of file names and sizes, which a copy in another directory or bucket shares."""

        def names(leaf: Dataset) -> object:
            return len(leaf), [(_base(key), _base(uri), size) for key, uri, size in _probe(leaf, CONTENT_PROBES)]

        return _digest(_describe(self._dataset, lambda leaf: _digest(names(leaf)), _selection))

    @functools.cached_property
    def location(self) -> str:
        """A digest of the arguments, which stays if objects change."""
        return _digest(_describe(self._dataset, lambda leaf: leaf._source[1:], len))

    def order_state(self) -> dict[str, Any]:
        """The part of a loader's state that `restore_order` needs."""
        return {"sort_members": is_any_resorted()}

    def restore_order(self, state: Mapping[str, Any]) -> None:
        """A run that began with release 0.6.0 keeps that release's order of samples through all its checkpoints."""
        if state.get("sort_members", True):
            resort_all()
            for cached in "fingerprint", "content":
                vars(self).pop(cached, None)

    def with_hints(self, batches: Iterable[Any], workers: int, *, is_divided: bool = False) -> Iterator[Any]:
        if not self._leaves:
            return iter(batches)
        budget = max(leaf.prefetch_bytes for leaf in self._leaves)
        # With twice the budget announced, the prefetch can fill each of its requests.
        ahead = int(2 * budget / (self._mean_bytes + SAMPLE_OVERHEAD_BYTES))
        return _prefetch.with_hints(batches, self._locate, budget=budget, samples_ahead=ahead, workers=workers, is_divided=is_divided)

    @functools.cached_property
    def _mean_bytes(self) -> float:
        leaves = self._leaves[:: len(self._leaves) // SIZE_PROBES + 1]
        return statistics.fmean(size for leaf in leaves for *_, size in _probe(leaf, SIZE_PROBES))

    def _locate(self, indices: list[int]) -> _prefetch.Runs:
        try:
            return list(self._runs(self._dataset, indices))
        except (TypeError, LookupError):
            # The dataset itself accepts or refuses these indices.
            return []

    def _runs(self, dataset: Any, indices: list[int]) -> Iterator[tuple[str, list[int]]]:
        if isinstance(dataset, Dataset):
            # A prefetch has one client, so it serves only the datasets of one cluster and user.
            is_served = dataset._source.client._identity == self._leaves[0]._source.client._identity
            numbers = list(map(operator.index, indices))
            if is_served and numbers and 0 <= min(numbers) and max(numbers) < len(dataset._index):
                yield dataset._listing.name, numbers
        elif _acts_as(dataset, Subset):
            yield from self._runs(dataset.dataset, [dataset.indices[index] for index in indices])
        elif _acts_as(dataset, ConcatDataset):
            for index in indices:
                at = bisect.bisect_right(dataset.cumulative_sizes, index)
                yield from self._runs(dataset.datasets[at], [index - (dataset.cumulative_sizes[at - 1] if at else 0)])


def _acts_as(dataset: Any, kind: Any) -> bool:
    return getattr(type(dataset), "__getitem__", None) is kind.__getitem__


def _leaves(dataset: Any) -> Iterator[Dataset]:
    if isinstance(dataset, Dataset):
        yield dataset
    elif _acts_as(dataset, Subset):
        yield from _leaves(dataset.dataset)
    elif _acts_as(dataset, ConcatDataset):
        for part in dataset.datasets:
            yield from _leaves(part)


def _describe(dataset: Any, of_leaf: Callable[[Dataset], object], of_subset: Callable[[Any], object]) -> object:
    if isinstance(dataset, Dataset):
        return of_leaf(dataset)
    if _acts_as(dataset, Subset):
        return _describe(dataset.dataset, of_leaf, of_subset), of_subset(dataset)
    if _acts_as(dataset, ConcatDataset):
        return [_describe(part, of_leaf, of_subset) for part in dataset.datasets]
    return len(dataset)


def _selection(subset: Any) -> str:
    return _digest(list(map(int, subset.indices.tolist() if hasattr(subset.indices, "tolist") else subset.indices)))


def _probe(leaf: Dataset, count: int) -> list[tuple[str, str, int]]:
    samples = len(leaf._index)
    return leaf._index.describe(range(0, samples, samples // count + 1))


def _base(path: str) -> str:
    return path.rpartition("/")[2]


def _digest(value: object) -> str:
    return hashlib.sha256(repr(value).encode()).hexdigest()[:16]
