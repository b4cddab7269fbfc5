"""A state that may be old deletes no object after a restore. The command names each setting that it holds back."""

import json
import re
import shutil
import subprocess

import pytest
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
