"""The rows of test_crossings.py: every kind of job, and every call on many objects.

A row is a generator. It prepares its buckets, and yields a function that makes the call or begins the job. When that has ended, the
row gets an `Outcome` and checks the result.
"""

import collections
import json
import re
import time

from harness import data, shards
from harness.losses import until
from harness.stage import KINDS, OBJECTS, SHARDS, Bucket, Refused, tar

Row = collections.namedtuple("Row", "name steps job kinds needs_all")
ROWS = []
LOCAL = [kind for kind in KINDS if kind not in ("remote", "write-back")]
NAMES, TEMPLATE = list(SHARDS), f"in-{{00..{OBJECTS - 1}}}.tar"
# The target begins this job itself after a crash. The check of every mirrored stage counts the copies that it makes.
WITHOUT_ROW = {"put-copies"}


def row(job=None, kinds=KINDS, needs_all=False):
    """Adds a row. `job` is the kind of its job. With `needs_all` it concerns every target, so it may wait for one that is away."""
    return lambda steps: ROWS.append(Row(steps.__name__, steps, job, kinds, needs_all))


def members(packed):
    found = list(shards.members(packed))
    assert len(dict(found)) == len(found), f"a member is there twice: {[name for name, _ in found]}"
    return dict(found)


def same(got, expected):
    wrong = [name for name in got.keys() & expected.keys() if got[name] != expected[name]]
    assert got == expected, f"missing {sorted(expected.keys() - got.keys())}, extra {sorted(got.keys() - expected.keys())}, wrong {wrong}"


def upper(objects):
    return {name: content.upper() for name, content in objects.items()}


# Calls.


@row()
def list_by_ais(s):
    ended = yield lambda: s.entries(s.source, send=s.call, pagesize=5)
    assert ended.error or list(ended.result) == list(s.left_of(s.source))


@row()
def list_by_s3(s):
    ended = yield lambda: s.call("GET", f"/s3/{s.source.name}?list-type=2").decode()
    assert ended.error or re.findall("<Key>(.*?)<", ended.result) == list(s.left_of(s.source))


@row()
def summary(s):
    def count():
        message = {"uuid": s.act("GET", s.source, "summary-bck", {"cached": s.kind != "remote", "present": True}).decode()}
        while (answer := s.attempt("GET", s.source.path, {"action": "summary-bck", "value": message})).status in (202, 206):
            time.sleep(0.1)
        if answer.status != 200:
            raise Refused(f"{answer.status} {answer.body.decode()}")
        return json.loads(answer.body)[0]["ObjCount"]

    ended = yield count
    assert ended.error or sum(map(int, ended.result.values())) == len(s.left_of(s.source))


@row()
def get_batch(s):
    wanted = {"in": [{"objname": name} for name in NAMES], "strm": True, "onob": True}
    ended = yield lambda: s.call("GET", f"/v1/ml/moss/{s.source.name}?provider={s.source.provider}", wanted)
    if not ended.error:
        same(members(ended.result), SHARDS)


@row()
def delete_objects(s):
    bucket = s.bucket(SHARDS)
    body = ("<Delete>" + "".join(f"<Object><Key>{name}</Key></Object>" for name in NAMES[1:]) + "</Delete>").encode()

    def delete():
        answer = s.call("POST", f"/s3/{bucket.name}?delete", body, [("Content-MD5", data.content_md5(body))]).decode()
        deleted.extend(re.findall("<Deleted><Key>(.*?)<", answer))
        if refused := re.findall("<Error><Key>(.*?)</Key>(.*?)</Error>", answer):
            assert sorted({*deleted, *dict(refused)}) == NAMES[1:]
            raise Refused(f"503 {refused[0]}")

    deleted = []
    ended = yield delete
    left = s.objects(bucket)
    assert not left.keys() & deleted and (ended.error or len(set(deleted)) == OBJECTS - 1)
    assert (NAMES[0] in left) == (NAMES[0] in s.left_of(bucket))


@row(kinds=LOCAL)
def destroy_bucket(s):
    bucket = s.bucket(SHARDS)
    ended = yield lambda: s.act("DELETE", bucket, "destroy-bck")
    if s.exists(bucket):
        assert ended.error
        same(s.objects(bucket), s.left_of(bucket))


@row(kinds=LOCAL)
def delete_empty_bucket(s):
    bucket = s.bucket()
    ended = yield lambda: s.call("DELETE", f"/s3/{bucket.name}")
    assert ended.error or not s.exists(bucket)


@row(kinds=["remote"])
def evict_bucket(s):
    bucket = s.bucket(SHARDS)
    ended = yield lambda: s.act("DELETE", bucket, "evict-remote-bck")
    s.must("HEAD", bucket.path)
    assert ended.error or not s.cached(bucket)
    same(s.objects(bucket), SHARDS)


@row(kinds=LOCAL)
def open_uploads(s):
    bucket, uploads = s.bucket(), {}
    for name, content in SHARDS.items():
        upload = re.search("<UploadId>(.*?)<", s.must("POST", f"/s3/{bucket.name}/{name}?uploads").body.decode())[1]
        part = s.must("PUT", f"/s3/{bucket.name}/{name}?partNumber=1&uploadId={upload}", content)
        uploads[name] = upload, part.header("etag"), s.owner(name, bucket.name)
    yield lambda: s.call("GET", f"/s3/{bucket.name}?uploads")
    # Without protection, only its owner has the parts of an open upload. If they are lost, the completion says so.
    for name, (upload, etag, owner) in uploads.items():
        parts = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
        answer = s.ask("POST", f"/s3/{bucket.name}/{name}?uploadId={upload}", parts.encode())
        if s.is_lost and owner is s.victim and not s.is_protected:
            assert b"NoSuchUpload" in answer.body, answer
        else:
            assert b"<ETag>" in answer.body and s.must("GET", bucket.object(name)).body == SHARDS[name], answer


# Jobs that make objects.


@row("copy-bck")
def copy_bucket(s):
    bucket, to = s.bucket(SHARDS) if s.kind == "remote" else s.source, s.bucket()
    ended = yield lambda: s.act("POST", bucket, "copy-bck", {}, to)
    if not ended.error:
        copied = s.objects(to)
        # A remote bucket gives its cached objects, and a change of the owners drops some of these.
        same(copied, {name: SHARDS[name] for name in s.cached(bucket) | set(copied)} if s.kind == "remote" else ended.input(bucket))


@row("copy-bck", kinds=LOCAL)
def copy_with_sync(s):
    before = {"gone": b"is not in the source", **{name: b"old" for name in NAMES}}
    to = s.bucket(before)
    ended = yield lambda: s.act("POST", s.source, "copy-bck", {"synchronize": True}, to)
    got = s.objects(to)
    assert s.left_of(to, before).keys() & s.left_of(s.source).keys() <= got.keys(), "an object of the source was deleted from the copy"
    if not ended.error:
        same(got, ended.input(s.source))


@row("copy-listrange")
def copy_names(s):
    to = s.bucket()
    ended = yield lambda: s.act("POST", s.source, "copy-listrange", {"objnames": NAMES, "tobck": to._asdict()})
    if not ended.error:
        same(s.objects(to), SHARDS)


@row("move-bck", kinds=LOCAL)
def rename_bucket(s):
    bucket, to = s.bucket(SHARDS), Bucket("renamed", "ais")
    ended = yield lambda: s.act("POST", bucket, "move-bck", None, to)
    assert ended.error or not s.exists(bucket)
    same(s.objects(bucket if s.exists(bucket) else to), s.left_of(bucket) if ended.error else ended.input(bucket))


@row("rename-prefix")
def rename_directory(s):
    old, new = ({f"{prefix}/{name}": content for name, content in SHARDS.items()} for prefix in ("old", "new"))
    bucket = s.bucket(old)
    ended = yield lambda: s.act("POST", bucket, "rename-prefix", {"from": "old/", "to": "new/", "id": "0" * 16})
    left, got = s.left_of(bucket, old), s.objects(bucket)
    same(got, left if ended.error and got.keys() & old else {name: new[name] for name in new if f"old{name[3:]}" in left})


@row("etl-bck", kinds=LOCAL)
def transform_bucket(s):
    to = s.bucket()
    ended = yield lambda: s.act("POST", s.source, "etl-bck", {"id": "to-upper"}, to)
    if not ended.error:
        same(s.objects(to), upper(ended.input(s.source)))


@row("etl-listrange")
def transform_range(s):
    to = s.bucket()
    ended = yield lambda: s.act("POST", s.source, "etl-listrange", {"id": "to-upper", "template": TEMPLATE, "tobck": to._asdict()})
    if not ended.error:
        same(s.objects(to), upper(SHARDS))


@row("archive")
def archive_prefix(s):
    to = s.bucket()
    ended = yield lambda: s.act("PUT", s.source, "archive", {"template": "in-", "archname": "all.tar", "tobck": to._asdict()})
    if not ended.error:
        same(members(s.objects(to)["all.tar"]), ended.input(s.source))


@row("archive")
def add_to_archive(s):
    first = {"first": b"was there"}
    to = s.bucket({"all.tar": tar(first)})
    ended = yield lambda: s.act("PUT", s.source, "archive", {"objnames": NAMES, "archname": "all.tar", "tobck": to._asdict(), "aate": True})
    if s.left_of(to, {"all.tar": None}):
        got = members(s.objects(to)["all.tar"])
        assert "first" in got
        if not ended.error:
            same(got, first | SHARDS)


@row("dsort")
def sort(s):
    bucket, to = s.uncached() if s.kind == "remote" else s.source, s.bucket()
    order = {"input_bck": bucket._asdict(), "input_format": {"template": TEMPLATE}, "input_extension": ".tar", "output_bck": to._asdict(),
             "output_format": f"out-{{00..{OBJECTS - 1}}}.tar"}
    ended = yield lambda: s.call("POST", "/v1/sort", order)
    if not ended.error:
        samples = sorted(sample for shard in s.objects(to).values() for sample in shards.members(shard))
        assert samples == [sample for shard in SHARDS.values() for sample in shards.members(shard)], f"{len(samples)} samples"


@row("promote", kinds=LOCAL)
def promote(s):
    to = s.bucket()
    for name, content in SHARDS.items():
        (s.files_in / name).write_bytes(content)
    order = {"action": "promote", "name": str(s.files_in), "value": {"src": str(s.files_in)}}
    ended = yield lambda: s.call("POST", f"/v1/objects/{to.name}?provider=ais", order)
    if not ended.error:
        same(s.objects(to), SHARDS)


@row("download", kinds=LOCAL)
def download(s):
    to = s.bucket()
    s.origin.make("web")
    for name in NAMES:
        s.origin.make("web", name, 1000)
    order = {"type": "range", "template": f"{s.origin.url}/web/{TEMPLATE}", "bucket": to._asdict()}
    ended = yield lambda: json.loads(s.call("POST", "/v1/download", order, [("Dload-Allow-Private-Egress", "true")]))["id"].encode()
    if not ended.error:
        same(s.objects(to), {name: data.content(name, 1000) for name in NAMES})


# Jobs that delete.


def deletes(s, selection):
    bucket = s.bucket(SHARDS | {"other": b"stays"})
    ended = yield lambda: s.act("DELETE", bucket, "delete-listrange", selection)
    left, other = s.objects(bucket), s.left_of(bucket, {"other": b"stays"})
    same({name: left[name] for name in left if not (ended.error and name in SHARDS)}, other)


@row("delete-listrange")
def delete_names(s):
    yield from deletes(s, {"objnames": NAMES})


@row("delete-listrange")
def delete_prefix(s):
    yield from deletes(s, {"template": "in-"})


@row("expire", kinds=LOCAL)
def expire(s):
    bucket = s.bucket(SHARDS | {"other": b"stays"})
    rules = (b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>in-</Prefix></Filter>"
             b"<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>")

    def begin():
        s.call("PUT", f"/s3/{bucket.name}?lifecycle", rules)
        until("the job begins", lambda: s.ask("GET", "/v1/cluster?what=status", {"kind": "expire"}).status == 200)
        return json.loads(s.must("GET", "/v1/cluster?what=status", {"kind": "expire"}).body)["uuid"].encode()

    ended = yield begin
    left = s.objects(bucket)
    same({name: left[name] for name in left if not (ended.error and name in SHARDS)}, s.left_of(bucket, {"other": b"stays"}))


@row("evict-listrange", kinds=["remote"], needs_all=True)
def evict_prefix(s):
    bucket = s.bucket(SHARDS)
    ended = yield lambda: s.act("DELETE", bucket, "evict-listrange", {"template": "in-"})
    assert ended.error or not s.cached(bucket), s.cached(bucket)
    same(s.objects(bucket), SHARDS)


# Jobs of remote buckets.


def downloaded(s, bucket, names):
    assert {name for name in NAMES if f"{bucket.name}/{name}" in s.origin.counts()["gets"]} == names
    # A name loses its cached copy when it gets another owner, and the job may have ended before that.
    assert s.owners_change_meanwhile or s.cached(bucket) == names


@row("prefetch-listrange", kinds=["remote"])
def prefetch_prefix(s):
    bucket = s.uncached()
    ended = yield lambda: s.act("POST", bucket, "prefetch-listrange", {"template": "in-"})
    if not ended.error:
        downloaded(s, bucket, set(NAMES))


@row("blob-download", kinds=["remote"])
def download_blob(s):
    bucket = s.uncached()
    order = {"action": "blob-download", "name": NAMES[0], "value": {}}
    ended = yield lambda: s.call("POST", f"/v1/objects/{bucket.name}?provider=aws", order)
    if not ended.error:
        downloaded(s, bucket, {NAMES[0]})


@row("create-inventory", kinds=["remote"], needs_all=True)
def inventory(s):
    bucket = s.uncached()
    ended = yield lambda: s.act("POST", bucket, "create-inventory", {"name": "all"})
    # One target keeps the inventory, and that may be the one that is switched off.
    assert ended.error or s.victim.process.poll() is not None or list(s.entries(bucket, flags=str(1 << 15))) == NAMES


# Jobs that keep objects where and as they belong. The check of the stage reads its source.


@row("index-shard")
def index_shards(s):
    yield lambda: s.act("POST", s.source, "index-shard", {})


@row("make-n-copies", kinds=["mirrored"], needs_all=True)
def drop_copies(s):
    bucket = s.bucket(SHARDS)
    ended = yield lambda: s.act("POST", bucket, "make-n-copies", 1)
    same(s.objects(bucket), s.left_of(bucket))
    assert ended.error or {entry.get("copies", 1) for entry in s.entries(bucket, props="name,copies").values()} == {1}


@row("ec-encode", kinds=["plain"], needs_all=True)
def protect(s):
    bucket = s.bucket(SHARDS)
    ended = yield lambda: s.act("POST", bucket, "ec-encode", json.dumps({"enabled": True, "parity_slices": 1, "objsize_limit": -1}))
    same(s.objects(bucket), s.left_of(bucket))
    if not ended.error:
        disks = [disk for target in s.targets if target.process.poll() is None for disk in target.mountpaths]
        until("each object is on two targets",
                lambda: all(sum((disk / f"@ais/{bucket.name}/%ob/{name}").exists() for disk in disks) >= 2 for name in s.left_of(bucket)))


@row("scrub", kinds=LOCAL, needs_all=True)
def scrub(s):
    yield lambda: s.start_job("scrub", s.source)


@row("rebalance", needs_all=True)
def rebalance(s):
    yield lambda: s.start_job("rebalance")


@row("resilver", needs_all=True)
def resilver(s):
    name = s.ids()[s.targets[0].port]
    yield lambda: s.call("PUT", "/v1/cluster", {"action": "start", "value": {"Kind": "resilver", "node": name}})


@row("lru", needs_all=True)
def lru(s):
    yield lambda: s.start_job("lru")


@row("cleanup-store", needs_all=True)
def cleanup(s):
    yield lambda: s.start_job("cleanup")
