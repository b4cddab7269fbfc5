"""The time of one GET by size and by the origin's distance: at the origin, as a revalidated hit, and as an immutable one.

`python perf/page revalidation` runs it.
"""

import contextlib
import pathlib
import time

from harness import data
from harness.figures import save_result, scale
from harness.node import Node, weir
from harness.origin import Origin
from harness.wire import once
from obstore.store import S3Store

CONNECTION_RATE, DISTANCES_MS, READS = 90_000_000, (2, 10, 50), scale(11, trial=1)
SIZES = {"4 KiB": 4 << 10, "256 KiB": 256 << 10, "1 MiB": data.MIB, "4 MiB": 4 * data.MIB, "16 MiB": 16 * data.MIB}


def milliseconds(url: str, bucket: str, size: int) -> list[float]:
    """The first reads open the connection and fill the cache."""
    store = S3Store(bucket, endpoint=url, region="us-east-1", skip_signature=True, client_options={"allow_http": True})

    def read() -> float:
        began = time.perf_counter()
        assert sum(map(len, store.get(str(size)).stream(min_chunk_size=data.MIB))) == size
        return (time.perf_counter() - began) * 1000

    return [read() for _ in range(3 + READS)][3:]


def test_one_read_at_a_time(tmp_path: pathlib.Path) -> None:
    with contextlib.ExitStack() as undo:
        origin = Origin()
        undo.callback(origin.stop)
        for bucket in "default", "immutable":
            origin.make(bucket)
            for size in SIZES.values():
                assert once(origin.port, "PUT", f"/{bucket}/{size}", body=data.content(bucket, size)).status == 200
        node = Node(tmp_path, mountpaths=1, shards=1, buffers=256, origins=[origin.url])
        undo.callback(node.stop)
        node.start()
        weir(node.url, "cache", "set", "s3://immutable", "--immutable")
        ways = {"origin": (origin.url, "default"), "default": (node.url, "default"), "immutable": (node.url, "immutable")}
        result = {}
        for distance in DISTANCES_MS:
            origin.set(conn=CONNECTION_RATE, far_ms=distance)
            result[distance] = {name: {way: milliseconds(*at, size) for way, at in ways.items()} for name, size in SIZES.items()}
        save_result(result)
