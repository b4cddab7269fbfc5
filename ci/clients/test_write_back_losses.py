"""Pending changes while targets are killed, erased, added and drained, and while the origin fails in every way."""

import json
import random
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data, repeats
from harness.extents import stored
from harness.gate import FAULTS, QUICK_ORIGIN, Gate
from harness.losses import Losses, until
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS, binary

pytest.importorskip("boto3")

ROUNDS = 2 if data.SHORT else 20
NAMES = [f"step/{number}" for number in range(8)]


class Saving(Losses):
    """Three targets with write-back for the bucket `runs`. `model` has the acknowledged objects."""

    def __init__(self, base, gate, origin, **more):
        super().__init__(base, "2 copies", 3, origins=[gate.url], environment=ORIGIN_KEYS | QUICK_ORIGIN, **more)
        self.gate, self.origin, self.model, self.random = gate, origin, {}, random.Random(5)

    def change(self, name):
        target = f"/v1/objects/runs/{name}?provider=aws"
        if self.random.randrange(4):
            self.model[name] = self.random.randbytes(self.random.choice([10, 100_000, 2 * data.MIB]))
            self.must("PUT", target, self.model[name])
        else:
            self.model.pop(name, None)
            self.must("DELETE", target)

    def owner_of(self, name):
        return self.owner(f"{name}?provider=aws", "runs")

    def expect_model(self):
        answers = {name: self.ask("GET", f"/s3/runs/{name}") for name in NAMES}
        assert {answer.status for answer in answers.values()} <= {200, 404}
        assert {name: answer.body for name, answer in answers.items() if answer.status == 200} == self.model
        listing = json.loads(self.must("GET", "/v1/buckets/runs?provider=aws", {"action": "list", "value": {}}).body)["entries"] or []
        assert {entry["name"] for entry in listing} == set(self.model)

    def expect_at_origin(self):
        self.weir("flush", "s3://runs")
        # With the last entry, the time for late requests is over too.
        until("the entries are gone", lambda: not [path for path in self.files() if "weir-pending" in str(path)])
        names = [row["Key"] for row in self.origin.list_objects_v2(Bucket="runs").get("Contents", [])]
        assert {name: self.origin.get_object(Bucket="runs", Key=name)["Body"].read() for name in names} == self.model
        self.expect_model()


@pytest.fixture
def saving(scratch, tmp_path):
    with minio(scratch) as url, Gate(url) as gate, Saving(tmp_path / "cluster", gate, direct(url), mountpaths=2) as cluster:
        cluster.origin.create_bucket(Bucket="runs")
        cluster.weir("cluster", "wait")
        cluster.weir("cache", "set", "s3://runs", "--write-back", "--immutable")
        repeats.expect(repeats.During.KILL)
        yield cluster


@pytest.mark.timeout(1800)
def test_every_acknowledged_change_arrives_although_its_owner_is_erased(saving):
    with saving.gate.failing(*FAULTS, *[None] * 2 * len(FAULTS)):
        for _ in range(ROUNDS):
            *others, last = saving.random.choices(NAMES, k=5)
            owner = saving.owner_of(last)
            for name in [*others, last]:
                saving.change(name)
            ids = saving.erase([owner])
            saving.expect_model()
            saving.give_up(ids)
            saving.bring_back([owner])
    saving.expect_at_origin()
    print(saving.gate.met)
    assert data.SHORT or set(saving.gate.met) == {*FAULTS, None}


def test_pending_changes_outlive_a_drain_a_detached_disk_and_a_kill_of_all_nodes(saving):
    ids, (first, second, _) = saving.ids(), saving.targets
    with saving.gate.closed():
        events = [
            lambda: saving.weir("cluster", "maintenance", ids[first.port]),
            lambda: saving.weir("mountpath", "detach", str(second.mountpaths[0]), "--node", ids[second.port]),
            lambda: saving.must("PUT", "/v1/cluster", {"action": "stop-maintenance", "value": {"sid": ids[first.port]}}),
            lambda: [node.kill9() for node in saving.nodes] and saving.start(),
        ]
        for event in events:
            for name in NAMES:
                saving.change(name)
            event()
            saving.expect_model()
            saving.weir("cluster", "wait")
    saving.expect_at_origin()


def test_a_target_that_returns_serves_no_copy_from_before_its_absence(saving):
    for name in NAMES:
        saving.model[name] = b"old"
        saving.must("PUT", f"/s3/runs/{name}", b"old")
    saving.expect_at_origin()
    away = saving.owner_of(NAMES[0])
    away.kill9()
    for name in NAMES:
        saving.change(name)
    saving.weir("flush", "s3://runs")
    saving.bring_back([away])
    saving.expect_at_origin()


def test_after_an_absence_each_pinned_object_has_one_copy_at_its_owner(saving):
    saving.weir("cache", "set", "s3://runs/step/", "--pin")
    saving.must("PUT", f"/s3/runs/{NAMES[0]}", b"old")
    saving.weir("flush", "s3://runs")
    away = saving.owner_of(NAMES[0])
    away.kill9()
    for name in NAMES:
        saving.must("PUT", f"/s3/runs/{name}", b"pinned")
    saving.weir("flush", "s3://runs")
    saving.bring_back([away])
    expected = sorted((saving.owner_of(name).port, name) for name in NAMES)

    def copies():
        return sorted((node.port, copy.name) for node in saving.targets for copy in stored(node.mountpaths, "runs", "step/*"))

    until("the owners have the copies, and nobody else", lambda: copies() == expected)
    listing = {"action": "list", "value": {"flags": "1", "props": "name,size"}}
    until("no copy is outdated", lambda: [int(entry["size"]) for entry in json.loads(
        saving.must("GET", "/v1/buckets/runs?provider=aws", listing).body)["entries"]] == [len(b"pinned")] * len(NAMES))


def test_a_suspended_owner_brings_no_deleted_object_back(saving):
    owner = saving.owner_of(NAMES[0])
    names = [name for name in map("step/{}".format, range(24)) if saving.owner_of(name) is owner]
    with saving.gate.failing("broken"), ThreadPoolExecutor(len(names)) as pool:
        # Changes that overlap are sent together.
        list(pool.map(lambda name: saving.must("PUT", f"/s3/runs/{name}", b"deleted"), names))
        until("the owner repeats its requests", lambda: saving.gate.met["broken"] >= 3 * len(names))
        owner.process.send_signal(signal.SIGSTOP)
        until("the owner is marked away", lambda: "marked offline" in saving.gateways[0].log(1 << 20))
    for name in names:
        saving.must("DELETE", f"/s3/runs/{name}")
    saving.weir("flush", "s3://runs")
    saving.gate.changes.clear()
    owner.process.send_signal(signal.SIGCONT)
    saving.weir("cluster", "wait")
    saving.expect_at_origin()
    assert "PUT" not in dict(saving.gate.changes)


def test_the_last_of_several_targets_takes_no_change(saving):
    *lost, last = saving.targets
    name = next(name for name in map(str, range(100)) if saving.owner_of(name) is last)
    for target in lost:
        target.kill9()
    until("both are marked away", lambda: saving.gateways[0].log(1 << 20).count("marked offline") >= len(lost))
    until("the write is refused", lambda: b"needs two targets" in saving.attempt("PUT", f"/s3/runs/{name}", b"x").body)
    flush = subprocess.run([binary(), "flush", "s3://runs", "--timeout", "1", "--endpoint", saving.url], capture_output=True, text=True)
    assert flush.returncode == 1 and "timed out, and" in flush.stderr, flush
    saving.bring_back(lost)
    saving.expect_at_origin()
    assert saving.ask("GET", f"/s3/runs/{name}").status == 404


def test_after_more_losses_than_promised_the_changes_wait_for_an_operator(saving):
    with saving.gate.closed():
        saving.must("PUT", "/s3/runs/first", b"1")
        for name in NAMES * 2:
            saving.change(name)
        # The target that stays has a request at the gate, which it must give up.
        lost = [target for target in saving.targets if target is not saving.owner_of("first")]
        saving.give_up(saving.erase(lost))
        saving.bring_back(lost)
    flush = subprocess.run([binary(), "flush", "s3://runs", "--endpoint", saving.url], capture_output=True, text=True)
    assert flush.returncode == 1 and "--resume" in flush.stderr, flush
    assert "Contents" not in saving.origin.list_objects_v2(Bucket="runs")
    for target in ("/s3/runs/first", "/s3/runs/other", "/s3/runs?list-type=2"):
        assert b"may be lost" in saving.attempt("GET", target).body, target
    saving.weir("flush", "s3://runs", "--accept-loss", "--resume")
    assert saving.origin.list_objects_v2(Bucket="runs")["KeyCount"] > 0


def test_while_a_target_is_offline_a_rule_begins_and_an_ending_one_writes_through(saving):
    saving.origin.create_bucket(Bucket="more")
    saving.targets[0].kill9()
    until("it is marked offline", lambda: "marked offline" in saving.gateways[0].log(1 << 20))
    saving.weir("cache", "set", "s3://more", "--write-back")
    saving.weir("cache", "unset", "s3://runs", "--write-back")
    for name in NAMES:
        saving.must("PUT", f"/s3/more/{name}", b"back")
        saving.must("PUT", f"/s3/runs/{name}", b"through")
    assert saving.origin.list_objects_v2(Bucket="runs")["KeyCount"] == len(NAMES)
    saving.weir("flush", "s3://more")
    assert saving.origin.list_objects_v2(Bucket="more")["KeyCount"] == len(NAMES)
