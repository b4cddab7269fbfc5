"""Remote buckets with the `aistore` SDK, whichever generation is installed beside this suite."""

import pytest
from harness import data

pytest.importorskip("aistore")
from aistore.sdk.errors import ErrObjNotFound, ErrRemoteBckNotFound  # noqa: E402
from aistore.sdk.list_object_flag import ListObjectFlag  # noqa: E402
from test_aistore import attributes, client, get, names  # noqa: E402

MIB = data.MIB


@pytest.fixture(scope="module")
def remote(request):
    if request.config.getoption("--ais"):
        pytest.skip("the origin stands behind our node only")
    start, origin = request.getfixturevalue("start"), request.getfixturevalue("origin")
    origin.make("far")
    for name, size in [("a/1", 10), ("a/2", 70_000), ("b", 5 * MIB + 1), ("empty", 0)]:
        origin.make("far", name, size, version="v" + str(size))
    started = start("remote", origins=[origin.url])
    return client(started), origin


def test_remote_bucket_is_read(remote):
    c, origin = remote
    b = c.bucket("far", provider="aws")
    listed = {e.name: e.size for e in b.list_all_objects(props="name,size,cached")}
    assert listed == {"a/1": 10, "a/2": 70_000, "b": 5 * MIB + 1, "empty": 0}
    assert names(b.list_all_objects(prefix="a/")) == ["a/1", "a/2"]
    # An older SDK refuses this call itself.
    if hasattr(ListObjectFlag, "IN_ARCH_ONLY"):
        assert names(b.list_all_objects(start_after="a/1", page_size=2)) == ["a/2", "b", "empty"]
    assert names(b.list_all_objects(flags=[ListObjectFlag.CACHED]) or []) == []
    assert attributes(b.object("b"), "size").present is False
    origin.reset()
    assert get(b, "b", byte_range="bytes=1048570-1048580") == data.content("b", 11, 1048570)
    for _ in range(3):
        assert get(b, "b") == data.content("b", 5 * MIB + 1)
        assert get(b, "a/1") == data.content("a/1", 10)
        assert get(b, "empty") == b""
    assert get(b, "b", byte_range="bytes=-3") == data.content("b", 3, 5 * MIB - 2)
    assert origin.counts()["gets"]["far/a/1"] == 1 and origin.counts()["gets"]["far/b"] <= 2
    a = attributes(b.object("a/1"), "size,version,custom,etag")
    assert a.present is True and a.obj_version == "v10" and a.custom_metadata["ETag"].strip('"') == data.md5(
        data.content("a/1", 10))
    assert names(b.list_all_objects(flags=[ListObjectFlag.CACHED])) == ["a/1", "b", "empty"]


def test_remote_errors(remote):
    c, origin = remote
    with pytest.raises(ErrObjNotFound):
        get(c.bucket("far", provider="aws"), "none")
    with pytest.raises(ErrRemoteBckNotFound):
        c.bucket("no-such-bucket", provider="aws").list_objects()


def test_an_origin_that_breaks_off_leaves_nothing(remote):
    c, origin = remote
    b = c.bucket("far", provider="aws")
    origin.make("far", "broken", 3 * MIB)
    origin.set(cut_after=MIB + 7)
    try:
        got = None
        try:
            got = get(b, "broken")
        except Exception:  # noqa: BLE001  any error is right, wrong bytes are not
            pass
        # Read on from where it broke is as good as an error.
        assert got in (None, data.content("broken", 3 * MIB))
        kept = "broken" in names(b.list_all_objects(flags=[ListObjectFlag.CACHED]) or [])
        assert got is not None or not kept
    finally:
        origin.set(cut_after=-1)
    assert get(b, "broken") == data.content("broken", 3 * MIB)


def test_evict_of_one_object(remote):
    c, origin = remote
    b = c.bucket("far", provider="aws")
    assert get(b, "a/2") == data.content("a/2", 70_000)
    b.client.request("delete", path="objects/far/a/2", params=b.qparam,
                     json={"action": "evict-listrange", "name": "far/a/2"})
    assert attributes(b.object("a/2"), "size").present is False
    origin.reset()
    assert get(b, "a/2") == data.content("a/2", 70_000)
    assert origin.counts()["gets"] == {"far/a/2": 1}


def test_an_ais_bucket_in_front(remote):
    c, origin = remote
    front = c.bucket("front").create()
    backend = {"backend_bck": {"name": "far", "provider": "aws"}}
    front.client.request("patch", path="buckets/front", params=front.qparam,
                         json={"action": "set-bprops", "value": backend})
    assert names(front.list_all_objects(prefix="a/")) == ["a/1", "a/2"]
    assert get(front, "a/1") == data.content("a/1", 10)
    # Both names have the same copy.
    origin.reset()
    assert get(c.bucket("far", provider="aws"), "a/1") == data.content("a/1", 10)
    assert origin.counts()["gets"] == {}
    front.delete()
    assert get(c.bucket("far", provider="aws"), "a/1") == data.content("a/1", 10)
