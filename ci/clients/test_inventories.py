"""Inventories of remote buckets with the `aistore` SDK."""

import pytest

pytest.importorskip("aistore")
from aistore.sdk import Bucket  # noqa: E402
from aistore.sdk.errors import AISError  # noqa: E402
from aistore.sdk.list_object_flag import ListObjectFlag  # noqa: E402
from test_aistore import client, get, names  # noqa: E402

pytestmark = pytest.mark.skipif(not hasattr(Bucket, "create_inventory"), reason="does not apply to this SDK: it has no inventories")

NAMES = ["a/1", "a/2", "a/b/3", "c"]


def test_an_inventory_from_creation_to_destruction(request, start, origin):
    origin.make("stock")
    for name in NAMES:
        origin.make("stock", name, 10)
    c = client(start("inventories", origins=[origin.url]))
    b = c.bucket("stock", provider="aws")
    assert b.show_inventory() == {}
    assert c.job(b.create_inventory(name="one", names_per_chunk=2)).wait(timeout=180).success
    (info,) = b.show_inventory().values()
    assert (info.name, info.ntotal) == ("one", 4) and 0 < info.started <= info.finished and info.size > 0
    with pytest.raises(AISError, match="already exists"):
        b.create_inventory(name="two")

    origin.make("stock", "later", 10)
    get(b, "c")
    entries = b.list_all_objects(inventory_name="one", props="name,size,cached", page_size=3)
    assert [(e.name, e.size, e.flags) for e in entries] == [(n, 10, 64 if n == "c" else 0) for n in NAMES]
    assert names(b.list_objects_iter(flags=[ListObjectFlag.NBI], prefix="a/b")) == ["a/b/3"]
    assert names(b.list_all_objects()) == NAMES + ["later"]
    with pytest.raises(AISError):
        b.list_objects(inventory_name="two")

    assert c.job(b.create_inventory(prefix="l", force=True)).wait(timeout=180).success
    assert names(b.list_all_objects(flags=[ListObjectFlag.NBI])) == ["later"]
    b.destroy_inventory("one")
    assert len(b.show_inventory()) == 1
    b.destroy_inventory()
    assert b.show_inventory() == {}
    with pytest.raises(AISError):
        c.bucket("local").create().create_inventory()
