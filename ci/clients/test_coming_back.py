"""Nodes that come back with emptied disks or as new nodes, and how they say that they are in service.
ci/xtask/rigs has the same on a real Kubernetes and under a real systemd."""

import json
import pathlib
import re
import shutil
import socket
import tempfile

import pytest
from harness.node import weir
from harness.readers import wait_for
from harness.wire import once

PROTECTED = ["-p", "ec.enabled=true", "-p", "ec.objsize_limit=-1", "-p", "ec.parity_slices=1"]
NAMES = [f"/s3/b/{number}" for number in range(20)]


def put_all(node):
    assert {once(node.port, "PUT", name, body=name.encode()).status for name in NAMES} == {200}


def statuses(node):
    answers = {name: once(node.port, "GET", name) for name in NAMES}
    assert all(answer.body == name.encode() for name, answer in answers.items() if answer.status == 200)
    return {answer.status for answer in answers.values()}


def metric(node, name):
    return sum(map(float, re.findall(rf"^{name}\S* (.*)", once(node.port, "GET", "/metrics").body.decode(), re.MULTILINE)))


def empty(directory):
    for entry in directory.iterdir():
        shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


@pytest.fixture
def disks(tmp_path):
    """Two mountpaths on another mount than the node's state. Each is a link, so that a test can put another place behind it."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other:
        for name in "01":
            (pathlib.Path(other) / name).mkdir()
            (tmp_path / name).symlink_to(pathlib.Path(other) / name)
        yield [tmp_path / name for name in "01"]


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize("copies", [1, 2])
def test_an_emptied_disk_is_used_again(disks, start, is_running, copies):
    node = start(mountpath_dirs=disks)
    weir(node.url, "create", "ais://b", *(["-p", "mirror.enabled=true", "-p", "mirror.copies=2"] if copies > 1 else ["--replicas", "1"]))
    put_all(node)
    node.stop()
    if is_running:
        node.start()
    empty(disks[0])
    if not is_running:
        node.start()
    wait_for(lambda: metric(node, "weir_disks_emptied_total") == 1 and metric(node, "weir_disks_settled") == 1)
    assert metric(node, "weir_disk_in_service") == 2
    if copies > 1:
        wait_for(lambda: len(list((disks[0] / "@ais/b/%ob").glob("*"))) == len(NAMES))
    assert statuses(node) == ({200} if copies > 1 else {200, 404})
    assert "found a disk empty: the objects of ais://b that" in weir(node.url, "top")
    put_all(node)
    node.stop()
    node.start()
    assert statuses(node) == {200}


def test_a_disk_that_has_moved_to_another_path_has_lost_nothing(disks, start):
    node = start(mountpath_dirs=disks[:1])
    weir(node.url, "create", "ais://b")
    put_all(node)
    node.stop()
    for entry in disks[0].iterdir():
        entry.rename(disks[1] / entry.name)
    node = start(mountpath_dirs=disks, dir=node.state)
    wait_for(lambda: metric(node, "weir_disks_settled") == 1)
    assert statuses(node) == {200} and metric(node, "weir_disks_emptied_total") == 0


def test_another_empty_directory_is_not_an_emptied_disk(disks, start):
    node = start(mountpath_dirs=disks)
    weir(node.url, "create", "ais://b", "--replicas", "1")
    put_all(node)
    node.stop()
    real = disks[0].resolve()
    (real.parent / "below").mkdir()
    for place in (real.parent / "below", real):
        disks[0].unlink()
        disks[0].symlink_to(place)
        node.start()
        assert statuses(node) == {200, 503} and not list((real.parent / "below").iterdir())
        node.stop()
    node.start()
    weir(node.url, "mountpath", "enable", disks[0])
    assert statuses(node) == {200}


@pytest.mark.parametrize("has_unprotected", [False, True])
def test_a_new_node_replaces_its_predecessor_only_if_that_loses_nothing(assemble, has_unprotected):
    cluster = assemble(targets=2, replace_predecessor=True)
    [gateway], lost = cluster.gateways, cluster.targets[0]
    weir(cluster.url, "create", "ais://b", *PROTECTED)
    if has_unprotected:
        weir(cluster.url, "create", "--replicas", "1", "ais://plain")
    put_all(gateway)

    def targets():
        return set(json.loads(weir(cluster.url, "show", "cluster", "--json"))["tmap"])

    before = targets()
    lost.kill9()
    for directory in (lost.state, *lost.mountpaths):
        empty(directory)
    lost.start()
    wait_for(lambda: once(lost.port, "GET", "/v1/health?in_service=true").status == 200)
    assert sum(len(list(disk.glob("@ais/b/%ob/*"))) for disk in lost.mountpaths) > 0 or metric(lost, "weir_disk_unfiled") > 0
    if has_unprotected:
        assert before < targets()
        weir(cluster.url, "cluster", "remove", "--lost", "127.0.0.1")
    weir(cluster.url, "cluster", "wait", "--timeout", 120)
    assert len(targets()) == 2 and len(targets() & before) == 1
    cluster.targets[1].kill9()
    wait_for(lambda: statuses(gateway) == {200})
    assert once(lost.port, "GET", "/v1/health?in_service=true").status == 200, "the loss of another target"


def test_systemd_hears_of_the_start_and_the_stop(start, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        name = f"weir-{tmp_path}"[-100:]
        systemd.bind("\0" + name)
        systemd.settimeout(60)
        node = start(environment={"NOTIFY_SOCKET": "@" + name})
        assert [systemd.recv(200) for _ in range(2)][1] == b"READY=1\nSTATUS="
        node.stop()
        assert systemd.recv(200) == b"STOPPING=1"


def test_a_reserve_counts_neither_as_used_nor_as_free(disks, start):
    node = start(mountpath_dirs=disks[:1], reserved_percent=20)
    assert metric(node, "weir_disk_size_bytes") == pytest.approx(shutil.disk_usage(disks[0]).total * 0.8, rel=0.001)


def test_each_request_of_a_client_counts_once(assemble):
    cluster = assemble(targets=2)
    weir(cluster.url, "create", "ais://b")
    put_all(cluster.gateways[0])
    assert statuses(cluster.targets[0]) == {200}
    assert weir(cluster.url, "get", "ais://b/7", "-") == NAMES[7]
    size = sum(map(len, NAMES))
    names = ['requests_total{op="put"', 'requests_total{op="get"', "received_bytes_total", "sent_bytes_total"]
    wait_for(lambda: [sum(metric(node, f"weir_client_{name}") for node in cluster.nodes) for name in names] == [20, 21, size, size + 7])
