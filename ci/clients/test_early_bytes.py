"""The owner of a protected object sends its replicas and slices while it receives the object."""

import contextlib

import pytest
from harness.data import MIB, content
from harness.files import found
from harness.losses import Losses, until
from harness.wire import Wire, metric

# The last row of slices is short, and its cells need padding.
SIZE = 5 * MIB + 1001
DATA = content(1, SIZE)


@pytest.fixture(scope="module", params=[("2 copies", 1, SIZE), ("3+2", 5, -(-SIZE // 3))], ids=lambda each: each[0])
def cluster(request, tmp_path_factory):
    """Each target has two disks, so a slice may wait on another disk than its own."""
    scheme, receivers, share = request.param
    with Losses(tmp_path_factory.mktemp("early") / "cluster", scheme, mountpaths=2) as running:
        running.receivers, running.share = receivers, share
        yield running


def holders(cluster, name):
    """The targets beside the owner that have bytes in a work file."""

    def size(path):
        with contextlib.suppress(FileNotFoundError):
            return path.stat().st_size
        return 0

    others = (target for target in cluster.targets if target is not cluster.owner(name))
    return [target for target in others if any(size(path) >= 128 << 10 for path in found(target.mountpaths, "**/%wk/*"))]


def stored_early(targets):
    return sum(metric(target.port, "weir_early_stored_bytes_total") for target in targets)


@contextlib.contextmanager
def half_sent(cluster, name, *fields):
    """A PUT that waits for its second half. All receivers have bytes of the first one."""
    with Wire(cluster.gateway) as wire:
        head = "".join(f"{line}\r\n" for line in [f"PUT /s3/b/{name} HTTP/1.1", "Host: 127.0.0.1", f"Content-Length: {SIZE}", *fields, ""])
        wire.send(head.encode() + DATA[: SIZE // 2])
        until("all receivers have bytes", lambda: len(holders(cluster, name)) == cluster.receivers, 20)
        yield wire


def finish(wire):
    wire.send(DATA[SIZE // 2 :])
    return wire.read("PUT").status


@pytest.mark.parametrize(("field", "status"), [(f"Content-MD5: {'A' * 22}==", 400), ("If-None-Match: *", 412), ("Gone: 1", None)])
def test_a_failed_put_leaves_no_bytes(cluster, field, status):
    cluster.must("PUT", "/s3/b/kept", b"old")
    before = stored_early(cluster.targets)
    with half_sent(cluster, "kept", field) as wire:
        assert not status or finish(wire) == status
    until("the work files are gone", lambda: not holders(cluster, "kept"), 20)
    assert (cluster.must("GET", "/s3/b/kept").body, stored_early(cluster.targets)) == (b"old", before)


def test_a_paused_put_gives_way_to_a_change_of_a_receivers_disks(cluster):
    with half_sent(cluster, "paused") as wire:
        receiver = holders(cluster, "paused")[0]
        (receiver.state.parent / "further").mkdir()
        cluster.weir("mountpath", "attach", "--node", cluster.ids()[receiver.port], str(receiver.state.parent / "further"))
        until("the receiver has dropped its bytes", lambda: receiver not in holders(cluster, "paused"), 20)
        assert finish(wire) == 200
        cluster.weir("mountpath", "detach", "--node", cluster.ids()[receiver.port], str(receiver.state.parent / "further"))
    cluster.settled()
    assert cluster.must("GET", "/s3/b/paused").body == DATA


def test_objects_outlive_their_owner_also_if_a_receiver_restarts(cluster):
    owner = cluster.owner("o0")
    calm, by_ais, disturbed = [name for number in range(200) if cluster.owner(name := f"o{number}") is owner][:3]
    before = stored_early(cluster.targets)
    with half_sent(cluster, calm) as wire:
        assert finish(wire) == 200
    cluster.must("PUT", f"/v1/objects/b/{by_ais}", DATA)
    assert stored_early(cluster.targets) - before == 2 * cluster.receivers * cluster.share
    with half_sent(cluster, disturbed) as wire:
        receiver = holders(cluster, disturbed)[0]
        receiver.kill9()
        cluster.bring_back([receiver])
        assert finish(wire) == 200
    cluster.erase([owner])
    for name in (calm, by_ais, disturbed):
        assert cluster.must("GET", f"/s3/b/{name}").body == DATA, name
