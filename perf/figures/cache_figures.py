"""The CPU time of read-through caches while a client reads a dataset for several epochs. `python perf/page caches` runs it.

Each cache has the first core. nginx and Traffic Server are tuned, and the others have their defaults. The origin
and the client share the last core.
"""

import contextlib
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
    "ranges of 64 KiB": Dataset("tables", scale(8, trial=1), scale(128, trial=8) * MIB, scale(6000, trial=40), 64 << 10),
    "4 KiB": Dataset("labels", scale(10_000, trial=40), 4096),
}


def epoch(cache: Cache, dataset: Dataset, scratch: pathlib.Path, settle: float = 0) -> dict[str, float]:
    """Microseconds of CPU time for each request, and the bytes from the disk for each byte that was sent."""
    def counters() -> tuple[float, int]:
        [read] = re.findall(r"^read_bytes: (\d+)", pathlib.Path(f"/proc/{cache.pid}/io").read_text(), re.M)
        # This is Linux's ID of another process's CPU clock.
        return time.clock_gettime(~cache.pid << 3 | 2), int(read)

    keys = [f"o{number:08}\n" for number in range(dataset.objects)]
    (scratch / "keys").write_text("".join(keys if dataset.ranges else random.sample(keys, len(keys))))
    count, size = dataset.ranges or dataset.objects, dataset.range_bytes or dataset.size
    mode = ["range", "--range-size", size] if dataset.ranges else ["get", "--order", "sequential"]
    before = counters()
    cache.load(dataset.bucket, *mode, "--size", dataset.size, "--names-from", scratch / "keys", "--operations", count, "-c", 32)
    # Downloads go on after their responses.
    time.sleep(settle)
    cpu, read = (now - then for now, then in zip(counters(), before, strict=True))
    os.sync()
    return {"us": cpu / count * 1e6, "disk": read / (count * size)}


def warm_free_memory() -> None:
    """The host of a virtual machine takes unused memory back, and the first cache to use it again would pay for that."""
    with mmap.mmap(-1, size := scale(2048, trial=1) * MIB, flags=mmap.MAP_PRIVATE) as memory:
        memory[:: mmap.PAGESIZE] = bytes(size // mmap.PAGESIZE)


def measure(cache: Cache, dataset: Dataset, origin: Origin, scratch: pathlib.Path) -> dict[str, list[dict[str, float]]]:
    def later_epoch() -> dict[str, float]:
        origin.reset()
        return epoch(cache, dataset, scratch) | {"origin": origin.counts()["bytes"] / (dataset.objects * dataset.size)}

    def later_epochs() -> list[dict[str, float]]:
        epochs = [later_epoch() for _ in range(2 + ROUNDS)][2:]
        # The last ranges of each connection differ from epoch to epoch, and a cache may read ahead of them.
        assert median(each["origin"] for each in epochs) <= 0.1, f"{cache.home.name} has not kept the dataset"
        return epochs

    warm_free_memory()
    cases = {"first": [epoch(cache, dataset, scratch, settle=1)]}
    cases["memory"] = later_epochs()
    if dataset.size > mmap.PAGESIZE:
        with cache.limited(PAGES_BYTES):
            # Weir looks at its limit once a second.
            time.sleep(1.5)
            cases["disk"] = later_epochs()
    return cases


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
    results: dict[str, dict[str, object]] = {name: {} for name in DATASETS}
    buckets = [each.bucket for each in DATASETS.values()]
    for name in os.environ.get("WEIR_CACHES", ",".join(cache_peers.STARTS)).split(","):
        with contextlib.ExitStack() as running:
            cache = cache_peers.start(name, running, tmp_path / name.replace(" ", "-"), origin.url, buckets)
            for title, dataset in DATASETS.items():
                results[title][name] = measure(cache, dataset, origin, tmp_path)
    save_result(results)
