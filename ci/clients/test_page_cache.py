"""Which reads bring a large object into the page cache."""

import subprocess

import pytest
from harness import data
from harness.files import found
from harness.programs import program
from harness.wire import once

SIZE = 3 * data.MIB + 200_000
RANGES = [("GET", [("Range", f"bytes={start}-{start + data.MIB - 1}")]) for start in range(0, SIZE, data.MIB)]
WAYS = {"whole": [("GET", [])], "after-a-head": [("HEAD", []), ("GET", [])], "in-ranges": [("HEAD", []), *RANGES]}


def cached_bytes(path):
    return int(subprocess.run([program("fincore"), "-bno", "RES", path], check=True, capture_output=True, text=True).stdout)


@pytest.mark.parametrize("way", WAYS)
def test_only_the_second_read_of_the_same_bytes_takes_pages(start, way):
    node, content = start("pages", mountpaths=1, shards=1), data.content(way, SIZE)
    assert [once(node.port, "PUT", *what).status for what in (("/data", b""), ("/data/o", content))] == [200, 200]
    (path,) = found(node.mountpaths, "@ais/data/%ob/o")
    subprocess.run(["dd", f"of={path}", "oflag=nocache", "conv=notrunc,fdatasync", "count=0", "status=none"], check=True)
    assert cached_bytes(path) == 0
    for is_cached in (False, True):
        assert b"".join(once(node.port, method, "/data/o", headers=fields).body for method, fields in WAYS[way]) == content
        assert min(cached_bytes(path), SIZE) == (SIZE if is_cached else 0)
