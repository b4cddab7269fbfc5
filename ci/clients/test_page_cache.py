"""Which reads bring a large object into the page cache."""

import http.client
import io
import subprocess
import tarfile

import pytest
from harness import data
from harness.files import found
from harness.losses import until
from harness.programs import program
from harness.wire import once

SIZE = 3 * data.MIB + 200_000
RANGES = [("GET", [("Range", f"bytes={start}-{start + data.MIB - 1}")]) for start in range(0, SIZE, data.MIB)]
WAYS = {"whole": [("GET", [])], "after-a-head": [("HEAD", []), ("GET", [])], "in-ranges": [("HEAD", []), *RANGES]}


def cached_bytes(path):
    return int(subprocess.run([program("fincore"), "-bno", "RES", path], check=True, capture_output=True, text=True).stdout)


def drop_pages(path):
    def is_dropped():
        subprocess.run(["dd", f"of={path}", "oflag=nocache", "conv=notrunc,fdatasync", "count=0", "status=none"], check=True)
        return cached_bytes(path) == 0

    # A socket holds the pages that it has sent until they are acknowledged.
    until("the kernel drops the pages", is_dropped, 10)


def stored(node, name, content):
    """Writes an object, and returns its file, of which the page cache has nothing."""
    assert [once(node.port, "PUT", *what).status for what in (("/data", b""), (f"/data/{name}", content))] == [200, 200]
    (path,) = found(node.mountpaths, f"@ais/data/%ob/{name}")
    drop_pages(path)
    return path


def test_an_epoch_over_the_members_of_a_shard_takes_no_pages(start):
    samples, shard = {f"{number}.jpg": data.content(number, 112 << 10) for number in range(30)}, io.BytesIO()
    with tarfile.open(fileobj=shard, mode="w") as tar:
        for name, content in samples.items():
            info = tarfile.TarInfo(name)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    node = start("members", mountpaths=1, shards=1)
    path = stored(node, "s.tar", shard.getvalue())
    for is_cached in (False, True):
        assert all(once(node.port, "GET", f"/v1/objects/data/s.tar?archpath={name}").body == samples[name] for name in samples)
        assert (cached_bytes(path) >= 30 * 112 << 10) if is_cached else cached_bytes(path) == 0


@pytest.mark.parametrize("way", WAYS)
def test_only_the_second_read_of_the_same_bytes_takes_pages(start, way):
    node, content = start("pages", mountpaths=1, shards=1), data.content(way, SIZE)
    path = stored(node, "o", content)
    for is_cached in (False, True):
        assert b"".join(once(node.port, method, "/data/o", headers=fields).body for method, fields in WAYS[way]) == content
        assert min(cached_bytes(path), SIZE) == (SIZE if is_cached else 0)


def test_any_shard_knows_a_second_read_and_lost_pages_return(start):
    node, content = start("shards", mountpaths=1, shards=8), data.content("o", SIZE)
    path, connections = stored(node, "o", content), []
    for _ in range(2):
        for is_cached in (False, True, True):
            # An open connection makes the next one go to another shard.
            connections.append(http.client.HTTPConnection("127.0.0.1", node.port))
            connections[-1].request("GET", "/data/o")
            assert connections[-1].getresponse().read() == content
            assert min(cached_bytes(path), SIZE) == (SIZE if is_cached else 0)
        drop_pages(path)
