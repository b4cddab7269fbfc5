"""Shards, batches and sorts while targets die, join and leave. It takes about five minutes, and runs only by name:

    pytest ci/clients/dataset_counts.py -s
"""

import collections
import contextlib
import gzip
import http.client
import io
import itertools
import json
import random
import threading
import time
import zipfile

import pytest
import tomllib
from harness import shards
from harness.cluster import Member
from harness.data import MIB
from harness.datasets import GIB, SMALL, check_sorted, filled, names, on_xfs, origin, picks, three  # noqa: F401
from harness.figures import say
from harness.ports import free_port
from harness.readers import wait_for
from harness.shards import Bucket, Refused, members, sample

pytestmark = pytest.mark.timeout(600)
BROKEN = (OSError, http.client.HTTPException, Refused)


@contextlib.contextmanager
def repeating(call, threads=1):
    """Repeats a call in other threads. An exception there fails the test."""
    done, errors = threading.Event(), []

    def run():
        try:
            while not done.is_set():
                call()
        except BaseException as error:  # noqa: BLE001
            errors.append(repr(error))

    started = [threading.Thread(target=run) for _ in range(threads)]
    for thread in started:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in started:
            thread.join()
        assert not errors, errors[:3]


def test_kill9_during_appends(tmp_path):
    rng, first = random.Random(1), names(0, 900)
    with on_xfs(tmp_path, 2 * GIB) as (node, _):
        # The large tar shares its blocks with the one before; the small one is copied.
        bucket = filled(node.url, "grows", 1, len(first), SMALL)
        bucket.put_tar("1.tar", first[:3], SMALL)
        known, kept = {"0.tar": list(first), "1.tar": first[:3]}, 0
        for turn in range(200):
            shard = f"{turn % 2}.tar"
            killer = threading.Timer(rng.uniform(0, 0.03), node.kill9)
            killer.start()
            with contextlib.suppress(*BROKEN):
                for number in itertools.count():
                    name = f"more-{turn}-{number}"
                    bucket.append(shard, name, sample(name, SMALL))
                    known[shard].append(name)
            killer.join()
            node.start()
            bucket = bucket.again()
            found = list(members(bucket.get(shard)))
            assert [member for member, _ in found] in (known[shard], [*known[shard], name])
            assert all(body == sample(member, SMALL) for member, body in found)
            assert bucket.get(shard, archpath=found[-1][0]) == found[-1][1]
            kept += len(found) - len(known[shard])
            known[shard] = [member for member, _ in found]
        say("200 kills: appends without an answer that were kept", kept)


def test_batches_while_targets_join_and_leave(three):
    bucket, rng, count = filled(three.url, "moving", 60, 900, SMALL), random.Random(2), itertools.count()
    read = [0]

    def batch():
        items = picks(rng, 60, 900, 64)
        found = members(bucket.again().batch(items, coer=rng.random() < 0.5).read())
        assert list(found) == [(f"{shard}/{name}", sample(name, SMALL)) for shard, name in items]
        read[0] = next(count)

    def rebalanced(number):
        jobs = json.loads(bucket.ask("GET", "cluster", {"kind": "rebalance"}, what="status_all").read())
        return len(jobs) >= number and all(job["end_time"] for job in jobs)

    config = tomllib.loads(three.targets[0].config.read_text())
    joining = Member(three.targets[0].base.with_name("joining"), "target", config["seeds"], config["join_secret"],
                     (free_port(), free_port()), mountpaths=1)
    three.nodes.append(joining)
    with repeating(batch, threads=4):
        wait_for(lambda: read[0] > 20)
        joining.start()
        wait_for(lambda: rebalanced(1), 120)
        targets = json.loads(bucket.ask("GET", "cluster", what="smap").read())["tmap"]
        leaving = next(id_ for id_, t in targets.items() if t["public_net"]["daemon_port"] == str(three.targets[0].port))
        bucket.ask("PUT", "cluster", {"action": "start-maintenance", "value": {"sid": leaving}}).read()
        wait_for(lambda: rebalanced(2), 120)
        say("batches until the second rebalance has ended", read[0])
        wait_for(lambda: read[0] > 1000, 120)


@pytest.mark.parametrize("provider", ["ais", "aws"])
@pytest.mark.parametrize("size", [100 << 10, MIB])
def test_kill9_of_an_owner_in_a_batch(three, origin, provider, size):
    bucket, objects = Bucket(three.url, "dying", provider), [f"o/{i:08}" for i in range(200 * MIB // size)]
    if provider == "aws":
        origin.make("dying", "o/", size, count=len(objects))
    else:
        bucket.create()
        for name in objects:
            bucket.put(name, sample(name, size))
    expected = dict(members(bucket.batch(objects).read()))
    assert list(expected) == objects
    bucket = bucket.again()
    answer = bucket.batch(objects)
    begun = answer.read(1000)
    next(node for node in three.targets if f"127.0.0.1:{node.port}" not in bucket.connections).kill9()
    killed = time.monotonic()
    try:
        found = list(members(begun + answer.read()))
    except http.client.IncompleteRead:
        say(f"{provider}, items of {size >> 10} KiB: the answer is cut, s after the kill", time.monotonic() - killed)
        return
    say(f"{provider}, items of {size >> 10} KiB: the answer is complete, s after the kill", time.monotonic() - killed)
    say("missing items", sum(not body for _, body in found))
    assert all(got in ((name, expected[name]), (f"__404__/{name}", b"")) for name, got in zip(objects, found, strict=True))


def test_no_broken_batch_looks_complete(three):
    bucket, objects = Bucket(three.url, "broken").create(), {f"o{i}": SMALL if i % 2 else 300 << 10 for i in range(48)}
    for name, size in objects.items():
        bucket.put(name, sample(name, size))
    rng, outcomes = random.Random(3), collections.Counter()
    wanted = list(objects) * 4
    for turn in range(10):
        # No client reads before the kill, so all 100 answers are in progress.
        answers = [bucket.again().batch(wanted, coer=bool(i % 2)) for i in range(100)]
        time.sleep(rng.uniform(0, 0.2))
        dying = three.targets[turn % 3]
        dying.kill9()
        dying.launch()
        for answer in answers:
            try:
                found = list(members(answer.read()))
            except BROKEN:
                outcomes["cut"] += 1
                continue
            for name, got in zip(wanted, found, strict=True):
                assert got in ((name, sample(name, objects[name])), (f"__404__/{name}", b""))
            outcomes["complete" if all(body for _, body in found) else "complete, with missing items"] += 1
        three.wait()
    print(f"\n1,000 batches during kills: {dict(outcomes)}")


def test_a_thousand_missing_items(three):
    bucket = filled(three.url, "gaps", 9, 1000, 100)
    items = [(f"{shard}.tar", name) for shard in range(10) for name in names(shard, 1000)]
    random.Random(4).shuffle(items)
    expected = [(f"__404__/{s}/{name}", b"") if s == "9.tar" else (f"{s}/{name}", sample(name, 100)) for s, name in items]
    assert list(members(bucket.batch(items).read())) == expected


@pytest.mark.parametrize("phase", ["local_extraction", "meta_sorting", "shard_creation"])
def test_kill9_in_a_sort(three, phase):
    bucket, to = filled(three.url, "unsorted", 30, 20_000, 100), Bucket(three.url, "sorted").create()
    seen = set()

    def look():
        with contextlib.suppress(*BROKEN):
            reader = to.again()
            for name in set(reader.names()) - seen:
                assert name == "out-00029.tar" or len(list(members(reader.get(name)))) == 20_000
                seen.add(name)
        time.sleep(0.1)

    with repeating(look):
        job = bucket.sort("{0..29}", to, output_shard_size="2000000")
        wait_for(lambda: any(part[phase]["running"] for part in bucket.phases(job)), 120)
        for node in three.targets[:2]:
            node.kill9()
        for node in three.targets[:2]:
            node.launch()
        three.wait()
        began = time.monotonic()
        bucket.again().sorted(job)
    say(f"kill in {phase}: s from the restart to the end", time.monotonic() - began)
    check_sorted(to.again(), 30, 20_000, 100)


def test_a_round_trip_through_records(three):
    from test_datasets import examples

    msgpack = pytest.importorskip("msgpack")
    bucket, template, extension = filled(three.url, "step", 10, 10_000, 300), "{0..9}", ".tar"
    expected = {name: sample(name, 300) for shard in range(10) for name in names(shard, 10_000)}
    readers = {
        ".tfrecord": lambda body: ((e["__key__"].bytes_list.value[0].decode() + ".bin", e["bin"].bytes_list.value[0])
                                   for e in examples(body)),
        ".msgpack": lambda body: ((r["__key__"] + ".bin", r["bin"]) for r in msgpack.Unpacker(io.BytesIO(body))),
        ".tar": members,
    }
    for form, read in readers.items():
        to = Bucket(three.url, f"step{form}").create()
        bucket.sorted(bucket.sort(template, to, input_extension=extension, output_extension=form, output_shard_size="3MB"))
        made = to.names()
        assert sorted(found for name in made for found in read(to.get(name))) == sorted(expected.items())
        bucket, template, extension = to, f"out-{{00000..{len(made) - 1:05}}}", form


def test_hostile_archives_cost_little(three):
    bucket, zipped = Bucket(three.url, "hostile").create(), io.BytesIO()
    with zipfile.ZipFile(zipped, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a", bytes(64 * MIB))
    empty = b"".join(shards.tar(names(0, 100_000), 0))[: -len(shards.END)]
    hostile = {
        "noise.tar": shards.NOISE,
        "noise.tgz": b"\x1f\x8b" + shards.NOISE,
        "noise.tar.lz4": b"\x04\x22\x4d\x18" + shards.NOISE,
        "noise.zip": b"PK" + shards.NOISE,
        "cut.tar": next(shards.tar(["a"], MIB))[:5000],
        "cut.zip": zipped.getvalue()[:-10],
        "ten-million-members.tgz": gzip.compress(empty, 1) * 100,
        "four-gib-of-zeros.tgz": gzip.compress(bytes(64 * MIB)) * 64,
        "noise.tfrecord": shards.NOISE,
        "long.msgpack": b"\x81\xa1a\xc6\xff\xff\xff\xff",
    }
    before = [node.rss() for node in three.targets]
    for name, body in hostile.items():
        bucket.put(name, body)
        began = time.monotonic()
        with pytest.raises(Refused) as refusal:
            bucket.get(name, archpath="7")
        status, text = refusal.value.args
        print(f"\n{name}: {status} after {time.monotonic() - began:.2f} s: {json.loads(text)['message']}", end="")
        assert status in (400, 404)
    say("most MiB that a target has grown", max(n.rss("VmHWM") - was for n, was in zip(three.targets, before, strict=True)) / MIB)
