"""Figures of protected buckets, each beside the same work without protection or without a loss. It runs only by name:

    pytest perf/figures/protection_figures.py -s

The tests print their figures, and assert only counts and bytes. perf/reports/protection has the results.

Aims: failover within 6 s. Beside no protection, a small PUT takes 2.2 times as long, and a large one with slices reaches 0.34 of
the rate with 200 MiB more memory. A degraded GET has 3 times the time to the first byte and half the rate. A repair fetches 1 MiB
per damaged block. A rebuild takes 2 minutes per million objects, at 0.8 of the rate of PUTs and 1.5 times the p99 of GETs. A join
writes 1.1 times its share, and a target catches up on 100,000 PUTs within 60 s.
"""

import json
import subprocess
import threading
import time

import pytest
from harness.data import MIB, content
from harness.figures import say, timed
from harness.losses import Losses, until
from harness.node import binary
from harness.readers import Read
from harness.wire import metric, once

pytestmark = pytest.mark.timeout(1800)
GIB = 1 << 30
ROUNDS = 3


def load(cluster, mode, bucket, size, connections, *more):
    """The report of `weir load`."""
    command = [binary(), "load", mode, "--api", "ais", "--endpoint", cluster.url, "--bucket", bucket, "--size", size,
               "--connections", connections, "--quiet", "--timeout", "300s", "--json", "-", *more]
    report = json.loads(subprocess.run(list(map(str, command)), capture_output=True, text=True, check=True).stdout)
    assert report["errors"] == 0, report
    return report


def fill(cluster, size, count, connections=32, bucket="b"):
    return load(cluster, "put", bucket, size, connections, "--names", count, "--operations", count, "--order", "sequential")


def owned(cluster, target, count):
    names = (f"o{number}" for number in range(100_000) if cluster.owner(f"o{number}") is target)
    return [next(names) for _ in range(count)]


@pytest.mark.parametrize("scheme", ["2 copies", "4+2"])
def test_time_until_names_are_served_again(scratch, scheme):
    times, stalls = [], []
    with Losses(scratch("again"), scheme) as cluster:
        for lost in cluster.targets[:ROUNDS]:
            (name,), has_ended, answers = owned(cluster, lost, 1), threading.Event(), []
            others = owned(cluster, next(target for target in cluster.targets if target is not lost), 20)

            def use_other_names(others=others, has_ended=has_ended, answers=answers):
                while not has_ended.is_set():
                    for other, (method, body) in ((o, r) for o in others for r in (("PUT", b"x"), ("GET", None))):
                        begin = time.monotonic()
                        answers.append((once(cluster.gateway, method, f"/s3/b/{other}", body).status, time.monotonic() - begin))

            cluster.must("PUT", f"/s3/b/{name}", content(1, MIB))
            client = threading.Thread(target=use_other_names)
            client.start()
            begin = time.monotonic()
            ids = cluster.erase([lost])
            assert cluster.must("GET", f"/s3/b/{name}").body == content(1, MIB)
            cluster.must("PUT", f"/s3/b/{name}", b"new")
            times.append(time.monotonic() - begin)
            has_ended.set()
            client.join()
            assert {status for status, _ in answers} == {200}
            stalls.append(max(seconds for _, seconds in answers))
            cluster.give_up(ids)
            cluster.bring_back([lost])
    say(f"{scheme}: seconds from a kill until a name is read and written", times)
    say(f"{scheme}: longest request for another name meanwhile", stalls)


@pytest.mark.parametrize("scheme", ["2 copies", "4+2"])
def test_first_reads_after_a_loss(scratch, scheme):
    with Losses(scratch("degraded"), scheme) as cluster:
        lost, size = cluster.targets[0], 64 * MIB
        probe, *names = owned(cluster, lost, 10)
        for name in names:
            cluster.must("PUT", f"/s3/b/{name}", content(1, size))
        whole = [Read(cluster.gateway, f"/s3/b/{name}", size=size) for name in names]
        cluster.erase([lost])
        cluster.ask("GET", f"/s3/b/{probe}")
        first, later = ([Read(cluster.gateway, f"/s3/b/{name}", size=size) for name in names] for _ in range(2))
        for name in names:
            Read(cluster.gateway, f"/s3/b/{name}", 1, size)
    for reads, when in ((whole, "before"), (first, "in the first read after"), (later, "in later reads after")):
        say(f"{scheme}: first byte of 64 MiB {when} the loss, ms", (read.first * 1000 for read in reads))
        say(f"{scheme}: MiB/s {when} the loss", (64 / read.last for read in reads))


@pytest.mark.parametrize("scheme", ["2 copies", "4+2"])
def test_a_damaged_block(scratch, scheme):
    with Losses(scratch("damaged"), scheme) as cluster:
        cluster.must("PUT", "/s3/b/o", content(1, 64 * MIB))
        owner = cluster.owner("o")
        path = owner.mountpaths[0] / "@ais/b/%ob/o"
        with open(path, "r+b") as file:
            file.seek(40 * MIB)
            file.write(b"rotten")

        def sent():
            return sum(metric(target.port, "weir_sent_bytes_total") for target in cluster.targets if target is not owner)

        before = sent()
        Read(owner.port, "/s3/b/o", 1, 64 * MIB)
        until("the file is repaired", lambda: path.read_bytes() == content(1, 64 * MIB))
        say(f"{scheme}: MiB from other targets for a damaged block", (sent() - before) / MIB)


@pytest.mark.parametrize(("scheme", "size", "connections"), [("2 copies", 4096, 1), ("2 copies", 64 * MIB, 4), ("4+2", 64 * MIB, 4)])
def test_cost_of_a_put(scratch, scheme, size, connections):
    with Losses(scratch("cost"), scheme) as cluster:
        cluster.create("plain")
        count = 2000 if size < MIB else 16
        pairs = [[fill(cluster, size, count, connections, bucket) for bucket in ("plain", "b")] for _ in range(ROUNDS)]
    say(f"{scheme}, {size >> 10} KiB: p50 relative to no protection", (p50(b) / p50(plain) for plain, b in pairs))
    say(f"{scheme}, {size >> 10} KiB: rate relative to no protection", (plain["seconds"] / b["seconds"] for plain, b in pairs))


def p50(report):
    return report["latency_us"]["p50"]


def test_memory_of_64_large_puts(scratch):
    """The objects have 128 MiB instead of 1 GiB, since all targets share one disk."""
    peaks = []
    for bucket in ("plain", "b"):
        with Losses(scratch("memory"), "4+2", buffers=512) as cluster:
            cluster.create("plain")
            fill(cluster, 128 * MIB, 64, 64, bucket)
            peaks.append(max(target.rss("VmHWM") for target in cluster.targets))
    say("MiB of a target above the same PUTs without protection", (peaks[1] - peaks[0]) / MIB)


@pytest.mark.parametrize(("size", "count"), [(4096, 200_000), (16 * MIB, 200)])
def test_rebuild(scratch, size, count):
    with Losses(scratch("rebuild"), "2 copies", targets=5) as cluster:
        written = fill(cluster, size, count)["seconds"]
        cluster.give_up(cluster.erase(cluster.targets[:1]))
        seconds = timed(lambda: cluster.settled(400))
    # Two fifths of the objects had a replica on the lost target.
    say(f"{count} objects of {size >> 10} KiB: seconds of the rebuild", seconds)
    say("files per second, relative to the PUTs that wrote them", (0.4 * count / seconds) / (2 * count / written))


def test_clients_during_a_rebuild(scratch):
    with Losses(scratch("beside"), "2 copies", targets=5) as cluster:
        count = 100_000
        fill(cluster, 4096, count)

        def p99():
            flags = ["--names", count, "--rate", 500, "--duration", "8s", "--warmup", "0s"]
            return load(cluster, "get", "b", 4096, 8, *flags)["latency_us"]["p99"]

        (probe,), _ = owned(cluster, cluster.targets[0], 1), p99()
        ids = cluster.erase(cluster.targets[:1])
        cluster.ask("GET", f"/s3/b/{probe}")
        before = p99()
        cluster.give_up(ids)
        during = p99()
        assert metric(cluster.gateway, "weir_replicas_settled") == 0, "the rebuild ended before the measurement"
    say(f"p99 of GETs during a rebuild, relative to {before} us before", during / before)


@pytest.mark.parametrize("scheme", ["2 copies", "4+2"])
def test_bytes_that_a_join_moves(scratch, scheme):
    with Losses(scratch("join"), scheme, targets=9) as cluster:
        late = cluster.targets[-1]
        cluster.give_up(cluster.erase([late]))
        cluster.settled()
        fill(cluster, MIB, 1000)

        def files():
            # A file that was removed meanwhile raises an error, and `until` then looks again.
            return until("the files", lambda: {(p, p.stat().st_ino): used for p, (_, used) in cluster.files().items()})

        before = files()
        cluster.bring_back([late])
        after = files()
    moved = sum(used for file, used in after.items() if file not in before)
    say(f"{scheme}: bytes that a join writes, relative to a ninth of all", moved / (sum(after.values()) / 9))


def test_return_after_100000_changes(scratch):
    with Losses(scratch("return"), "4+2", targets=7) as cluster:
        away = cluster.targets[0]
        (probe,) = owned(cluster, away, 1)
        away.kill9()
        cluster.ask("GET", f"/s3/b/{probe}")
        fill(cluster, 4096, 100_000)
        say("seconds from the return until every object has its scheme", timed(lambda: cluster.bring_back([away], 400)))
