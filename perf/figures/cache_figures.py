"""The CPU time of read-through caches while a client reads a dataset for several epochs. `python perf/page caches` runs it.

Each cache has the first core. nginx and Traffic Server are tuned, and the others have their defaults. The origin
and the client share the last core. The caches take turns, so that a slow minute of the host slows all of them.
"""

import collections
import contextlib
import itertools
import mmap
import os
import pathlib
import random
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from statistics import median

import cache_peers
import pytest
from cache_peers import CLIENT_CPU, Cache
from harness.data import MIB
from harness.figures import save_result, scale
from harness.origin import Origin

ROUNDS = scale(3, trial=1)
# For the epochs from the disk, a cache has this much memory beside that of its processes.
PAGES_BYTES = 128 * MIB

# The figures of each round, by case.
Cases = dict[str, list[dict[str, float]]]


@dataclass(frozen=True)
class Dataset:
    bucket: str
    objects: int
    size: int
    # The number and length of random ranges, if the objects are not read whole.
    ranges: int = 0
    range_bytes: int = 0


DATASETS = {
    "110 KB": Dataset("samples", scale(8000, trial=40), 110_000),
    "8 MiB": Dataset("shards", scale(128, trial=2), 8 * MIB),
    "ranges of 64 KiB": Dataset("tables", scale(9, trial=1), scale(128, trial=8) * MIB, scale(6000, trial=40), 64 << 10),
    "4 KiB": Dataset("labels", scale(10_000, trial=40), 4096),
}


def read(cache: Cache, dataset: Dataset, parts: list[list[str]], scratch: pathlib.Path, settle: float = 0) -> dict[str, float]:
    """Microseconds of CPU time for each request, and the bytes from the disk for each byte that was sent."""
    def counters() -> tuple[float, int]:
        [from_disk] = re.findall(r"^read_bytes: (\d+)", pathlib.Path(f"/proc/{cache.pid}/io").read_text(), re.M)
        # This is Linux's ID of another process's CPU clock.
        return time.clock_gettime(~cache.pid << 3 | 2), int(from_disk)

    mode = ["range", "--range-size", dataset.range_bytes] if dataset.ranges else ["get", "--order", "sequential"]
    before, count = counters(), 0
    for keys in parts:
        (scratch / "keys").write_text("".join(keys if dataset.ranges else random.sample(keys, len(keys))))
        count += (operations := dataset.ranges // ROUNDS or len(keys))
        cache.load(dataset.bucket, *mode, "--size", dataset.size, "--names-from", scratch / "keys", "--operations", operations, "-c", 32)
    # Downloads go on after their responses.
    time.sleep(settle)
    cpu, from_disk = (now - then for now, then in zip(counters(), before, strict=True))
    os.sync()
    return {"us": cpu / count * 1e6, "disk": from_disk / (count * (dataset.range_bytes or dataset.size))}


def warm_free_memory() -> None:
    """The host of a virtual machine takes unused memory back, and the first cache to use it again would pay for that."""
    with mmap.mmap(-1, size := scale(1024, trial=1) * MIB, flags=mmap.MAP_PRIVATE) as memory:
        memory[:: mmap.PAGESIZE] = bytes(size // mmap.PAGESIZE)


def measure(caches: dict[str, Cache], dataset: Dataset, origin: Origin, scratch: pathlib.Path) -> dict[str, Cases]:
    keys = [f"o{number:08}\n" for number in range(dataset.objects)]
    parts = [keys[first::ROUNDS] for first in range(ROUNDS)]
    results: dict[str, Cases] = {name: collections.defaultdict(list) for name in caches}

    def later_epochs(case: str) -> None:
        for _, (name, cache) in itertools.product(range(2 + ROUNDS), caches.items()):
            origin.reset()
            # The same keys get the same ranges as in the first epoch.
            figures = read(cache, dataset, parts if dataset.ranges else [keys], scratch)
            results[name][case].append(figures | {"origin": origin.counts()["bytes"] / (dataset.objects * dataset.size)})
        for name, cases in results.items():
            del cases[case][:-ROUNDS]
            # The last ranges of each connection differ from epoch to epoch, and a cache may read ahead of them.
            assert median(each["origin"] for each in cases[case]) <= 0.1, f"{name} has not kept the dataset"

    for part, (name, cache) in itertools.product(parts, caches.items()):
        warm_free_memory()
        results[name]["first"].append(read(cache, dataset, [part], scratch, settle=0.5))
    later_epochs("memory")
    if dataset.size > mmap.PAGESIZE:
        for cache in caches.values():
            cache.limit(PAGES_BYTES)
        # Weir looks at its limit once a second.
        time.sleep(1.5)
        later_epochs("disk")
    return results


@pytest.fixture
def origin() -> Iterator[Origin]:
    server = Origin()
    os.sched_setaffinity(server.process.pid, {int(CLIENT_CPU)})
    for dataset in DATASETS.values():
        server.make(dataset.bucket, "o", dataset.size, count=dataset.objects, etag="e-1")
    yield server
    server.stop()


@pytest.mark.timeout(1500)
def test_epochs(origin: Origin, tmp_path: pathlib.Path) -> None:
    results, names = {}, os.environ.get("WEIR_CACHES", ",".join(cache_peers.STARTS)).split(",")
    for title, dataset in DATASETS.items():
        with contextlib.ExitStack() as running:
            caches = {name: cache_peers.start(name, running, tmp_path / name.replace(" ", "-"), origin.url, [dataset.bucket])
                      for name in names}
            results[title] = measure(caches, dataset, origin, tmp_path)
    save_result(results)
