"""The steps of OPERATIONS.md that replace a host with both roles, and that back up a bucket."""

import json
import subprocess

import pytest
from harness import data
from harness.cluster import Member
from harness.losses import until
from harness.node import binary
from harness.origin import Origin
from harness.ports import free_port
from harness.repeats import repeat
from harness.wire import metric, once

pytestmark = pytest.mark.big
OBJECTS = {f"d/{number}": data.content(number, 1000 + number) for number in range(60)}


def weir(node, *words):
    done = subprocess.run([binary(), *words, "--endpoint", node.url], capture_output=True, text=True, timeout=180)
    assert done.returncode == 0, done.stderr
    return done.stdout


def the_map(node):
    return json.loads(once(node.port, "GET", "/v1/daemon?what=smap").body)


def ids_of(node):
    """The IDs of its gateway and of its target."""
    nodes = the_map(node)
    return [next(id_ for id_, one in nodes[part].items() if one["public_net"]["direct_url"] == node.url) for part in ("pmap", "tmap")]


def fill(node, bucket, *props):
    weir(node, "create", *(word for prop in props for word in ("-p", prop)), f"ais://{bucket}")
    for name, content in OBJECTS.items():
        assert repeat(f"PUT {name}", lambda: once(node.port, "PUT", f"/{bucket}/{name}", content)).status == 200  # noqa: B023


def objects(node, bucket):
    return {name: once(node.port, "GET", f"/{bucket}/{name}").body for name in OBJECTS}


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_host_with_both_roles_is_replaced(assemble, tmp_path, is_lost):
    cluster = assemble(f"replaced-{is_lost}", hosts=3, mountpaths=1)
    old, stays, _ = cluster.nodes
    fill(stays, "plain")
    fill(stays, "safe", "ec.enabled=true", "ec.objsize_limit=-1", "ec.parity_slices=1")
    gateway, target = ids_of(old)
    if is_lost:
        old.kill9()
    secret = old.base.parent / "secret"
    printed = json.loads(weir(stays, "cluster", "add", "--role", "both", "--listen", "127.0.0.1:1", "--mountpath", "/d",
                              "--join-secret", str(secret), "--json"))
    new = Member(tmp_path, printed["role"], printed["seeds"], secret, (free_port(), free_port()), mountpaths=1)
    cluster.nodes.append(new)
    new.launch()
    until("the new host has joined", lambda: new.url in weir(stays, "show", "cluster"))

    def wait_until_away(part, id_):
        until(f"{id_} is away", lambda: "silent_since" in the_map(stays)[part][id_])

    if is_lost:
        wait_until_away("tmap", target)
        weir(stays, "cluster", "remove", "--lost", target)
    else:
        weir(stays, "cluster", "set-primary", ids_of(stays)[0])
        weir(stays, "cluster", "remove", target)
        assert old.process.wait(180) == 0
    wait_until_away("pmap", gateway)
    weir(stays, "cluster", "remove", "--lost", gateway)
    until("the cluster is at rest",
          lambda: metric(stays.port, "weir_raft_voters") == 3 and metric(stays.port, "weir_replicas_settled") == 1)
    assert objects(new, "safe") == OBJECTS
    assert is_lost or objects(new, "plain") == OBJECTS


def test_a_bucket_comes_back_from_its_copy_at_an_origin(start):
    origin = Origin()
    try:
        origin.make("backup")
        first, second = (start(name, origins=[origin.url]) for name in ("backed-up", "restored"))
        fill(first, "data")
        weir(first, "cp", "ais://data", "s3://backup")
        weir(second, "cp", "s3://backup", "ais://data", "--all")
        assert objects(second, "data") == OBJECTS
    finally:
        origin.stop()
