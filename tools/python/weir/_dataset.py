"""A PyTorch dataset over objects or tar shards."""

import os
import uuid
import weakref
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import torch.utils.data

from weir import ChangedError, Client, _index, _prefetch
from weir._native import Index

# Bounds the temporary memory of `keys`, and its time without a check for Ctrl-C.
_KEYS_PER_CALL = 4096

# The datasets of this process, by their IDs.
_datasets: "weakref.WeakValueDictionary[int, Dataset]" = weakref.WeakValueDictionary()


class Dataset(torch.utils.data.Dataset[Any]):
    """The objects below some URIs, or the samples in them, pinned to the versions that were listed.

    A sample is a dict of `__key__`, `__url__`, and the `bytes` of each member under its extension, or of an object under `data`.

    Args:
        uris: Directories, objects, or templates such as `s3://data/train-{000..127}.tar`.
        shards: Whether the objects are tar or zip archives of samples, as in WebDataset.
        sort_members: Sorts the samples of each shard by key, instead of keeping their packed order.
        suffixes: Selects the objects whose keys end with one of these, in upper or lower case.
        transform: Converts each sample.
        client: By default `weir.Client()`.
        prefetch_bytes: The memory for prefetched samples, which the workers of a rank share.
        index_dir: A directory that keeps the listing for other hosts and later runs.
    """

    # The default is for pickles of release 0.6.0, which always sorted.
    _sorts_members = True
    # Whether a checkpoint has changed the order, and whether the program has asked for the order.
    _is_resorted = _has_told_keys = False

    def __init__(
        self,
        uris: str | Iterable[str],
        *,
        shards: bool = False,
        sort_members: bool = False,
        suffixes: str | Iterable[str] = (),
        transform: Callable[[dict[str, Any]], Any] | None = None,
        client: Client | None = None,
        prefetch_bytes: int = 32 << 20,
        index_dir: str | os.PathLike[str] | None = None,
    ) -> None:
        self.transform, self.prefetch_bytes, self._sorts_members = transform, prefetch_bytes, sort_members
        self._source = _index.Source(client or Client(), _strings(uris), shards, _strings(suffixes))
        self._index_dir = None if index_dir is None else Path(index_dir).absolute()
        self._index = self._list()
        if not self._index:
            raise ValueError(f"expected samples in {self._source.uris[:3]}, but found none")
        self._index.load_map(self._source.client)
        self._register()

    @property
    def fingerprint(self) -> str:
        """A digest of the names, versions and order of all samples."""
        return self._index.fingerprint

    def keys(self) -> list[str]:
        """The `__key__` of each sample, by index. It reads no sample."""
        indices, self._has_told_keys = range(len(self)), True
        return [key for start in indices[::_KEYS_PER_CALL] for key, *_ in self._index.describe(indices[start : start + _KEYS_PER_CALL])]

    def __len__(self) -> int:
        return len(self._index)

    def __getitem__(self, index: int) -> Any:
        return self._read([index])[0]

    def __getitems__(self, indices: list[int]) -> list[Any]:
        if type(self).__getitem__ is not Dataset.__getitem__:
            # Batching would bypass the code of the subclass.
            return [self[index] for index in indices]
        return self._read(list(indices))

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_index": _index.Handle.of(self._index), "_listing": self._listing.name}

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.__dict__.update(state)
        self._index = state["_index"].open() or self._list()
        self._expect(state["_index"].fingerprint, "the pickled dataset")
        self._register(state.get("_listing"))

    def _register(self, name: str | None = None) -> None:
        self._listing = _prefetch.Listing(name or uuid.uuid4().hex, self._index, self._source.client)
        _datasets[id(self)] = self

    def _list(self) -> Index:
        index = _index.saved(self._source, self._index_dir) if self._index_dir else _index.current(self._source)
        return _index.sorted_copy(self._source, index) if self._source.shards and self._sorts_members else index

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
        groups = _prefetch.take(self._listing, indices) or [self._index.read(self._source.client, indices)]
        return [result for samples in groups for result in self._transformed(samples)]


def resort_all() -> None:
    """Gives all datasets the order of release 0.6.0. A loader cannot see those in a wrapper, or with the other part of a split."""
    packed = [dataset for dataset in _datasets.values() if dataset._source.shards and not dataset._sorts_members]
    copies = [(dataset, _index.sorted_copy(dataset._source, dataset._index)) for dataset in packed]
    changes = [(dataset, index) for dataset, index in copies if index.fingerprint != dataset.fingerprint]
    if told := [dataset._source.uris[0] for dataset, _ in changes if dataset._has_told_keys]:
        raise ValueError(
            f"the checkpoint's run began with release 0.6.0 or earlier, which sorted the samples of each shard, but keys() has "
            f"returned those of {told[0]} in their packed order. Make the dataset with sort_members=True"
        )
    for dataset, index in changes:
        dataset._index, dataset._sorts_members, dataset._is_resorted = index, True, True
        dataset._register()


def is_any_resorted() -> bool:
    return any(dataset._is_resorted for dataset in _datasets.values())


def _strings(values: str | Iterable[str]) -> list[str]:
    return [values] if isinstance(values, str) else list(values)
