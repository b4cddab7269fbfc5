"""The steps of docs/guide/hosts.md that replace a host with both roles, and that back up a bucket."""

import json
import re
import shlex
import subprocess

import pytest
from harness import data, guide
from harness.cluster import Member
from harness.losses import until
from harness.node import binary
from harness.origin import Origin
from harness.ports import free_port
from harness.repeats import repeat
from harness.wire import metric, once

pytestmark = pytest.mark.big
ADD, STILL_RUNS, IS_LOST = (block.text for block in guide.examples_of("test_replacing_a_host"))
OBJECTS = {f"d/{number}": data.content(number, 1000 + number) for number in range(60)}


def weir(node, *words):
    done = subprocess.run([binary(), *words, "--endpoint", node.url], capture_output=True, text=True, timeout=180)
    assert done.returncode == 0, done.stderr
    return done.stdout


def as_printed(node, line, **values):
    """Runs a line of the guide with these values for its placeholders. The output is returned instead of redirected."""
    _, *words = shlex.split(line.partition(" > ")[0], comments=True)
    return weir(node, *(values.get(word, word) for word in words))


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
    [add] = ADD.splitlines()
    add = add.replace("192.0.2.9:8080", "127.0.0.1:1").replace("/etc/weir/secret", f"{secret} --json")
    printed = json.loads(as_printed(stays, add))
    new = Member(tmp_path, printed["role"], printed["seeds"], secret, (free_port(), free_port()), mountpaths=1)
    cluster.nodes.append(new)
    new.launch()
    until("the new host has joined", lambda: new.url in weir(stays, "show", "cluster"))

    def wait_until_away(part, id_):
        until(f"{id_} is away", lambda: "silent_since" in the_map(stays)[part][id_])

    if is_lost:
        remove_target, remove_gateway = IS_LOST.splitlines()
        wait_until_away("tmap", target)
        as_printed(stays, remove_target, TARGET_ID=target)
    else:
        set_primary, remove_target, wait, remove_gateway = STILL_RUNS.splitlines()
        as_printed(stays, set_primary, OTHER_GATEWAY_ID=ids_of(stays)[0])
        rebalance = re.search(r"\bg\d+\b", as_printed(stays, remove_target, TARGET_ID=target))[0]
        as_printed(stays, wait, REBALANCE_ID=rebalance)
        assert old.process.wait(180) == 0
    wait_until_away("pmap", gateway)
    as_printed(stays, remove_gateway, GATEWAY_ID=gateway)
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
