"""Cached objects and blocks follow their keys to new owners, and never hide a newer version."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data
from harness.cluster import Cluster
from harness.data import MIB
from harness.losses import until
from harness.node import weir
from harness.origin import Origin
from harness.readers import together
from harness.tier import Tier, with_ttl
from harness.wire import once

SMALL, SIZE = [f"small-{n:02}" for n in range(30)], 5000
PARTIAL = [f"partial-{n}" for n in range(8)]


class Site(Cluster):
    """A gateway and two targets. The target `spare` has not joined yet."""

    def __init__(self, base):
        self.origin = Origin()
        super().__init__(base, targets=3, mountpaths=1, origins=[self.origin.url])
        self.spare, self.gateway = self.nodes.pop(), self.gateways[0].port
        self.targets.pop()

    def weir(self, *words):
        return weir(self.url, *words)

    def settle(self):
        self.weir("cluster", "wait", "--timeout", "120")
        until("no job runs", lambda: not json.loads(once(self.gateway, "GET", "/v1/cluster?what=running_all", b"{}").body))

    def id_of(self, node):
        targets = json.loads(once(self.gateway, "GET", "/v1/daemon?what=smap").body)["tmap"]
        return next(name for name, target in targets.items() if int(target["public_net"]["daemon_port"]) == node.port)

    def join(self):
        self.nodes.append(self.spare)
        self.targets.append(self.spare)
        self.spare.launch()
        self.wait()

    def join_without_rebalance(self):
        self.weir("config", "set", "rebalance.enabled=false")
        self.join()

    def rebalance(self):
        self.weir("job", "start", "rebalance", "--wait")

    def warm(self, bucket, *rule, partial=()):
        """A bucket with this cache rule, after one epoch."""
        tier = Tier(self.gateway, self.origin, bucket)
        for name in [*SMALL, *partial]:
            tier.make(name, SIZE if name in SMALL else 20 * MIB + 100)
        if rule:
            self.weir("cache", "set", f"s3://{bucket}", *rule)
            self.settle()
        epoch(tier, partial)
        for name in partial:
            tier.wait_until_cached(name, 300_090)
        return tier

    def cached(self, tier):
        return set(self.weir("ls", f"s3://{tier.bucket}", "--cached").split()) & set(SMALL)

    def count(self, tier):
        """The cached objects by the bucket's summary."""
        def ask(**value):
            order = json.dumps({"action": "summary-bck", "value": value}).encode()
            return once(self.gateway, "GET", f"/v1/buckets/{tier.bucket}?provider=aws", order)

        job = ask(cached=True, present=True).body.decode()
        body = until("the summary has ended", lambda: (answer := ask(uuid=job)).status == 200 and answer.body)
        return sum(map(int, json.loads(body)[0]["ObjCount"].values()))


@pytest.fixture
def site(tmp_path):
    cluster = Site(tmp_path)
    try:
        cluster.start()
        # Revalidation would hide an outdated cached object.
        with_ttl(cluster)
        yield cluster
    finally:
        for node in cluster.nodes:
            if node.runs():
                node.kill9()
        cluster.origin.stop()


def epoch(tier, partial=(), seed=None):
    for name in SMALL:
        answer = tier.s3("GET", name)
        assert answer.body == data.content(seed or name, SIZE), (tier.bucket, name, answer)
    for name in partial:
        tier.read(name, 20 * MIB + 10, 90)
        tier.read(name, 9 * MIB + 7, 300_000)


def test_a_join_a_maintenance_and_a_decommission_download_nothing(site):
    rules = {"ttl": [], "immutable": ["--immutable"], "back": ["--write-back"]}
    tiers = [site.warm(name, *rule, partial=PARTIAL) for name, rule in rules.items()]
    pinned, first = site.warm("pinned", "--pin"), site.id_of(site.targets[0])
    site.origin.reset()
    for words in [], ["maintenance", first], ["maintenance", "--stop", first], ["remove", first]:
        if words:
            site.weir("cluster", *words)
        else:
            site.join()
        site.settle()
        epoch(pinned)
        for tier in tiers:
            assert site.count(tier) == len(SMALL), (words, tier.bucket)
            epoch(tier, PARTIAL)
        assert site.origin.counts()["gets"] == {}, words


def test_reads_and_jobs_ahead_of_the_rebalance_need_no_origin(site):
    tier, fetched = site.warm("read", "--immutable", partial=PARTIAL), site.warm("fetched", "--immutable")
    sizes = {f"whole-{n}": n * MIB for n in range(8)}
    for name, size in sizes.items():
        tier.make(name, size)
        assert tier.s3("GET", name).status == 200
    site.join_without_rebalance()
    with tier.counting() as seen:
        for name, size in sizes.items():
            assert tier.s3("HEAD", name).header("content-length") == str(size)
            if size:
                tier.read(name, size - 100, 100)
            assert tier.s3("GET", name).body == data.content(name, size)
        together([lambda: epoch(tier, PARTIAL)] * 3)
        site.weir("prefetch", "-r", "s3://fetched")
        # The new owner and the previous one both have the prefetched objects.
        assert site.count(fetched) == len(SMALL)
        site.rebalance()
        epoch(tier, PARTIAL)
        epoch(fetched)
    assert (seen["gets"], seen["heads"]) == (0, 0)


@pytest.mark.parametrize("first", ["reads", "rebalance"])
def test_no_migrated_object_hides_a_newer_version(site, first):
    def event(tier, name):
        record = {"eventName": "ObjectCreated:Put", "s3": {"bucket": {"name": tier.bucket}, "object": {"key": name}}}
        return once(site.gateway, "POST", "/v1/cache/events", json.dumps({"Records": [record]}).encode())

    ways = {
        "written": lambda tier, name: tier.s3("PUT", name, data.content("new", SIZE)),
        "evicted": Tier.evict,
        "event": event,
        "latest": lambda tier, name: tier.ais("HEAD", name, "&latest-ver=true"),
    }
    tiers = {way: site.warm(way, "--immutable") for way in [*ways, "listed", "prefix"]} | {"ttl": site.warm("ttl")}
    deleted = site.warm("deleted", "--immutable")
    for tier in tiers.values():
        for name in SMALL:
            tier.make(name, SIZE, "new")
    site.join_without_rebalance()
    for name in SMALL:
        assert deleted.s3("DELETE", name).status == 204
        for way, learn in ways.items():
            # AIS answers 409 to a HEAD that finds its cached object outdated.
            assert learn(tiers[way], name).status in ((200, 409) if way == "latest" else (200,)), way
    site.weir("ls", "s3://listed")
    site.weir("evict", "-r", "s3://prefix/small*")
    if first == "rebalance":
        site.rebalance()
    for tier in tiers.values():
        epoch(tier, seed="new")
    assert {deleted.s3("GET", name).status for name in SMALL} == {404}


def test_an_epoch_during_the_rebalance_stays_warm(site):
    tiers = [site.warm(name, rule, partial=PARTIAL) for name, rule in [("plain", "--immutable"), ("back", "--write-back")]]
    site.origin.reset()
    with ThreadPoolExecutor() as pool:
        joined = pool.submit(lambda: (site.join(), site.settle()))
        while not joined.done():
            together([lambda tier=tier: epoch(tier, PARTIAL) for tier in tiers])
        joined.result()
    # The request of each reader that meets the change of owners may go to the origin.
    assert site.origin.counts()["get_total"] <= len(tiers), site.origin.counts()


def test_a_rebalance_needs_no_origin_and_keeps_to_budgets(site):
    tier, tight = site.warm("outage", "--immutable"), site.warm("tight", "--immutable")
    site.join_without_rebalance()
    site.weir("cache", "set", "s3://tight", "--budget", 9 * SIZE)
    site.origin.stop()
    site.rebalance()
    epoch(tier)
    until("the budget holds", lambda: len(site.cached(tight)) <= 9)


@pytest.mark.big
def test_reads_do_without_a_frozen_previous_owner(site):
    tier = site.warm("frozen", "--immutable", partial=PARTIAL)
    site.weir("config", "set", "rebalance.enabled=false")
    order = {"action": "start-maintenance", "value": {"sid": site.id_of(site.targets[0])}}
    assert once(site.gateway, "PUT", "/v1/cluster", json.dumps(order).encode()).status == 200
    site.targets[0].process.send_signal(signal.SIGSTOP)
    epoch(tier, PARTIAL)


@pytest.mark.big
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["dead", "frozen"])
def test_a_rebalance_ends_without_the_new_owner(site, fault):
    tier = site.warm("ownerless", "--immutable")
    site.join_without_rebalance()
    site.spare.process.send_signal(fault)
    site.rebalance()
    assert "cannot migrate" in "".join(target.log() for target in site.targets)
    epoch(tier)
