"""Readers of ranges while objects are overwritten and evicted, owners change, and a target is killed or loses power.

No answer may mix two versions, show a hole as zeros, or be older than a write that Weir has acknowledged.
"""

import collections
import contextlib
import json
import random
import re
import signal
import subprocess
import threading
import uuid

import pytest
from harness import data, disks
from harness.cluster import Cluster
from harness.data import MIB
from harness.losses import until
from harness.origin import Origin
from harness.readers import together
from harness.repeats import During, expect, repeat
from harness.tier import Tier
from harness.wire import Closed, once

NAMES = 4
EVENTS = {"write": 6, "write at the origin": 6, "delete": 1, "evict": 3, "maintenance": 2, "kill": 1, "power loss": 1}


class World:
    def __init__(self, base, disk, origin):
        self.base, self.disk, self.origin = base, disk, origin
        self.cluster = Cluster(base / "cluster", targets=2, mountpaths=1, origins=[origin.url])
        self.victim = self.cluster.targets[0]
        self.victim.mountpaths[0].rmdir()
        self.victim.config.write_text(self.victim.config.read_text().replace(str(self.victim.mountpaths[0]), str(disk.path)))
        self.tiers = [Tier(node.port, origin, "chaos") for node in self.cluster.nodes]
        self.gateway = self.cluster.gateways[0].port
        # Each version by its ETag: its number, seed and size. An absent object is a version too.
        self.versions, self.count = {}, 0
        self.acknowledged, self.last_deleted = [0] * NAMES, [-1] * NAMES
        self.is_resting, self.seen = False, collections.Counter()

    def new_version(self, chance):
        self.count += 1
        return self.count, f"v{self.count % 16}", chance.randrange(2 * MIB, 6 * MIB)

    def write(self, name, chance):
        version = self.new_version(chance)
        body = data.content(*version[1:])
        self.versions[data.md5(body)] = version
        assert repeat(f"PUT o{name}", lambda: chance.choice(self.tiers).s3("PUT", f"o{name}", body)).status == 200
        self.acknowledged[name] = version[0]
        # The write leaves a whole copy. Without it, the next readers make blocks.
        if chance.random() < 0.7:
            self.evict(name, chance)

    def write_at_the_origin(self, name, chance):
        number, seed, size = version = self.new_version(chance)
        self.versions[f"e{number}"] = version
        self.origin.make("chaos", f"o{name}", size, seed=seed, etag=f"e{number}")

    def delete(self, name, chance):
        self.last_deleted[name] = number = self.new_version(chance)[0]
        assert repeat(f"DELETE o{name}", lambda: chance.choice(self.tiers).s3("DELETE", f"o{name}")).status == 204
        self.acknowledged[name] = number

    def evict(self, name, _):
        self.tiers[0].evict(f"o{name}")

    def maintenance(self, *_):
        targets = json.loads(once(self.gateway, "GET", "/v1/daemon?what=smap").body)["tmap"]
        [sid] = [sid for sid, target in targets.items() if int(target["public_net"]["daemon_port"]) == self.victim.port]
        order = json.dumps({"action": "stop-maintenance" if self.is_resting else "start-maintenance", "value": {"sid": sid}}).encode()
        assert repeat("maintenance", lambda: once(self.gateway, "PUT", "/v1/cluster", order)).status == 200
        self.is_resting = not self.is_resting

    def kill(self, *_):
        self.victim.kill9()
        self.restart()

    def power_loss(self, _, chance):
        """XFS stops without writing its page cache. With `-f` its log is written, so names outlive their bytes."""
        # A target that saw its disk fail would keep it out of service. A real power loss ends both at once.
        self.victim.process.send_signal(signal.SIGSTOP)
        disks.run("xfs_io", "-x", "-c", chance.choice(["shutdown", "shutdown -f"]), self.disk.path)
        self.victim.kill9()
        until("the disk is free", lambda: subprocess.run(["umount", self.disk.path], capture_output=True).returncode == 0)
        disks.run("mount", "-o", "noatime", f"/dev/{self.disk.block.name}", self.disk.path)
        # The target must see another boot, as it would after a real power loss.
        boot_id = self.base / "boot_id"
        boot_id.write_text(f"{uuid.uuid4()}\n")
        bind = f'mount --bind {boot_id} /proc/sys/kernel/random/boot_id && exec "$@"'
        self.victim.command = lambda: ["unshare", "--mount", "sh", "-c", bind, "-", *type(self.victim).command(self.victim)]
        self.restart()

    def restart(self):
        self.victim.launch()
        until("the target answers", lambda: once(self.victim.port, "GET", "/v1/health").status == 200)

    def read(self, name, chance, must=False):
        """Reads a random range through a random node, and judges the answer. Returns whether there was one."""
        oldest, start = self.acknowledged[name], chance.randrange(2 * MIB)
        headers = chance.choices([{"Range": f"bytes={start}-{start + chance.choice([9, 70_000, 3 * MIB])}"},
                                  {"Range": f"bytes=-{chance.choice([9, MIB])}"}, {}], [12, 4, 1])[0]
        try:
            answer = (self.tiers[0] if must else chance.choice(self.tiers)).s3("GET", f"o{name}", **headers)
        except TimeoutError:
            pytest.fail(f"a read of o{name} hangs: {headers}")
        except (OSError, Closed):
            self.seen["cut short or refused"] += 1
            return False
        self.seen[answer.status] += 1
        if answer.status == 404:
            assert self.last_deleted[name] >= oldest, f"o{name} is absent after write {oldest}"
        elif answer.status < 300:
            number, seed, size = self.versions[answer.header("etag").strip('"')]
            first, last, whole = map(int, re.findall(r"\d+", answer.header("content-range", f"0-{size - 1}/{size}")))
            assert number >= oldest, f"o{name} has version {number} after write {oldest}"
            assert whole == size and answer.body == data.content(seed, last + 1 - first, first), f"o{name} has wrong bytes"
        return answer.status < 500

    def round(self, event, chance):
        name, over = chance.randrange(NAMES), threading.Event()

        def change(chance):
            try:
                getattr(self, event.replace(" ", "_"))(name, chance)
            finally:
                over.set()

        def read(chance):
            for turn in range(200):
                self.read(chance.choice([name, chance.randrange(NAMES)]), chance)
                if over.wait(0.02 * turn) and turn:
                    return

        together([lambda act=act, seed=chance.random(): act(random.Random(seed)) for act in (change, read, read, read)])  # noqa: B008
        until("the object can be read", lambda: self.read(name, chance, must=True))
        with contextlib.suppress(OSError, Closed):
            self.seen["rounds that left a partial object"] += self.tiers[0].cached(f"o{name}") not in (0, "whole")


@pytest.mark.root
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("rounds", [40, pytest.param(1000, marks=pytest.mark.big)])
def test_no_answer_mixes_versions_or_has_holes(tmp_path, rounds):
    chance, origin = random.Random(rounds), Origin()
    events = [event for event, weight in EVENTS.items() for _ in range(weight * rounds // sum(EVENTS.values()))]
    chance.shuffle(events)
    with contextlib.ExitStack() as stack:
        stack.callback(origin.stop)
        world = World(tmp_path, stack.enter_context(disks.disk(tmp_path / "disk", "512M")), origin)
        stack.callback(world.cluster.stop)
        world.cluster.start()
        for name in range(NAMES):
            world.write_at_the_origin(name, chance)
        # A round does not wait until the cluster has settled after the one before.
        expect(During.KILL)
        for event in events:
            world.round(event, chance)
    print(dict(world.seen))
    assert world.seen[206] > rounds and world.seen["rounds that left a partial object"] > 0
