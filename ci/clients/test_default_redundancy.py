"""A new local bucket survives one failure, whichever call creates it, unless its creator chooses a single copy."""

import json
import shutil

import pytest
from harness.cluster import Cluster
from harness.losses import until
from harness.node import Node, weir
from harness.wire import once


def copies(url, bucket):
    """The targets that have each object of a bucket, and the disks of each."""
    props = json.loads(weir(url, "show", "bucket", bucket, "--json"))
    props = props.get("props", props)
    ec, mirror = props["ec"], props["mirror"]
    return ec["parity_slices"] + 1 if ec["enabled"] else 1, mirror["copies"] if mirror["enabled"] else 1


def exposed(url):
    """The buckets that `weir status` names."""
    return weir(url, "status").partition("would destroy objects of ")[2].partition("\n")[0]


@pytest.fixture(params=[(1, 1), (1, 2), (2, 1)], ids=["one disk", "two disks", "two hosts"])
def site(request, scratch):
    hosts, disks = request.param
    cluster = Cluster(scratch("cluster"), hosts=hosts, mountpaths=disks, shards=1)
    cluster.start()
    yield cluster, request.param
    for node in cluster.nodes:
        node.kill9()


def test_each_way_to_a_new_bucket_gives_the_default(site):
    cluster, default = site
    url = cluster.url
    weir(url, "create", "ais://made", "-p", "mirror.enabled=false" if default == (2, 1) else "ec.enabled=false")
    weir(url, "create", "ais://chosen", "--replicas", "1")
    weir(url, "create", "ais://old", "ais://reset", "-p", "ec.enabled=false", "-p", "mirror.enabled=false")
    assert once(cluster.nodes[0].port, "PUT", "/s3/by-s3").status == 200
    for name in "old", "chosen":
        weir(url, "cp", f"ais://{name}", f"ais://{name}-copy")
    for name in "made", "reset":
        weir(url, "bucket", "props", "reset", f"ais://{name}")
    assert {copies(url, f"ais://{name}") for name in ("made", "by-s3", "old-copy", "reset")} == {default}
    assert {copies(url, f"ais://{name}") for name in ("chosen", "chosen-copy", "old")} == {(1, 1)}
    names = ["by-s3", "made", "old", "old-copy", "reset"] if default == (1, 1) else ["old"]
    until("the note", lambda: exposed(url) == ", ".join(f"ais://{name}" for name in names))
    for name in {*names, "made"}:
        weir(url, "bucket", "props", "set", f"ais://{name}", "--replicas", "1")
    until("no note", lambda: not exposed(url))
    assert copies(url, "ais://made") == (1, 1)


def test_a_first_bucket_survives_the_loss_of_a_disk(scratch):
    node, names = Node(scratch("node"), mountpaths=2, first_buckets=["first"]), [f"/s3/first/{number}" for number in range(20)]
    node.start()
    try:
        assert all(once(node.port, "PUT", name, body=name.encode()).status == 200 for name in names)
        weir(node.url, "mountpath", "detach", "--no-resilver", node.mountpaths[0])
        shutil.rmtree(node.mountpaths[0])
        assert [once(node.port, "GET", name).body.decode() for name in names] == names
    finally:
        node.kill9()


def test_data_slices_end_the_replication_of_large_objects(scratch):
    cluster = Cluster(scratch("cluster"), gateways=1, targets=4, mountpaths=1, shards=1)
    cluster.start()
    try:
        weir(cluster.url, "create", "ais://sliced")
        weir(cluster.url, "bucket", "props", "set", "ais://sliced", "ec.enabled=true", "ec.data_slices=2", "ec.parity_slices=1")
        assert "262144" in weir(cluster.url, "show", "bucket", "ais://sliced", "--json")
    finally:
        for node in cluster.nodes:
            node.kill9()
