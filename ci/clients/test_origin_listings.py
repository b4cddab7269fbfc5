"""Random trees in real S3 servers that each list in their own way. Every listing through Weir must equal the sorted keys.

The reference is the tree itself, because the servers' own paginated listings lose keys or loop.
"""

import base64
import concurrent.futures
import io
import itertools
import json
import os
import random
import re
import tarfile
import urllib.parse

import pytest
from harness import data
from harness.gate import QUICK_ORIGIN, Gate
from harness.minio import direct, minio
from harness.mount import needs_fuse
from harness.node import ORIGIN_KEYS
from harness.s3_servers import rclone, seaweedfs

pytest.importorskip("boto3")
from harness.mount_site import Site  # noqa: E402

FIRST_SEED = int(os.environ.get("WEIR_SEED", 0))
SEEDS = range(FIRST_SEED, FIRST_SEED + (1 if data.SHORT else 2))
PREFIXES = ["", "a", "a/", "a-b/a"]
NUMBERS = itertools.count()


@pytest.fixture(scope="module", params=[minio, seaweedfs, rclone])
def world(request, scratch):
    with request.param(scratch) as url, Gate(url) as gate:
        with Site(scratch("listings"), origins=[gate.url], environment=ORIGIN_KEYS | QUICK_ORIGIN) as site:
            site.weir("cluster", "wait")
            yield site, gate, direct(url), request.param


def random_keys(chance, count):
    """No file has the name of a directory, which none of the servers could store."""
    folders = ("".join(chance.choices(["a/", "a-b/", "a-b.c/", "b/"], k=chance.randrange(4))) for _ in range(count))
    return {folder + chance.choice(["a.b", "a-", "a0", "0", "z"]) for folder in folders}


def rows(keys, prefix="", delimiter=""):
    rests = (key[len(prefix):] for key in keys if key.startswith(prefix))
    return sorted({prefix + ("".join(rest.partition(delimiter)[:2]) if delimiter else rest) for rest in rests})


class Tree:
    """A new bucket of the origin, which Weir lists in pages of at most `origin_page` keys."""

    def __init__(self, world, keys, origin_page=1000):
        self.site, self.gate, self.direct, _ = world
        self.bucket, self.keys, self.s3 = f"tree{next(NUMBERS)}", set(keys), self.site.s3()
        self.uri = f"s3://{self.bucket}"
        self.direct.create_bucket(Bucket=self.bucket)
        # rclone lists in the order of the writes.
        shuffled = random.Random(0).sample(sorted(keys), len(keys))
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda key: self.direct.put_object(Bucket=self.bucket, Key=key, Body=b""), shuffled))
        self.s3.head_bucket(Bucket=self.bucket)
        self.ais("PATCH", "set-bprops", {"extra": {"aws": {"max_pagesize": origin_page}}})

    def ais(self, method, action, value):
        return self.site.must(method, f"/v1/buckets/{self.bucket}?provider=aws", {"action": action, "value": value}).body

    def put(self, key, body=b""):
        self.s3.put_object(Bucket=self.bucket, Key=key, Body=body)
        self.keys.add(key)

    def delete(self, key):
        self.s3.delete_object(Bucket=self.bucket, Key=key)
        self.keys.remove(key)

    def pages(self, api, prefix, delimiter, size):
        if api.startswith("list_"):
            query = {"Bucket": self.bucket, "Prefix": prefix, "Delimiter": delimiter, "PaginationConfig": {"PageSize": size}}
            for page in self.s3.get_paginator(api).paginate(**query):
                found = (row for part in ("Contents", "Versions", "CommonPrefixes") for row in page.get(part, []))
                yield sorted(row.get("Key") or row["Prefix"] for row in found)
            return
        token = ""
        while True:
            if api == "ais":
                page = json.loads(self.ais("GET", "list", {"prefix": prefix, "pagesize": size, "continuation_token": token}))
            else:
                query = {"bucket": self.uri, "prefix": prefix, "limit": size, "after": token, "recursive": json.dumps(not delimiter)}
                page = json.loads(self.site.must("GET", "/v1/entries?" + urllib.parse.urlencode(query)).body)
            yield [row["name"] for row in page.get("entries") or []]
            if not (token := page.get("continuation_token") or page.get("next")):
                return

    def listed(self, *query):
        return [row for page in itertools.islice(self.pages(*query), len(self.keys) + 2) for row in page]

    def check(self, chance):
        for prefix, delimiter in itertools.product(PREFIXES, ["", "/", "-"]):
            expected = rows(self.keys, prefix, delimiter)
            apis = ["list_objects_v2", "list_objects", *{"": ["ais", "console"], "/": ["console"], "-": []}[delimiter]]
            sizes = [chance.choice([1, 2, 3, 5, 8])] if data.SHORT else range(1, len(expected) + 2)
            for size in [*sizes, 1000]:
                query = chance.choice(apis), prefix, delimiter, size
                assert self.listed(*query) == expected, query
        assert self.ls() == sorted(self.keys)
        assert sum(self.summary()) == len(self.keys)

    def ls(self, *flags, uri=None):
        return [row["name"] for row in json.loads(self.site.weir("ls", uri or self.uri, "--json", *flags))]

    def summary(self):
        [row] = json.loads(self.site.weir("summary", self.uri, "--origin", "--json"))
        return row["objects"], row["origin_objects"]

    def copied(self, *flags):
        to = f"ais://{self.site.bucket()}"
        self.site.weir("cp", "-r", self.uri, to, *flags)
        return self.ls(uri=to)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("origin_page", [7] if data.SHORT else [4, 1000])
@pytest.mark.parametrize("rules", ["none", "ttl", "write-back", "ttl and write-back"])
def test_every_listing_has_the_keys_of_the_tree(world, rules, origin_page, seed):
    chance = random.Random(f"{rules} {origin_page} {seed}")
    # rclone stores no directory markers.
    tree = Tree(world, random_keys(chance, 40) | (set() if world[3] is rclone else {"a/", "a-b/a/"}), origin_page)
    if "ttl" in rules:
        tree.site.weir("cache", "set", tree.uri, "--metadata-ttl", "1h")
    if "write-back" not in rules:
        return tree.check(chance)
    tree.site.weir("cache", "set", tree.uri, "--write-back")
    tree.check(chance)
    with tree.gate.closed():
        old, new = sorted(key for key in tree.keys if not key.endswith("/")), random_keys(chance, 8)
        for key in sorted(new):
            tree.put(key)
        for key in set(chance.sample(old, 8)) - new:
            tree.delete(key)
        tree.check(chance)
    tree.site.weir("flush", tree.uri)
    assert tree.ls() == sorted(tree.keys)


@pytest.mark.parametrize("seed", SEEDS)
def test_jobs_reach_every_key_and_listings_drop_no_copy(world, seed):
    tree = Tree(world, random_keys(random.Random(seed), 60), 4)
    keys = sorted(tree.keys)
    tree.site.weir("prefetch", "-r", tree.uri)
    assert (tree.ls(), tree.ls("--diff"), tree.ls("--cached")) == (keys, [], keys)
    assert tree.copied("--all", "--sync") == keys
    for prefix, delimiter, size in itertools.product(PREFIXES, ["", "/"], [2, 1000]):
        assert tree.listed("list_object_versions", prefix, delimiter, size) == rows(keys, prefix, delimiter), (prefix, delimiter, size)
    tree.site.weir("rm", "-rf", f"{tree.uri}/a/")
    assert [tree.site.run("rm", *flags, f"{tree.uri}/a/gone").returncode == 0 for flags in ([], ["-f"])] == [False, True]
    left = tree.direct.list_objects_v2(Bucket=tree.bucket)["Contents"]
    assert sorted(row["Key"] for row in left) == [key for key in keys if not key.startswith("a/")]


def test_every_key_of_a_versioned_bucket_is_listed(world):
    if world[3] is rclone:
        pytest.skip("versioning does not apply to rclone")
    tree = Tree(world, [], 4)
    tree.direct.put_bucket_versioning(Bucket=tree.bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in sorted(random_keys(random.Random(FIRST_SEED), 30) | {"f", "f-1", "f.txt"}):
        tree.put(key)
    tree.check(random.Random(FIRST_SEED))
    assert tree.listed("list_object_versions", "", "", 3) == sorted(tree.keys)


@pytest.mark.parametrize("seed", SEEDS)
def test_every_version_of_a_deleted_key_is_listed(world, seed):
    if world[3] is rclone:
        pytest.skip("versioning does not apply to rclone")
    chance = random.Random(seed)
    keys = sorted(random_keys(chance, 30) | {"f", "f.txt", "g!", "g.x"} | {f"{stem}{n}" for stem in ("f-", "g/") for n in range(8)})
    tree = Tree(world, {"f", *chance.sample(keys, 5)})
    tree.direct.put_bucket_versioning(Bucket=tree.bucket, VersioningConfiguration={"Status": "Enabled"})
    versions = [(key, "null") for key in tree.keys]
    for call, some in [(tree.direct.put_object, keys + ["f"] * 8), (tree.direct.delete_object, {*chance.sample(keys, 25), "f", "g!"})]:
        versions += [(key, call(Bucket=tree.bucket, Key=key)["VersionId"]) for key in some]
    for prefix, delimiter, size in itertools.product([*PREFIXES, "f"], ["", "/"], [chance.choice([1, 2, 3]), 7, 1000]):
        query = {"Bucket": tree.bucket, "Prefix": prefix, "Delimiter": delimiter, "PaginationConfig": {"PageSize": size}}
        pages = itertools.islice(tree.s3.get_paginator("list_object_versions").paginate(**query), len(versions) + 2)
        found = [row for page in pages for part in ("Versions", "DeleteMarkers", "CommonPrefixes") for row in page.get(part, [])]
        names = rows(keys, prefix, delimiter)
        expected = [row for row in versions if row[0] in names] + [(name, "") for name in names if name not in keys]
        assert sorted((row.get("Key") or row["Prefix"], row.get("VersionId", "")) for row in found) == sorted(expected), query


@needs_fuse
def test_a_mount_shows_every_file(world):
    tree = Tree(world, random_keys(random.Random(FIRST_SEED), 60), 4)
    with tree.site.mount(tree.uri) as mount:
        assert all((mount.dir / key).is_file() for key in sorted(tree.keys, reverse=True))
        assert {str(path.relative_to(mount.dir)) for path in mount.dir.rglob("*") if path.is_file()} == tree.keys


def test_a_made_up_token_shows_no_key_outside_the_prefix(world):
    tree = Tree(world, ["hidden/1", "open/1", "open/2", "open-not/1", "secret/1"])
    for start in ["hidden/0", "open", "open/1", "open/../secret/0", "secret/0"]:
        token = base64.urlsafe_b64encode(start.encode()).decode().rstrip("=")
        answer = tree.site.ask("root", "GET", f"/s3/{tree.bucket}?list-type=2&prefix=open/&continuation-token={token}")
        # MinIO refuses dots as a part of a path.
        if ".." not in start or answer.status == 200:
            assert re.findall("<Key>(.*?)<", answer.body.decode()) == [key for key in ("open/1", "open/2") if key > start], answer


def test_pending_objects_count_as_cached_and_pending_deletions_as_gone(world):
    tree, shard = Tree(world, ["cached", "cold", "deleted", "replaced"]), io.BytesIO()
    with tarfile.open(fileobj=shard, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("member"))
    tree.site.weir("cache", "set", tree.uri, "--write-back")
    for key in ("cached", "deleted", "replaced"):
        tree.site.weir("prefetch", f"{tree.uri}/{key}")
    here = ["cached", "new/shard.tar", "replaced"]
    with concurrent.futures.ThreadPoolExecutor(1) as pool, tree.gate.closed():
        tree.put("new/shard.tar", shard.getvalue())
        tree.put("replaced", b"new")
        tree.delete("deleted")
        assert tree.ls("--cached") == here
        assert tree.ls("--cached", "--no-recursion") == ["cached", "new/", "replaced"]
        assert tree.ls("--cached", "--no-recursion", uri=f"{tree.uri}/new") == ["new/shard.tar"]
        assert tree.summary() == (3, 1)
        for flags in ([], ["--latest"], ["--sync"]):
            assert tree.copied("--cached", *flags) == here, flags
        assert tree.ls("--members") == sorted([*here, "new/shard.tar/member"])
        versions = pool.submit(tree.listed, "list_object_versions", "", "", 1000)
        assert tree.ls("--diff") == []
    assert versions.result() == sorted(tree.keys)
    tree.site.weir("flush", tree.uri)
    assert (tree.ls("--cached"), tree.summary()) == (here, (3, 1))
