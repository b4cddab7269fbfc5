"""A prefix of a million names and a shard of 10 GiB cost one page of requests and of memory. The node needs no login."""

import asyncio
import threading

import contents
import pytest
from harness import origin as s3
from harness.data import MIB, SHORT
from harness.node import Node
from playwright.sync_api import expect

NAMES = 2_500 if SHORT else 1_000_000
SAMPLE_BYTES, SHARD_BYTES = 128 << 10, 10 << 30
HEAP_BYTES_MAX = 32 * MIB


class Shard:
    """An object of the origin: a tar whose samples are made when they are read."""

    size, etag, version, crc32 = SHARD_BYTES, "shard", None, None
    image = contents.png(1).ljust(SAMPLE_BYTES - 3 * 512, b"\0")

    def bytes(self, at, length):
        numbers = range(at // SAMPLE_BYTES, (at + length - 1) // SAMPLE_BYTES + 1)
        samples = (contents.tar({f"{n:06}.cls": b"%d" % n, f"{n:06}.png": self.image})[:SAMPLE_BYTES] for n in numbers)
        return b"".join(samples)[at % SAMPLE_BYTES :][:length]


@pytest.fixture(scope="module")
def far():
    """The state of an origin in this process, which can therefore hold a `Shard`."""
    state, loop = s3.State(), asyncio.new_event_loop()
    state.buckets["huge"] = s3.Names({"shard.tar": Shard()})
    state.buckets["huge"].update(dict.fromkeys((f"many/{n:07}" for n in range(NAMES)), s3.Object(1024, "seed")))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    listening = asyncio.start_server(lambda *streams: s3.serve_connection(state, *streams), "127.0.0.1", 0)
    server = asyncio.run_coroutine_threadsafe(listening, loop).result()
    state.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    yield state
    loop.call_soon_threadsafe(server.close)


@pytest.fixture(scope="module")
def node(far, tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("open"), origins=[far.url])
    node.start()
    yield node
    node.stop()


def held_bytes(console):
    """The memory of the page's scripts with their buffers, after a collection."""
    debugger = console.page.context.new_cdp_session(console.page)
    debugger.send("HeapProfiler.collectGarbage")
    usage = debugger.send("Runtime.getHeapUsage")
    return usage["usedSize"] + usage["backingStorageSize"]


def test_a_huge_prefix_opens_with_one_page(visit, node, far):
    console = visit(f"{node.url}/#folder/s3://huge/many/")
    expect(console.page.get_by_role("banner")).to_contain_text("No login needed")
    console.expect_names([f"{n:07}" for n in range(100)])
    expect(console.main).to_contain_text("0 of more than 1,000 objects")
    assert console.requests.count("/v1/entries") == 1 and far.lists <= 3
    console.click("Next")
    expect(console.main).to_contain_text("Page 2")
    console.page.reload()
    console.expect_names([f"{n:07}" for n in range(100, 200)])
    console.page.get_by_label("Filter by prefix").fill(f"{NAMES - 1:07}")
    console.expect_names([f"{NAMES - 1:07}"])
    print(f"{NAMES} names: {far.lists} listings at the origin, {held_bytes(console)} bytes in the page")
    assert far.lists <= 8 and held_bytes(console) < HEAP_BYTES_MAX
    console.click("Count all at the origin")
    expect(console.main).to_contain_text(f"0 of {NAMES:,} objects", timeout=1_800_000)


def test_a_huge_shard_opens_with_one_page(visit, node, far):
    console = visit(f"{node.url}/#object/s3://huge/shard.tar")
    tiles = console.main.locator(".gallery li")
    expect(tiles.locator("img")).to_have_count(24)
    expect(console.main).to_contain_text("10 GiB")
    reads = console.requests.count("/v1/objects/huge/shard.tar")
    assert reads <= 8
    for page in (1, 2, 3):
        console.click("Next")
        expect(tiles.last.locator(".caption")).to_have_text(str(24 * page + 23))
    print(f"{reads} reads for the first page; after four, {far.sent} bytes from the origin and {held_bytes(console)} in the page")
    assert far.sent < SHARD_BYTES // 50 and held_bytes(console) < HEAP_BYTES_MAX
