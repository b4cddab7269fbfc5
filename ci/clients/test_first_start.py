"""Mistakes of the first days: a disk that cannot work, a cluster that is not complete, two nodes on one host."""

import os
import subprocess

import pytest
from harness.cluster import Cluster
from harness.node import Node, binary
from harness.readers import wait_for
from harness.wire import once


def test_a_cluster_is_not_ready_without_a_target(tmp_path):
    cluster = Cluster(tmp_path, targets=1)
    try:
        gateway = cluster.gateways[0]
        gateway.answers = lambda: b"no target yet" in health(gateway)
        gateway.start()
        assert once(gateway.port, "GET", "/v1/health?prr=true").status == 503
        cluster.targets[0].launch()
        cluster.wait()
    finally:
        cluster.stop()


def health(node):
    try:
        return once(node.port, "GET", "/v1/health?prr=true").body
    except OSError:
        return b""


def test_two_nodes_have_one_port_on_two_addresses(start, tmp_path):
    first = start("first")
    second = Node(tmp_path, listen=f"127.0.37.9:{first.port}")
    second.answers = lambda: True
    second.start()
    try:
        wait_for(lambda: "listening on" in second.log() or second.process.poll() is not None)
        assert second.process.poll() is None, second.log()
    finally:
        second.stop()


@pytest.mark.root
def test_the_check_tries_a_new_disk(tmp_path):
    if os.geteuid():
        pytest.skip("needs root")
    (disk := tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "ramfs", "ramfs", disk], check=True)
    try:
        command = [binary(), "serve", "--check", "--dir", tmp_path / "state", "--mountpath", disk / "new"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 1 and "no extended attributes" in done.stderr, done.stderr
        assert not list(disk.iterdir())
    finally:
        subprocess.run(["umount", disk], check=True)
