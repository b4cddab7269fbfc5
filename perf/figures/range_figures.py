"""Figures of partial objects. It runs only by name:

    pytest perf/figures/range_figures.py -s

The tests print their figures, and assert only counts and bytes. perf/reports/ranges has the results.

Aims: warm ranges reach 0.9 of the rate of a whole object, and epochs over twice the disk hit 35 %.
"""

import json
import os
import random
import shutil
import subprocess

import pytest
from harness import disks
from harness.data import MIB
from harness.figures import say, timed
from harness.node import binary
from harness.origin import Origin
from harness.readers import Read, together
from harness.tier import Tier, with_ttl
from harness.wire import once

pytestmark = pytest.mark.timeout(900)
ROUNDS = 5


@pytest.fixture
def origin():
    server = Origin()
    yield server
    server.stop()


def load(url, mode, prefix, *flags):
    command = [binary(), "load", mode, "--api", "s3", "--endpoint", url, "--bucket", "tier", "--name-prefix", prefix,
               "--quiet", "--json", "-"]
    report = json.loads(subprocess.run([*command, *map(str, flags)], capture_output=True, text=True, check=True).stdout)
    assert report["errors"] == 0, report
    return report


def test_warm_ranges(start, origin):
    """The partial object is one block longer than the part that is read, and lacks that block."""
    node, size = with_ttl(start("warm", mountpaths=1, origins=[origin.url], buffers=512)), 512 * MIB
    tier = Tier(node.port, origin, "tier")
    for state in ("whole", "partial"):
        tier.make(f"{state}/00000000", size + MIB, "seed")
    Read(node.port, "/s3/tier/whole/00000000")
    for at in reversed(range(0, size, 8 * MIB)):
        tier.read("partial/00000000", at, 8 * MIB, "seed")
    assert [tier.cached(f"{state}/00000000") for state in ("whole", "partial")] == ["whole", size]
    os.sync()
    with tier.counting() as seen:
        for range_size in ("4KiB", "64KiB", "1MiB", "8MiB"):
            def rate(state, range_size=range_size):
                report = load(node.url, "range", f"{state}/", "--names", 1, "--size", size, "--range-size", range_size,
                              "--connections", 16, "--duration", "2s", "--warmup", "1s")
                return report["requests_per_second"]

            say(f"warm ranges of {range_size}, partial to whole", [rate("partial") / rate("whole") for _ in range(ROUNDS)])
    assert seen["bytes"] == 0
    node.stop()
    shutil.rmtree(node.base)


def test_a_forward_reader_of_a_cold_object(start, origin):
    tier = Tier(start("forward", mountpaths=1, origins=[origin.url]).port, origin, "tier")
    tier.make("o", 256 * MIB)
    origin.set(delay_ms=50, conn=10e6)

    def forward(port, size):
        for at in range(0, size, MIB):
            assert once(port, "GET", "/tier/o", headers=[("Range", f"bytes={at}-{at + MIB - 1}")]).status == 206

    say("ranges of 1 MiB in order from the origin, MiB/s", 16 / timed(forward, origin.port, 16 * MIB))
    with tier.counting() as seen:
        say("the same cold through Weir, MiB/s", 256 / timed(forward, tier.port, 256 * MIB))
    say("GETs at the origin", seen["gets"])
    assert seen["bytes"] == 256 * MIB


@pytest.mark.root
@pytest.mark.parametrize(("gib", "size", "step"), [(1, MIB, 8 * MIB), (1, 4 * MIB, 2 * MIB), (1, 24 * MIB, 8 * MIB),
                                                   (8, 24 * MIB, 8 * MIB)])
def test_epochs_over_twice_the_tier(start, origin, tmp_path, gib, size, step):
    """Four readers take whole objects in ranges of `step` bytes. The disk has `gib` GiB, in memory."""
    with disks.memory(tmp_path / "disk", f"{gib}g") as disk:
        node, count = start("epochs", mountpath_dirs=[disk], origins=[origin.url]), gib * 2048 * MIB // size
        tier, names = Tier(node.port, origin, "tier"), [f"o{n:08}" for n in range(count)]
        origin.make("tier", "o", size, count=count, etag="e")

        def read(names):
            for name in names:
                for at in range(0, size, step):
                    assert tier.s3("GET", name, Range=f"bytes={at}-{at + step - 1}").status == 206

        for epoch in (1, 2, 3):
            random.Random(epoch).shuffle(names)
            with tier.counting() as seen:
                together([lambda n=n: read(names[n::4]) for n in range(4)])
            say(f"{gib} GiB, objects of {size >> 20} MiB, hits of epoch {epoch} in percent", 100 - 100 * seen["bytes"] / (count * size))
        node.stop()
