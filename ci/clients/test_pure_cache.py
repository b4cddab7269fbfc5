"""Ephemeral targets, and targets that serve clients. ci/xtask/rigs/test_pure_cache.py has both on a real Kubernetes."""

import json
import shutil
import signal
import subprocess

import pytest
from harness.cluster import Cluster
from harness.losses import until
from harness.node import weir
from harness.origin import Origin
from harness.tier import Tier
from harness.wire import once

NAMES = [f"object-{number}" for number in range(20)]


def make_ephemeral(node):
    node.config.write_text("ephemeral = true\n" + node.config.read_text())


def lose(node):
    node.kill9()
    for directory in (node.state, *node.mountpaths):
        shutil.rmtree(directory)
        directory.mkdir()


class Site(Cluster):
    """A gateway, a durable target, and an ephemeral one, `spot`, that has not joined yet."""

    def __init__(self, base):
        self.origin = Origin()
        super().__init__(base, targets=2, mountpaths=1, origins=[self.origin.url], serve_clients=True)
        self.spot = self.nodes.pop()
        self.targets.pop()
        make_ephemeral(self.spot)
        self.tier = Tier(self.targets[0].port, self.origin, "data")
        for name in NAMES:
            self.tier.make(name, 5000)

    def ids(self):
        return set(json.loads(once(self.gateways[0].port, "GET", "/v1/daemon?what=smap").body)["tmap"])

    def read_all(self):
        for name in NAMES:
            self.tier.read(name, 0, 5000)
        return True

    def write_all(self):
        weir(self.url, "cluster", "wait", "--timeout", 120)
        assert {self.tier.s3("PUT", f"new-{name}", b"new").status for name in NAMES} == {200}


@pytest.fixture
def site(tmp_path):
    made = Site(tmp_path)
    try:
        made.start()
        yield made
    finally:
        made.spot.stop()
        made.stop()
        made.origin.stop()


def refusal_of(node):
    node.launch()
    assert node.process.wait(90) != 0
    return node.log()


def test_ephemeral_targets_and_local_data_exclude_each_other(site):
    for make, undo, why in [("create ais://own", "rmb --force ais://own", "has the local bucket ais://own"),
                            ("cache set s3://data/out/ --write-back", "cache unset s3://data/out/", "s3://data/out/ has write-back")]:
        weir(site.url, *make.split())
        assert why in refusal_of(site.spot) and len(site.ids()) == 1
        weir(site.url, *undo.split())
    until("the write-back has ended", lambda: "write-back" not in weir(site.url, "cache"))
    site.spot.start()
    for command in ["create ais://own", "cache set s3://data/out/ --write-back", "cp s3://data ais://copy --all"]:
        with pytest.raises(subprocess.CalledProcessError) as refused:
            weir(site.url, *command.split())
        assert "pure cache" in refused.value.stderr, command
    assert once(site.spot.port, "PUT", "/s3/new").status == once(site.origin.port, "HEAD", "/new").status == 200
    [durable] = site.targets
    durable.kill9()
    make_ephemeral(durable)
    assert "joined as a durable one" in refusal_of(durable)


def test_a_target_serves_ais_clients_and_shows_the_history(site):
    site.spot.start()
    for name in NAMES:
        assert site.tier.ais("PUT", name, body=name.encode()).status == 200
        assert site.tier.ais("GET", name).body == name.encode()
    assert json.loads(weir(site.spot.url, "top", "--json"))["history"]["ended"] > 0


@pytest.mark.big
def test_a_successor_replaces_a_lost_target(site):
    site.spot.start()
    site.read_all()
    before = site.ids()
    lose(site.spot)
    site.spot.launch()
    until("only the successor is left", lambda: site.read_all() and len(ids := site.ids()) == 2 and ids != before)
    site.write_all()


@pytest.mark.big
def test_the_leader_gives_up_a_frozen_target_which_then_takes_no_clients(site):
    site.spot.start()
    site.read_all()
    site.spot.process.send_signal(signal.SIGSTOP)
    try:
        until("it has left the map", lambda: site.read_all() and len(site.ids()) == 1, 180)
        site.write_all()
        assert {site.tier.s3("PUT", name, b"new").status for name in NAMES} == {200}
    finally:
        site.spot.process.send_signal(signal.SIGCONT)
    for name in NAMES:
        answer = once(site.spot.port, "GET", f"/s3/data/{name}")
        assert answer.status == 503 or answer.body == b"new"
    until("it is unready", lambda: once(site.spot.port, "GET", "/v1/health?in_service=true").status == 503)
