"""The CPU time of reads that go to their owners, beside nginx, obstore and the AIStore SDK. Writes the report `direct`.

It needs `nginx`, two idle cores, and `pip install tools/python torch obstore aistore`.
"""

import asyncio
import contextlib
import json
import os
import random
import statistics
import subprocess

import pytest
import torch
import weir.torch
from direct_site import BATCH, measure, provenance, site  # noqa: F401
from harness.node import ROOT, binary
from harness.stage import tar
from https_figures import CLIENT_CPU, ROUNDS, nginx
from obstore.store import S3Store

REPORT = ROOT / "perf/reports/direct"
# With fewer large objects, they would become hot.
SHARDS = 96
# The count and the size of each directory's objects, and of the members of each shard.
OBJECTS = {"110KB": (2048, 110_000), "112KiB": (1000, 112 << 10), "8MiB": (SHARDS, 8 << 20), "large": (1, 256 << 20)}
MEMBERS = {"members-110KB": (80, 110_000), "members-10KB": (850, 10_000)}
# The title, the party whose time counts, the directory, the two readers, and the aim.
RATIOS = [
    ("routed GET of 112 KiB, to one nginx", "servers", "112KiB", "routed", "nginx", "at most 0.7"),
    ("routed GET of 8 MiB, to one nginx", "servers", "8MiB", "routed", "nginx", "at most 0.7"),
    ("redirected GET of 8 MiB, to a routed one", "servers", "8MiB", "redirected", "routed", "at most 1.2"),
    ("objects of 110 KB, to obstore", "client", "110KB", "read_many", "obstore", "at most 0.2"),
    ("members of 10 KB, to the AIStore SDK's batch", "client", "members-10KB", "dataset", "AIStore SDK", "at most 0.12"),
    ("an object of 256 MiB, to `weir load`", "client", "large", "read_into", "routed", "at most 1.3"),
    ("rate of random members of 110 KB, to whole shards", "servers", "members-110KB", "whole shards", "dataset", "at least 0.8"),
    ("rate of random members of 10 KB, to whole shards", "servers", "members-10KB", "whole shards", "dataset", "at least 0.4"),
]


def fill(site):
    """Returns the samples of each directory, as keys and members in random order."""
    samples = {}
    for directory, (count, size) in OBJECTS.items():
        samples[directory] = [(f"{directory}/{n:05}", None) for n in range(count)]
        for key, _ in samples[directory]:
            site.put(key, os.urandom(size))
    for directory, (count, size) in MEMBERS.items():
        keys, members = [f"{directory}/{n:03}.tar" for n in range(SHARDS)], [f"{n:04}.bin" for n in range(count)]
        samples[directory], shard = [(key, member) for key in keys for member in members], tar({name: os.urandom(size) for name in members})
        for key in keys:
            site.put(key, shard)
    for directory, some in samples.items():
        (site.home / f"{directory}.keys").write_text("\n".join(sorted({key for key, _ in some})))
        random.Random(1).shuffle(some)
    return samples


def readers(site, samples, web_flags):
    """The functions that read each directory. Each returns its number of samples."""
    store, sdk, tensor = S3Store("data", endpoint=site.client.endpoint), site.sdk(), torch.ones(OBJECTS["large"][1], dtype=torch.uint8)
    relayed = ["--api", "s3", "--bucket", "data", "--endpoint", site.client.endpoint]
    routed = [*relayed, "--route", "owner"]

    def load(directory, flags, requests, connections, samples_each=1):
        words = ["--names-from", site.home / f"{directory}.keys", "--operations", requests, "-c", connections, "--cpu", CLIENT_CPU]

        def run():
            command = [binary(), "load", "get", *flags, *map(str, words), "--order", "sequential", "--json", "-"]
            report = json.loads(subprocess.check_output(command, stderr=subprocess.DEVNULL))
            assert (report["requests"], report["errors"]) == (requests, 0), report
            return requests * samples_each
        return run

    def batches(directory, read, count):
        some, size = samples[directory][:count], (OBJECTS | MEMBERS)[directory][1]

        def run():
            assert sum(sum(map(len, read(some[at:at + BATCH]))) for at in range(0, len(some), BATCH)) == len(some) * size
            return len(some)
        return run

    def read_many(batch):
        return site.client.read_many([weir.Item(f"ais://data/{key}", member=member) for key, member in batch])

    async def obstore(batch):
        async def lane(some):
            return [await store.get_range_async(key, start=0, length=OBJECTS["110KB"][1]) for key, _ in some]
        return sum(await asyncio.gather(*(lane(batch[n::8]) for n in range(8))), [])

    def sdk_batch(batch):
        request = sdk.batch(bucket=sdk.bucket("data"))
        for key, member in batch:
            request.add(key, archpath=member)
        return [content for _, content in request.get()]

    def dataset(directory):
        loader = weir.torch.DataLoader(weir.torch.Dataset(f"ais://data/{directory}/", shards=True), BATCH, True, collate_fn=len)
        return lambda: sum(loader)

    ways = {"nginx": web_flags, "relayed": relayed, "routed": routed}
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        yield "110KB", {"read_many": batches("110KB", read_many, None),
                        "obstore": batches("110KB", lambda batch: loop.run_until_complete(obstore(batch)), None)}
    yield "112KiB", {way: load("112KiB", flags, 6000, 48) for way, flags in ways.items()}
    yield "8MiB", {way: load("8MiB", flags, SHARDS, 12) for way, flags in (ways | {"redirected": [*relayed, "--route", "follow"]}).items()}
    yield "large", {"routed": load("large", routed, 4, 1),
                    "read_into": lambda: len([site.client.read_into("ais://data/large/00000", tensor) for _ in range(4)])}
    for directory, (count, _) in MEMBERS.items():
        yield directory, {"whole shards": load(directory, routed, SHARDS, 12, count), "dataset": dataset(directory),
                          "read_many": batches(directory, read_many, 16384), "AIStore SDK": batches(directory, sdk_batch, 2048)}


def write_report(costs):
    rows = ["| CPU time of | case | ratio | aim |", "|---|---|---:|---|"]
    for title, party, directory, own, other, aim in RATIOS:
        each = [getattr(one[own], party) / getattr(one[other], party) for one in costs[directory]]
        rows.append(f"| {party} | {title} | {statistics.median(each):.2f} ({min(each):.2f}-{max(each):.2f}) | {aim} |")
    rows += ["", "| data | reader | client, µs a sample | servers |", "|---|---|---:|---:|"]
    for directory, rounds in costs.items():
        for reader in rounds[0]:
            client, servers, _ = map(statistics.median, zip(*(one[reader] for one in rounds), strict=True))
            rows.append(f"| {directory} | {reader} | {client:,.0f} | {servers:,.0f} |")
    print(tables := "\n" + "\n".join(rows))
    REPORT.mkdir(exist_ok=True)
    (REPORT / "report.md").write_text(f"""# Direct reads

`pytest perf/figures/direct_figures.py -s`, at {provenance()}.

Three hosts of `weir init` (HTTPS, keys) share one core, as does nginx, and the client has another. All data is in the page cache.
Clients are given only the first host. `weir load` sends the single GETs, and the Python readers take random batches of {BATCH}.
`dataset` is `weir.torch.DataLoader`, which reads members by offset. `read_many` reads them by name.
The readers take turns in {ROUNDS} rounds, after one for warm-up. The tables have medians, and the range of the rounds.
{tables}
""")


@pytest.mark.timeout(1800)
def test_direct_reads(site):
    samples, costs = fill(site), {}
    with contextlib.ExitStack() as running:
        web = nginx(running, site.home, site.home / "local", site.home / "1/etc", os.environ)
        running.callback(os.sched_setaffinity, 0, os.sched_getaffinity(0))
        for thread in os.listdir("/proc/self/task"):
            os.sched_setaffinity(int(thread), {int(CLIENT_CPU)})
        for directory, ways in readers(site, samples, web.flags):
            site.set_cached(directory, True)
            _, *costs[directory] = ({name: measure(web if name == "nginx" else site.servers, read) for name, read in ways.items()}
                                    for _ in range(1 + ROUNDS))
    write_report(costs)
