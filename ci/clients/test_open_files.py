"""A node at its limit of open files refuses connections or requests, and keeps its disks."""

import contextlib
import http.client
import resource
import socket

import pytest
from harness import data
from harness.node import Node
from harness.readers import wait_for
from harness.wire import once

LIMIT = 512
# Objects of the first size go through the journal.
SIZES = [100, 200_000]


class Limited(Node):
    def command(self):
        return ["prlimit", f"--nofile={LIMIT}", *super().command()]


@pytest.fixture
def node(scratch):
    node = Limited(scratch("open-files"), mountpaths=1, shards=1)
    node.start()
    try:
        assert once(node.port, "PUT", "/s3/bucket").status == 200
        yield node
    finally:
        node.stop()


@pytest.fixture
def ask(node):
    """Sends a request on a connection that is open already, and returns the status and the body."""
    def send(method, target, body=None):
        connection.request(method, target, body)
        answer = connection.getresponse()
        return answer.status, answer.read()

    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)) as connection:
        assert send("GET", "/v1/health")[0] == 200
        yield send


def test_idle_connections_leave_descriptors_for_the_disk(node, ask):
    with contextlib.ExitStack() as idle:
        for _ in range(LIMIT + 50):
            last = idle.enter_context(socket.create_connection(("127.0.0.1", node.port), timeout=5))
        assert last.recv(1) == b"", "expected the node to close the connection"
        for number in range(LIMIT // 2):
            target, body = f"/s3/bucket/{number}/o", data.content(str(number), SIZES[number % 2])
            assert ask("PUT", target, body)[0] == 200
            # The node keeps an object open from its second read on.
            assert [ask("GET", target) == (200, body) for _ in range(3)] == [True] * 3
    wait_for(node.answers)
    assert "out of service" not in node.log()


def test_a_node_without_any_descriptor_keeps_its_disk_and_its_acknowledged_writes(node, ask):
    stored = {}
    for turn in range(20):
        for size in SIZES:
            stored[f"/s3/bucket/{turn}/{size}/o"] = body = data.content(str(turn), size)
            wait_for(lambda turn=turn, size=size, body=body: once(node.port, "PUT", f"/s3/bucket/{turn}/{size}/o", body).status == 200)
        # The journal still has the small object, and its file cannot be created now.
        assert ask("PUT", "/s3/bucket/last/o", b"last")[0] == 200
        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (0, LIMIT))
        assert {ask("PUT", f"/s3/bucket/{turn}/short/{number}", b"x")[0] for number in range(50)} <= {200, 503}
        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
    assert all(ask("GET", target) == (200, body) for target, body in stored.items())
    assert "out of service" not in node.log()
