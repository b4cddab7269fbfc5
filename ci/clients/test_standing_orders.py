"""A standing order acts only while it stands. After a restore, the command names each setting that it holds back."""

import json
import re
import shutil
import subprocess

import pytest
from harness.files import found
from harness.node import binary
from harness.readers import wait_for
from harness.wire import once

PAST = {"Date": "2020-01-01T00:00:00Z"}
RULES = {
    "by-date": [{"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": PAST}],
    "by-days": [{"ID": "<Status>", "Status": " Enabled ", "Filter": {"Prefix": "o"}, "Expiration": {"Days": 1}},
                {"ID": "off", "Status": "Disabled", "Filter": {}, "Expiration": PAST}],
    "uploads": [{"ID": "parts", "Status": "Enabled", "Filter": {}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}],
}


def run(*words):
    done = subprocess.run([binary(), *map(str, words)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def weir(node, *words):
    return run(*words, "--endpoint", node.url)


def rules(node, bucket):
    return json.loads(weir(node, "bucket", "lifecycle", "show", f"ais://{bucket}"))["Rules"]


def evicts(node):
    return json.loads(once(node.port, "HEAD", "/v1/buckets/scratch?provider=ais").header("ais-bucket-props"))["lru"]["enabled"]


def day_seconds(node):
    return json.loads(once(node.port, "GET", "/v1/s3").body)["day_seconds"]


@pytest.fixture
def ordered(start):
    """A node with each kind of standing order."""
    node = start("standing-orders")
    weir(node, "create", "ais://scratch", *(f"ais://{bucket}" for bucket in RULES))
    weir(node, "bucket", "props", "set", "ais://scratch", "lru.enabled=true")
    weir(node, "s3", "set", "day_seconds=60")
    for bucket, its in RULES.items():
        weir(node, "bucket", "lifecycle", "set", f"ais://{bucket}", json.dumps({"Rules": its}))
    yield node
    node.stop()


def test_the_orders_of_a_backup_wait_for_the_operator(ordered):
    node, backup = ordered, ordered.base / "backup"
    before = {bucket: rules(node, bucket) for bucket in RULES}
    weir(node, "cluster", "backup", backup)
    node.stop()
    shutil.rmtree(node.state)
    node.state.mkdir()
    said = run("cluster", "restore", "--config", node.config, backup)
    node.start()
    for bucket, its in RULES.items():
        assert rules(node, bucket) == [rule | {"Status": "Disabled"} for rule in before[bucket]]
        assert re.search(f'ais://{bucket} has these lifecycle rules disabled.*: "{its[0]["ID"]}"\\.', said), said
        assert once(node.port, "PUT", f"/{bucket}/o", b"new").status == 200
        assert once(node.port, "HEAD", f"/{bucket}/o").header("x-amz-expiration") is None
    assert (evicts(node), day_seconds(node)) == (False, 86400)

    for command in re.findall(r"`weir ([^`]*=[^`]*)`", said):
        weir(node, *command.split())
    assert (evicts(node), day_seconds(node)) == (True, 60)
    enabled = [rule | {"Status": "Enabled"} for rule in rules(node, "by-date")]
    weir(node, "bucket", "lifecycle", "set", "ais://by-date", json.dumps({"Rules": enabled}))
    wait_for(lambda: once(node.port, "HEAD", "/by-date/o").status == 404)
    assert once(node.port, "GET", "/by-days/o").body == b"new"


def test_an_old_directory_with_orders_starts_only_after_a_restore(ordered):
    node, copy = ordered, ordered.base / "copy"
    node.stop()
    shutil.copytree(node.state, copy)
    node.start()
    weir(node, "bucket", "lifecycle", "rm", "ais://by-date")
    assert once(node.port, "PUT", "/by-date/o", b"new").status == 200
    node.stop()
    shutil.rmtree(node.state)
    copy.rename(node.state)
    refused = subprocess.run([binary(), "serve", "--config", node.config], capture_output=True, text=True, timeout=120)
    assert refused.returncode != 0 and "older copy than its disks" in refused.stderr, refused.stderr
    assert "ais://by-date has these lifecycle rules disabled" in run("cluster", "restore", "--config", node.config)
    node.start()
    assert [rule["Status"] for rule in rules(node, "by-date")] == ["Disabled"]
    assert once(node.port, "GET", "/by-date/o").body == b"new"


def test_a_restore_names_buckets_that_stand_for_remote_ones(start, origin):
    node = start("backed", origins=[origin.url])
    origin.make("behind")
    weir(node, "create", "ais://front")
    weir(node, "bucket", "props", "set", "ais://front", "backend_bck=s3://behind")
    weir(node, "cluster", "backup", node.base / "backup")
    node.stop()
    shutil.rmtree(node.state)
    node.state.mkdir()
    assert "ais://front stands for s3://behind" in run("cluster", "restore", "--config", node.config, node.base / "backup")


def test_a_current_state_keeps_its_orders(ordered):
    node = ordered
    before = {bucket: rules(node, bucket) for bucket in RULES}
    node.stop()
    assert "gaps: 0" in run("cluster", "restore", "--config", node.config)
    node.start()
    assert {bucket: rules(node, bucket) for bucket in RULES} == before
    assert (evicts(node), day_seconds(node)) == (True, 60)


def test_a_restore_opens_no_bucket_until_the_operator_says_so(start):
    node = start("openings")
    weir(node, "create", "ais://open")
    weir(node, "s3", "set", "anonymous=true", "signature_v2=true")
    statements = [{"Effect": effect, "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::open/*"}
                  for effect, action in (("Allow", "s3:GetObject"), ("Deny", "s3:PutObject"))]
    weir(node, "bucket", "policy", "set", "ais://open", json.dumps({"Statement": statements}))
    weir(node, "cluster", "backup", node.base / "backup")
    node.stop()
    shutil.rmtree(node.state)
    node.state.mkdir()
    said = run("cluster", "restore", "--config", node.config, node.base / "backup")
    node.start()

    def is_public():
        return b">true<" in once(node.port, "GET", "/open?policyStatus").body

    assert "the policy of ais://open allows nothing" in said and "allows nothing after a restore" in weir(node, "top", "--json")
    assert not is_public() and once(node.port, "PUT", "/open/x", b"x").status == 403
    assert weir(node, "s3", "show").count("false") == 2
    for command in re.findall(r"`weir ([^`]*=[^`]*)`", said):
        weir(node, *command.split())
    weir(node, "bucket", "policy", "set", "ais://open", weir(node, "bucket", "policy", "show", "ais://open"))
    assert is_public() and "false" not in weir(node, "s3", "show")


def expire_all(node, bucket):
    weir(node, "bucket", "lifecycle", "set", f"ais://{bucket}", json.dumps(RULES["by-date"]))


def count(node, bucket):
    return len(weir(node, "ls", f"ais://{bucket}/o").splitlines())


def expiries(node):
    return [job for job in json.loads(once(node.port, "GET", "/v1/cluster?what=running_all", b"{}").body) or [] if job.startswith("expire")]


def test_an_expiry_acts_only_while_its_order_stands(assemble):
    """The jobs of two unprotected buckets wait for a target. Their orders are withdrawn before it returns."""
    cluster = assemble("withdrawn", hosts=3, shards=1)
    node, away = cluster.nodes[0], cluster.nodes[2]
    weir(node, "create", "--replicas", "1", "ais://removed", "ais://read-only", "ais://unguarded")
    weir(node, "create", "ais://safe", "-p", "ec.enabled=true", "-p", "ec.parity_slices=1", "-p", "ec.objsize_limit=-1")
    wait_for(lambda: once(node.port, "GET", "/v1/cluster?what=running_all", b"{}").body in (b"null", b"[]"))
    for bucket in ("removed", "read-only", "unguarded", "safe"):
        assert all(once(node.port, "PUT", f"/{bucket}/o{n}", b"x").status == 200 for n in range(30))
    # A small object has its file only after the journal is written back.
    disks = [path for each in cluster.nodes for path in each.mountpaths]
    wait_for(lambda: all(len(found(disks, f"@ais/{bucket}/%ob/o*")) == 30 for bucket in ("removed", "read-only")))
    theirs = {bucket: len(found(away.mountpaths, f"@ais/{bucket}/%ob/o*")) for bucket in ("removed", "read-only")}
    assert all(theirs.values())
    away.kill9()
    wait_for(lambda: "away" in weir(node, "top", "--json"))
    for bucket in theirs:
        expire_all(node, bucket)
    wait_for(lambda: len(expiries(node)) == 2)
    expire_all(node, "safe")
    wait_for(lambda: b"<Key>" not in (page := once(node.port, "GET", "/safe")).body and page.status == 200)
    weir(node, "bucket", "lifecycle", "rm", "ais://removed")
    weir(node, "bucket", "props", "set", "ais://read-only", "access=ro")
    wait_for(lambda: not expiries(node))
    away.launch()
    cluster.wait()
    expire_all(node, "unguarded")
    wait_for(lambda: b"<Key>" not in (page := once(node.port, "GET", "/unguarded")).body and page.status == 200)
    for bucket, objects in theirs.items():
        assert objects <= count(node, bucket), bucket
