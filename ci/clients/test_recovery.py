"""Disaster recovery: the commands of docs/guide/recovery.md, run as they are printed."""

import json
import os
import re
import shutil
import subprocess

import boto3
import pytest
from harness import guide
from harness.data import content
from harness.losses import SCHEMES, Losses, until
from harness.node import Node, binary
from harness.wire import once

pytestmark = pytest.mark.timeout(900)

BACKUP, SALVAGE, WITH_BACKUP, WITHOUT_BACKUP, FROM_DISKS, CHECK = (block.text for block in guide.examples_of("test_recovery"))
TOKEN_KEY = "5e" * 32
COPIES, SLICES = ({"ec": {"enabled": True, **SCHEMES[scheme][0]}} for scheme in ("2 copies", "3+2"))


class Site(Losses):
    """A cluster that needs tokens, its operator, and the objects that it must serve."""

    def __init__(self, base, targets, **more):
        super().__init__(base, "2 copies", targets, tokens=True, token_key=TOKEN_KEY, **more)
        self.token, self.objects = self.nodes[0].token(), {}
        self.saved = base / "saved"
        self.saved.mkdir()

    def ask(self, method, target, body=None, headers=(), wire=None):
        return super().ask(method, target, body, headers or [("Authorization", f"Bearer {self.token}")], wire)

    def metric(self, name):
        return float(re.search(rf"^{name} (\S+)", self.must("GET", "/metrics").body.decode(), re.M)[1])

    def settled(self, seconds=120):
        def is_quiet():
            running = json.loads(self.must("GET", "/v1/cluster?what=running_all", {}).body)
            return self.metric("weir_replicas_settled") == 1 and not running

        until("the replicas are in sync, and no job runs", is_quiet, seconds)

    def shell(self, block, node=None, status=0):
        """Runs commands on the host of a node, and returns their output."""
        node = node or self.nodes[0]
        block = re.sub("/var/(tmp|backups)/weir", str(self.saved), block).replace("/etc/weir/weir.toml", str(node.config))
        variables = {"HOSTNAME": node.base.name, "WEIR_ENDPOINT": node.url, "WEIR_TOKEN": self.token, **node.environment}
        done = subprocess.run(["bash", "-ec", re.sub("^weir ", f"{binary()} ", block, flags=re.M)], text=True,
                              env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120)
        assert done.returncode == status, done.stdout
        return done.stdout

    def fill(self, bucket, count=12):
        """Writes objects, or new versions of them. Every fourth one is large enough for slices."""
        for number in range(count):
            name = f"{bucket}/dir/{number}"
            self.objects[name] = content(1, 100 if number % 4 else 300_000, 1000 * len(self.objects) + os.urandom(1)[0])
            self.must("PUT", f"/s3/{name}", self.objects[name])

    def serves_all(self):
        assert [name for name, data in self.objects.items() if self.must("GET", f"/s3/{name}").body != data] == []
        for bucket in {name.split("/")[0] for name in self.objects}:
            keys = re.findall("<Key>(.*?)<", self.must("GET", f"/s3/{bucket}").body.decode())
            assert [f"{bucket}/{key}" for key in keys] == sorted(n for n in self.objects if n.startswith(f"{bucket}/"))

    def buckets(self):
        """The properties of the users' buckets, on which all nodes must agree."""
        header = [("Authorization", f"Bearer {self.token}")]
        running = [node for node in self.nodes if node.process.poll() is None]
        first, *others = [json.loads(once(node.port, "GET", "/v1/daemon?what=bmd", None, header).body) for node in running]
        assert all(other == first for other in others)
        return {name: props for spaces in first["providers"].values() for name, props in spaces.get("@#", {}).items()}

    def accepts(self, token):
        return self.ask("GET", "/s3/b", headers=[("Authorization", f"Bearer {token}")]).status == 200

    def crash(self):
        for node in self.nodes:
            node.kill9()

    def lose_dirs(self, nodes):
        for node in nodes:
            shutil.rmtree(node.state)
            node.state.mkdir()
            (node.state / "token.key").write_text(TOKEN_KEY)

    def salvage(self, nodes=None):
        for file in self.saved.glob("*.salvage"):
            file.unlink()
        for node in nodes or self.nodes:
            self.shell(SALVAGE, node)

    def resume(self, without=()):
        self.nodes[0].start()
        for node in self.nodes[1:]:
            node.launch()
        self.give_up(without)
        self.bring_back([], 120)
        self.shell(CHECK)


def refusal(node):
    """The last words of a node that ends by itself."""
    node.process.wait(60)
    return node.log(2000)


def copy_dirs(nodes):
    for node in nodes:
        shutil.copytree(node.state, node.base / "copy")


def put_copies_back(nodes):
    for node in nodes:
        shutil.rmtree(node.state)
        shutil.copytree(node.base / "copy", node.state)


def survives_a_loss(site):
    lost = site.targets[:1]
    site.give_up(site.erase(lost))
    site.lose_dirs(lost)
    site.bring_back(lost, 120)
    site.objects = {name: data for name, data in site.objects.items() if not name.startswith("plain")}
    site.serves_all()
    for bucket, files in (("b", 2), ("later-copies", 2), ("later-slices", 3)):
        found = [path for path in site.files() if f"/@ais/{bucket}/" in str(path)]
        assert len(found) == files * 12, bucket


@pytest.mark.parametrize("each_loss", [False, pytest.param(True, marks=pytest.mark.big)])
def test_every_object_is_served_after_each_kind_of_restore(scratch, origin, each_loss):
    origin.make("far")
    with Site(scratch("restore"), 6, origins=[origin.url]) as site:
        site.create("plain")
        site.create("plain-then-protected")
        site.shell("weir user add ann --read ais://b\nweir user add bob --read ais://b")
        key = json.loads(site.shell("weir key create ann --json"))
        ann, bob = (site.nodes[0].token("--user", user) for user in ("ann", "bob"))
        site.shell(BACKUP)
        saved_targets = set(site.ids().values())
        assert (site.saved / "backup.state").stat().st_mode & 0o777 == 0o600
        assert site.ask("GET", "/v1/cluster/backup", headers=[("Authorization", f"Bearer {ann}")]).status == 403
        site.shell("weir user rm bob")
        site.create("later-copies", COPIES)
        site.create("later-slices", SLICES)
        names = ["b", "plain", "plain-then-protected", "later-copies", "later-slices", "far"]
        for bucket in names:
            site.fill(bucket)
        site.must("PATCH", "/v1/buckets/plain-then-protected?provider=ais", {"action": "set-bprops", "value": COPIES})
        site.settled()
        before = site.buckets()
        ids = {props["bid"] for props in before.values()}

        def restore(lost, command, without=()):
            site.crash()
            site.lose_dirs(lost)
            site.salvage()
            report = site.shell(command.rstrip() + "".join(f" --without {target}" for target in without))
            site.resume(without)
            site.serves_all()
            for bucket in names:
                site.fill(bucket, 5)
            site.serves_all()
            site.create(new := f"new-{len(ids)}")
            after = site.buckets()
            assert after[new]["bid"] not in ids
            ids.update(props["bid"] for props in after.values())
            for name in names:
                schemes = [(ec["enabled"], ec["enabled"] and ec["parity_slices"]) for ec in (before[name]["ec"], after[name]["ec"])]
                assert schemes[0] == schemes[1], name
            if each_loss:
                survives_a_loss(site)
                for bucket in names:
                    site.fill(bucket)
            return report

        # The targets have a newer state than the backup.
        assert "gaps: 0" in restore(site.gateways, WITH_BACKUP)
        assert (site.accepts(ann), site.accepts(bob)) == (True, False)
        assert "gaps: 0" in restore(site.gateways, WITHOUT_BACKUP)
        assert (site.accepts(ann), site.accepts(bob)) == (True, False)

        # Only the backup is left, and it still has the targets that were lost after it.
        report = restore(site.nodes, WITH_BACKUP, saved_targets - set(site.ids().values()))
        for gap in ("revoked later are valid again", "ais://later-slices was found on the disks, with slices 3 + 2",
                    "ais://plain-then-protected has changed", "s3://far was found"):
            assert gap in report
        s3 = boto3.client("s3", endpoint_url=site.url, aws_access_key_id=key["id"], aws_secret_access_key=key["secret"])
        assert s3.get_object(Bucket="b", Key="dir/0")["Body"].read() == site.objects["b/dir/0"]

        report = restore(site.nodes, FROM_DISKS)
        assert "users, access keys" in report and "ais://b was found on the disks, with 2 replicas" in report
        assert not site.accepts(ann)
        assert site.buckets()["later-slices"]["bid"] == before["later-slices"]["bid"]
        survives_a_loss(site)


def test_three_gateways_are_restored_through_mistakes_and_without_a_target(scratch):
    with Site(scratch("three"), 3, gateways=3, intra_tls="required") as site:
        site.create("plain")
        site.fill("b")
        site.shell(BACKUP)
        assert "stop the node first" in site.shell(SALVAGE, status=1)
        down, down_id = site.targets[2], site.ids()[site.targets[2].port]
        site.fill("plain")
        site.crash()
        site.lose_dirs(site.gateways)

        # The empty gateways create a new cluster. It must not cost the old one anything.
        for node in [*site.gateways, site.targets[0]]:
            node.launch()
        assert "Keep its directory and disks" in refusal(site.targets[0])
        until("the new cluster has formed", lambda: all(gateway.answers() for gateway in site.gateways))
        assert "may be the last copy" in site.shell(BACKUP, status=1)
        site.shell(BACKUP.replace("backup.state", "other.state"))
        site.crash()
        site.salvage(site.nodes[:-1])

        good = (site.saved / "backup.state").read_bytes()
        (site.saved / "damaged.state").write_bytes(good[:100] + bytes([good[100] ^ 1]) + good[101:])
        assert "damaged.state: is damaged" in site.shell(WITH_BACKUP.replace("backup.state", "damaged.state"), status=1)
        assert "expected files of one cluster" in site.shell(WITH_BACKUP.replace("backup.state", "other.state"), status=1)
        assert f"{down_id} at 127.0.0.1:{down.port}" in site.shell(WITH_BACKUP, status=1)
        command = f"{WITH_BACKUP.strip()} --without {down_id}"
        assert "on a gateway" in site.shell(command, site.targets[0], status=1)
        for seconds in (0.01, 0.02, 0.04, 0.08):
            site.shell(f"{command} &\nsleep {seconds}; kill -9 $! || true; wait")
        report = site.shell(command)
        assert f"target {down_id} has no file" in report
        assert site.shell(command) == report

        site.nodes[0].start()
        for node in site.nodes[1:-1]:
            node.launch()
        site.create("meanwhile")
        site.bring_back([down], 120)
        assert sorted(site.buckets()) == ["b", "meanwhile", "plain"]
        site.serves_all()
        site.fill("meanwhile")
        until("all gateways vote", lambda: site.metric("weir_raft_voters") == 3)


def test_a_gateway_with_an_old_copy_stops_even_if_it_has_gone_on_alone(scratch):
    with Site(scratch("old"), 2) as site:
        gateway = site.nodes[0]
        gateway.stop()
        copy_dirs([gateway])
        site.bring_back([gateway])
        site.create("later")
        site.fill("later")
        site.stop()
        put_copies_back([gateway])
        gateway.start()
        # Its log grows longer than that of the targets.
        for number in range(8):
            site.create(f"fork-{number}")
        site.targets[0].launch()
        assert "state is an old copy" in refusal(gateway)
        gateway.launch()
        assert "weir cluster restore" in refusal(gateway) and gateway.process.returncode == 1
        site.crash()
        site.salvage()
        site.shell(WITHOUT_BACKUP)
        site.resume()
        assert sorted(site.buckets()) == ["b", "later"]
        site.serves_all()

        # One target alone loses its directory.
        target = site.targets[1]
        target.kill9()
        site.lose_dirs([target])
        target.launch()
        assert "may be their last copy" in refusal(target)
        site.salvage([target])
        site.bring_back([target], 120)
        site.serves_all()
        site.fill("b")


@pytest.mark.big
def test_one_of_three_gateways_catches_up_from_an_old_copy_and_all_three_are_refused(scratch):
    with Site(scratch("copies"), 2, gateways=3) as site:
        until("all gateways vote", lambda: site.metric("weir_raft_voters") == 3)
        site.stop()
        copy_dirs(site.gateways)
        site.start()
        site.create("later")
        site.fill("later")
        leader = json.loads(site.must("GET", "/v1/daemon?what=smap").body)["proxy_si"]["public_net"]["daemon_port"]
        follower = next(gateway for gateway in site.gateways if gateway.port != int(leader))
        follower.stop()
        put_copies_back([follower])
        site.bring_back([follower])
        assert sorted(site.buckets()) == ["b", "later"]

        site.stop()
        put_copies_back(site.gateways)
        for node in site.nodes:
            node.launch()
        until("a gateway stops", lambda: any("state is an old copy" in gateway.log() for gateway in site.gateways))
        site.crash()
        site.salvage()
        site.shell(WITHOUT_BACKUP)
        site.resume()
        assert sorted(site.buckets()) == ["b", "later"]
        site.serves_all()


@pytest.mark.big
def test_nodes_with_both_roles_and_a_target_that_joined_after_the_backup(scratch):
    site = Site(scratch("both"), 1, gateways=3, intra_tls="required")
    for node in site.gateways:
        text = node.config.read_text().replace('role = "gateway"', 'role = "both"')
        node.config.write_text(f'mountpaths = ["{node.mountpaths[0]}"]\n{text}')
    late = site.nodes.pop()
    site.targets = site.nodes
    with site:
        site.create("plain")
        site.fill("b", 40)
        site.fill("plain", 40)
        site.shell(BACKUP)
        site.nodes.append(late)
        site.bring_back([late], 120)
        for lost in (site.gateways, site.nodes):
            site.fill("b", 20)
            site.fill("plain", 20)
            site.crash()
            site.lose_dirs(lost)
            site.salvage()
            assert ("is taken in with its objects" in site.shell(WITH_BACKUP)) == (late in lost)
            site.resume()
            site.serves_all()
            until("all gateways vote", lambda: site.metric("weir_raft_voters") == 3)


class Single(Site):
    """One process with both roles."""

    def __init__(self, base):
        node = Node(base / "n0", tokens=True)
        (node.state / "token.key").write_text(TOKEN_KEY)
        self.nodes = self.gateways = self.targets = [node]
        self.base, self.gateway, self.mounts, self.ec = base, node.port, [], {"enabled": False}
        self.token, self.objects, self.saved = node.token(), {}, base / "saved"
        self.saved.mkdir()

    def start(self):
        self.nodes[0].start()

    def settled(self, seconds=0):
        """It has no replicas."""


def test_a_single_node_comes_back_with_and_without_a_backup(scratch):
    with Single(scratch("single")) as site:
        site.shell("weir user add ann --read ais://b")
        ann = site.nodes[0].token("--user", "ann")
        site.shell(BACKUP)
        site.create("mirrored", {"mirror": {"enabled": True, "copies": 2}})
        for command in (WITH_BACKUP, FROM_DISKS):
            site.fill("b")
            site.fill("mirrored")
            site.crash()
            site.lose_dirs(site.nodes)
            with pytest.raises(RuntimeError, match="keep the disk as it is"):
                site.start()
            site.salvage()
            with pytest.raises(RuntimeError, match="an identity, and no state"):
                site.start()
            assert "add --from-disks" in site.shell(WITHOUT_BACKUP, status=1)
            site.shell(command)
            site.start()
            site.serves_all()
            assert site.buckets()["mirrored"]["mirror"]["enabled"]
            assert site.accepts(ann) == (command == WITH_BACKUP)
