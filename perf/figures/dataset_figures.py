"""Figures of shards, batches and sorts. It needs root, `wrk`, two idle cores and 12 GiB of disk, and runs only by name:

    pytest perf/figures/dataset_figures.py -s [--ais URL]

With `--ais`, batches and sorts take turns with that cluster, which should have three targets too. The tests print their
figures, and assert only counts and bytes. perf/reports/datasets has the results.

Aims: a cold member takes two reads and 24 KiB, and a core serves 40,000 hot ones a second. A pattern reads 1.2 times its answer.
An append takes 10 ms and 1 MiB. Indexing slows a PUT by 3 %. Batches are twice as fast as AIS's and 15 times as fast as single
GETs. A shuffle is 3 times as fast as AIS's, and uses 0.8 of the disks' bandwidth and 256 MiB.
"""

import contextlib
import io
import os
import random
import re
import statistics
import subprocess
import tarfile
import threading
import time

import pytest
from harness import shards
from harness.data import MIB
from harness.datasets import GIB, SMALL, check_sorted, filled, names, on_xfs, origin, running, three  # noqa: F401
from harness.figures import say, timed
from harness.node import Node
from harness.programs import program
from harness.readers import together
from harness.shards import Bucket, members, sample
from harness.wire import once

pytestmark = pytest.mark.timeout(900)
ROUNDS = 3
SERVER_CPU, CLIENT_CPU = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))
ARCH_DIR = 8


def p99(values):
    return sorted(values)[len(values) * 99 // 100]


def drain(answer):
    """Reads an answer without keeping it, and returns its size."""
    buffer = bytearray(MIB)
    return sum(iter(lambda: answer.readinto(buffer), 0))


@pytest.fixture
def urls(request, three):
    other = request.config.getoption("--ais")
    return {"Weir": three.url} | ({"AIS": other} if other else {})


def restart(*nodes):
    """Empties the caches of nodes, and takes their files out of the page cache."""
    for node in nodes:
        node.stop()
        for path in (path for mountpath in node.mountpaths for path in mountpath.rglob("*") if path.is_file()):
            with open(path, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    for node in nodes:
        getattr(node, "launch", node.start)()


def test_a_shard_of_a_million_members(tmp_path):
    all_ = names(0, 1_000_000)
    # The disk has no room for a second copy, so the appends must share the blocks.
    with on_xfs(tmp_path, 14 * GIB) as (node, (device,)):
        bucket = filled(node.url, "large", 1, len(all_), SMALL)
        say("last member right after the PUT, s", timed(bucket.get, "0.tar", archpath=all_[-1]))
        bucket.index()
        restart(node)
        bucket = bucket.again()
        bucket.get("0.tar", archpath=all_[500_000])
        times = {0: [], -1: []}
        with device.counting() as grown:
            for i in range(500):
                for end, name in ((0, all_[2 * i]), (-1, all_[-1 - 2 * i])):
                    times[end].append(timed(bucket.get, "0.tar", archpath=name))
        assert bucket.get("0.tar", archpath=all_[-1]) == sample(all_[-1], SMALL)
        say("cold member, time of the last relative to the first", statistics.median(times[-1]) / statistics.median(times[0]))
        say("reads for each", grown[0] / 1000)
        say("KiB for each", grown[1] / 1000 / 1024)
        say("hot members/s on one core", hot(node, tmp_path, all_[::1000]))
        for turn, (mode, text) in enumerate([("prefix", "0000-077"), ("prefix", "0000-078"), ("suffix", "77.bin")]):
            with device.counting() as grown:
                answer = bucket.get("0.tar", archmode=mode, archregx=text)
            assert len(list(members(answer))) == len(all_) // 100
            say(f"1 % by {mode}, request {turn + 1}, bytes read relative to the answer", grown[1] / len(answer))
        os.sync()
        with device.counting() as grown:
            times = [1e3 * timed(bucket.append, "0.tar", f"more-{i}", sample("more", SMALL)) for i in range(20)]
            os.sync()
        say("append of 10 KiB, ms", times)
        say("MiB written for each", grown[2] / 20 / MIB)
        say("last member after the appends, s", timed(bucket.get, "0.tar", archpath="more-19"))


def hot(node, tmp_path, wanted):
    for thread in os.listdir(f"/proc/{node.pid}/task"):
        os.sched_setaffinity(int(thread), {SERVER_CPU})
    paths = ", ".join(f'"/v1/objects/large/0.tar?archpath={name}"' for name in wanted)
    script = tmp_path / "members.lua"
    script.write_text(f"paths, at = {{{paths}}}, 0\nfunction request() at = at % #paths + 1 return wrk.format(nil, paths[at]) end\n")
    command = ["taskset", "-c", str(CLIENT_CPU), program("wrk"), "-t1", "-c64", "-d3s", "-s", script, node.url]
    said = [subprocess.run(command, check=True, capture_output=True, text=True).stdout for _ in range(1 + ROUNDS)]
    assert not any("Non-2xx" in text or "Socket errors" in text for text in said), said
    for thread in os.listdir(f"/proc/{node.pid}/task"):
        os.sched_setaffinity(int(thread), os.sched_getaffinity(0))
    return [float(re.search(r"Requests/sec:\s+([\d.]+)", text)[1]) for text in said[1:]]


def test_members_are_listed(three):
    bucket = filled(three.url, "listed", 1000, 1000, 8 << 10)
    restart(*three.targets)
    three.wait()
    bucket, found = bucket.again(), []

    def read():
        return sum(int(re.search(r"read_bytes: (\d+)", open(f"/proc/{n.pid}/io").read())[1]) for n in three.targets)

    before = read()
    say("members listed/s, cold", 1e6 / timed(lambda: found.extend(bucket.names(ARCH_DIR))))
    say("percent of the shards' bytes read", 100 * (read() - before) / 1000 / shards.tar_bytes(1000, 8 << 10))
    say("members listed/s, again", (1e6 / timed(bucket.names, ARCH_DIR) for _ in range(ROUNDS)))
    assert len(found) == 1_001_000


def test_the_index_costs_a_put_little(tmp_path):
    with running(Node(tmp_path / "n", mountpaths=1, buffers=512), tmp_path / "n") as node:
        bucket = Bucket(node.url, "put").create()
        for size in (SMALL, 112 << 10):
            body = bytearray().join(shards.tar(names(0, GIB // size), size))

            def put(magic, body=body):
                # A tar is known by its magic, whatever its name.
                body[257:262] = magic
                return timed(bucket.put, "object", body)

            say(f"PUT of a tar of 1 GiB with members of {size >> 10} KiB, speed relative to other bytes",
                (put(b"other") / put(b"ustar") for _ in range(9)))


def test_small_batches(urls):
    aistore = pytest.importorskip("aistore")
    rng, objects, figures = random.Random(1), names(0, 2048), {}
    buckets = {server: Bucket(url, "batches").create() for server, url in urls.items()}
    for bucket in buckets.values():
        for name in objects:
            bucket.put(name, sample(name, SMALL))
    for turn in range(1 + ROUNDS):
        for server, bucket in buckets.items():
            firsts, wholes, client = [], [], aistore.Client(bucket.url)
            for _ in range(200):
                begin = time.perf_counter()
                answer = bucket.batch(rng.sample(objects, 256))
                answer.read(1)
                firsts.append(time.perf_counter() - begin)
                assert drain(answer) > 256 * SMALL
                wholes.append(time.perf_counter() - begin)
            theirs = client.bucket(bucket.name)

            def by_sdk(client=client, theirs=theirs):
                assert sum(len(body) for _, body in client.batch(rng.sample(objects, 256), bucket=theirs).get()) == 256 * SMALL

            def one_by_sdk(name, theirs=theirs):
                theirs.object(name).get_reader().read_all()

            measured = {
                "objects/s in batches": 256 / statistics.mean(wholes),
                "objects/s one by one": 1 / statistics.mean(timed(bucket.get, name) for name in objects),
                "objects/s in batches, SDK": 256 / statistics.mean(timed(by_sdk) for _ in range(20)),
                "objects/s one by one, SDK": 1 / statistics.mean(timed(one_by_sdk, name) for name in objects[:256]),
                "first byte, ms": 1e3 * statistics.median(firsts),
                "p99 of whole batches, ms": 1e3 * p99(wholes),
            }
            for what, value in measured.items() if turn else ():
                figures.setdefault(f"{server}: {what}", []).append(value)
    for what, values in figures.items():
        say(what, values)
    for bucket in buckets.values():
        bucket.destroy()


def test_a_slow_client_of_a_large_batch(three):
    bucket, objects = Bucket(three.url, "flow").create(), names(0, 1024)
    for name in objects:
        bucket.put(name, sample(name, MIB))
    before, done = [node.rss() for node in three.nodes], threading.Event()

    def slowly():
        answer = bucket.again().batch(objects)
        while not done.wait(0.1):
            assert answer.read(100_000)

    def slowest():
        return max(together([lambda: timed(lambda: drain(bucket.again().batch(objects)))] * 7))

    ratios = []
    slowest()
    for _ in range(ROUNDS):
        alone, slow = slowest(), threading.Thread(target=slowly)
        done.clear()
        slow.start()
        ratios.append(slowest() / alone)
        done.set()
        slow.join()
    say("slowest of 7 batches of 1 GiB beside one at 1 MB/s, time relative to without it", ratios)
    say("most MiB that a node has grown", max(n.rss("VmHWM") - was for n, was in zip(three.nodes, before, strict=True)) / MIB)


def test_items_that_only_the_origin_has(three, origin):
    bucket = Bucket(three.url, "cold", "aws")
    for size in (MIB, SMALL):
        ratios = []
        for turn in range(ROUNDS):
            origin.make("cold", f"{size}-{turn}/", size, count=256)
            objects = [f"{size}-{turn}/{i:08}" for i in range(256)]
            readers = [lambda part=objects[i::16]: [once(origin.port, "GET", f"/cold/{name}") for name in part] for i in range(16)]
            direct, got = timed(together, readers), []
            origin.reset()
            ratios.append(direct / timed(lambda got=got, objects=objects: got.append(bucket.batch(objects).read())))
            assert [(name, len(body)) for name, body in members(got[0])] == [(name, size) for name in objects]
            assert origin.counts()["get_total"] == 256
        say(f"256 cold items of {size >> 10} KiB, speed relative to 16 direct readers", ratios)


def test_random_samples_beside_whole_shards(three):
    rng = random.Random(2)
    for size, samples in ((SMALL, 4096), (112 << 10, 512)):
        bucket = filled(three.url, f"random-{size}", 12, samples, size)

        def unpack(answer):
            with tarfile.open(fileobj=io.BufferedReader(answer, MIB), mode="r|") as tar:
                assert all(len(tar.extractfile(member).read()) == size for member in tar)  # noqa: B023
            drain(answer)

        for how, take in (("discarded", drain), ("unpacked by tarfile", unpack)):
            ratios = []
            for _ in range(ROUNDS):
                restart(*three.targets)
                three.wait()
                bucket = bucket.again()
                whole = sum(timed(lambda s=s: take(bucket.ask("GET", f"objects/{bucket.name}/{s}.tar"))) for s in range(6))  # noqa: B023
                drawn = [[(f"{s}.tar", name) for name in names(s, samples)] for s in range(6, 12)]
                drawn = rng.sample(sum(drawn, []), 6 * samples)
                batches = [drawn[at : at + 256] for at in range(0, len(drawn), 256)]
                ratios.append(whole / sum(timed(lambda b=b: take(bucket.batch(b))) for b in batches))  # noqa: B023
            say(f"random samples of {size >> 10} KiB, {how}, rate relative to whole shards", ratios)


def test_a_sort_beside_another_server(urls):
    buckets = {server: filled(url, "unsorted", 10, 10_000, SMALL) for server, url in urls.items()}
    times = {server: [] for server in urls}
    for _ in range(ROUNDS):
        for server, bucket in buckets.items():
            to = Bucket(bucket.url, "sorted").create()
            os.sync()
            times[server].append(timed(lambda b=bucket, to=to: b.sorted(b.sort("{0..9}", to, output_shard_size="100MiB"))))
            check_sorted(to, 10, 10_000, SMALL)
            to.destroy()
    for server, bucket in buckets.items():
        say(f"{server}: sort of 10 shards of 10,000 samples of 10 KiB, s", times[server])
        bucket.destroy()


def sort_memory(what, three, bucket, count, **fields):
    """Sorts, and tells the time and the memory. The targets start anew, so the memory is that of the sort."""
    restart(*three.targets)
    three.wait()
    bucket, to = bucket.again(), Bucket(three.url, "sorted").create()
    before = [node.rss() for node in three.targets]
    say(f"{what}, s", timed(lambda: bucket.sorted(bucket.sort(f"{{0..{count - 1}}}", to, output_shard_size="100MiB", **fields))))
    say("most MiB that a target has grown", max(n.rss("VmHWM") - was for n, was in zip(three.targets, before, strict=True)) / MIB)
    say("MiB of an idle target", max(before) / MIB)
    return to


def test_a_sort_of_five_gib(three):
    bucket = filled(three.url, "unsorted", 50, 10_000, SMALL)
    check_sorted(sort_memory("sort of 50 shards of 10,000 samples of 10 KiB", three, bucket, 50), 50, 10_000, SMALL)


def test_a_dry_run_of_ten_million_samples(three):
    bucket = filled(three.url, "unsorted", 200, 50_000, 0)
    sort_memory("dry run of 10,000,000 samples", three, bucket, 200, dry_run=True)


@pytest.mark.parametrize("count", [2, 4, 8])
def test_a_sort_on_slow_disks(tmp_path, count):
    size, samples, rate = 112 << 10, 80, 50_000_000
    with on_xfs(tmp_path, 2 * GIB, count) as (node, disks), contextlib.ExitStack() as undo:
        bucket, to = filled(node.url, "unsorted", 40 * count, samples, size), Bucket(node.url, "sorted").create()
        os.sync()
        grown = [undo.enter_context(device.counting()) for device in disks]
        for device in disks:
            device.limit(rate)
            undo.callback(device.limit, 0)
        taken = timed(lambda: bucket.sorted(bucket.sort(f"{{0..{40 * count - 1}}}", to, output_shard_size=str(samples * size))))
        undo.close()
        payload = 40 * count * samples * size
        say(f"sort on {count} disks that read and write 50 MB/s each, share of their bandwidth", payload / taken / count / rate)
        say("share of the time that the busiest disk needs", max(max(g[1:]) for g in grown) / rate / taken)
        say("bytes read relative to the samples", sum(g[1] for g in grown) / payload)
        check_sorted(to, 40 * count, samples, size)
