"""The rate at which small files of sixteen writers reach an origin, with write-back and without. It runs only by name:

    pytest perf/figures/small_file_figures.py -s

docs/decisions/0092-write-back.md has the results.
"""

import time
from concurrent.futures import ThreadPoolExecutor

from harness.figures import say
from harness.gate import Gate
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS, weir
from harness.wire import once

WRITERS, FILES, ORIGIN_SECONDS = 16, 640, 0.05


def test_sixteen_writers(assemble, scratch):
    with minio(scratch) as url, Gate(url) as gate, ThreadPoolExecutor(WRITERS) as pool:
        direct(url).create_bucket(Bucket="small")
        node = assemble("small-files", hosts=3, mountpaths=1, origins=[gate.url], environment=ORIGIN_KEYS).nodes[0]
        weir(node.url, "cluster", "wait")
        weir(node.url, "cache", "set", "s3://small/back/", "--write-back")
        gate.delay = ORIGIN_SECONDS
        for turn, mode in enumerate(["through", "back"] * 2):
            began, keys = time.monotonic(), [f"/s3/small/{mode}/{turn}/{number}" for number in range(FILES)]
            assert set(pool.map(lambda key: once(node.port, "PUT", key, bytes(4096)).status, keys)) == {200}
            acknowledged = time.monotonic() - began
            weir(node.url, "flush", "s3://small")
            say(f"write-{mode}, arrived a second", FILES / (time.monotonic() - began))
            say(f"write-{mode}, acknowledged a second", FILES / acknowledged)
