"""Write-back on three hosts with HTTPS and keys, in front of MinIO. A gate before MinIO keeps changes pending."""

import io
import itertools
import json
import random
import tarfile
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data, repeats
from harness.files import found
from harness.gate import QUICK_ORIGIN, Gate
from harness.losses import until
from harness.minio import direct, minio
from harness.mount import needs_fuse
from harness.node import ORIGIN_KEYS, weir

pytest.importorskip("boto3")
from harness.mount_site import Site  # noqa: E402
from harness.team import refusal  # noqa: E402
from test_other_writers import Calls, send  # noqa: E402

NUMBERS = itertools.count()
NAMES = ["plain", " blanks ", "per%2Fcent", "plus+and&", "ü/ñ", "/".join(["k" * 200] * 5)]
THROUGH = {"IfNoneMatch", "Tagging", "CopySource"}


@pytest.fixture(scope="module")
def world(scratch):
    with minio(scratch) as url, Gate(url) as gate:
        site = Site(scratch("write-back"), origins=[gate.url], environment=ORIGIN_KEYS | QUICK_ORIGIN)
        site.weir("cluster", "wait")
        # Revalidation would hide an outdated cached object.
        site.weir("cache", "default", "1m")
        yield site, gate, direct(url)
        site.cluster.stop()


class Rule:
    """A new bucket of the origin, with write-back for `prefix`."""

    def __init__(self, world, *settings, prefix=""):
        self.site, self.gate, self.direct = world
        self.bucket, self.s3 = f"back{next(NUMBERS)}", self.site.s3()
        self.uri = f"s3://{self.bucket}/{prefix}"
        self.direct.create_bucket(Bucket=self.bucket)
        self.site.weir("cache", "set", self.uri, "--write-back", *settings)
        self.gate.changes.clear()

    def at(self, name):
        return {"Bucket": self.bucket, "Key": name}

    def put(self, name, body=b"x", **more):
        return self.s3.put_object(**self.at(name), Body=body, **more)["ETag"]

    def read(self, name, client=None, **more):
        return (client or self.s3).get_object(**self.at(name), **more)["Body"].read()

    def objects(self, client=None):
        pages = (client or self.s3).get_paginator("list_objects_v2").paginate(Bucket=self.bucket)
        return {row["Key"]: self.read(row["Key"], client) for page in pages for row in page.get("Contents", [])}

    def flush(self, *more):
        return self.site.weir("flush", self.uri, *more)

    def pending(self):
        return json.loads(self.site.weir("cache", f"s3://{self.bucket}", "--json"))["buckets"][0]["write_back"][0]["pending"]

    def upload(self, name, sizes, **more):
        upload = {**self.at(name), "UploadId": self.s3.create_multipart_upload(**self.at(name), **more)["UploadId"]}
        bodies = {2 * n + 1: data.content(f"{n}", size) for n, size in enumerate(sizes)}
        parts = [{"PartNumber": n, "ETag": self.s3.upload_part(**upload, PartNumber=n, Body=body)["ETag"]} for n, body in bodies.items()]
        # The second call is that of a client which has missed the answer.
        [etag] = {self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})["ETag"] for _ in range(2)}
        return etag, b"".join(bodies.values())

    def problems(self):
        return json.loads(self.site.must("GET", "/metrics/live", None, [("Accept", "application/json")]).body)["problems"]

    def gauge(self, name):
        return self.site.metric(name, having=f'"s3://{self.bucket}"')


def test_an_object_is_read_at_once_and_keeps_its_etag_at_the_origin(world):
    rule = Rule(world)
    sizes = {"empty": 0, "small": 955, "medium": 3 * data.MIB + 1, "cut": 65 * data.MIB + 7} | dict.fromkeys(NAMES, 10)
    with rule.gate.closed():
        made = {name: (rule.put(name, body := data.content(name, size)), body) for name, size in sizes.items()}
        uploads = {"one part": [955], "no byte": [0], "parts": [5 * data.MIB + 1, 6 * data.MIB, 3]}
        made |= {name: rule.upload(name, parts) for name, parts in uploads.items()}
        assert rule.objects(rule.direct) == {}
        assert rule.objects(rule.site.s3(node=1)) == {name: body for name, (_, body) in made.items()}
        assert rule.read("cut", Range="bytes=-5") == made["cut"][1][-5:]
        assert rule.read("cut", PartNumber=9) == made["cut"][1][64 * data.MIB:]
        assert rule.read("parts", PartNumber=3) == made["parts"][1][-3:]
        assert rule.gauge("weir_pending_changes") == len(made)
        assert rule.gauge("weir_pending_bytes") == sum(len(body) for _, body in made.values())
    rule.flush()
    assert {name: (rule.direct.head_object(**rule.at(name))["ETag"], body) for name, body in rule.objects(rule.direct).items()} == made
    disks = [node.mountpaths[0] for node in rule.site.nodes]
    until("the entries are gone", lambda: not list(found(disks, f"@ais/#weir-pending*/{rule.bucket}/%ob/*")))
    rule.gate.calls.clear()
    assert {name: (rule.s3.head_object(**rule.at(name))["ETag"], rule.read(name)) for name in made} == made
    assert rule.gate.calls["GET"] == 0


def test_the_origin_gets_a_checkpoint_in_the_order_of_its_writer(world):
    rule, order = Rule(world, prefix="run/"), []
    with rule.gate.closed():
        for step in range(3):
            rule.upload(f"run/{step}/data", [100])
            rule.put(f"run/{step}/.tmp")
            rule.s3.copy_object(**rule.at(f"run/{step}/.metadata"), CopySource=rule.at(f"run/{step}/.tmp"))
            rule.s3.delete_object(**rule.at(f"run/{step}/.tmp"))
            rule.put("run/latest", str(step).encode())
            rule.s3.delete_objects(Bucket=rule.bucket, Delete={"Objects": [{"Key": f"run/{step - 1}/.metadata"}]})
            order += [("PUT", f"{step}/data"), ("PUT", f"{step}/.tmp"), ("PUT", f"{step}/.metadata"), ("DELETE", f"{step}/.tmp"),
                      ("PUT", "latest"), ("DELETE", f"{step - 1}/.metadata")]
        before = rule.objects()
    rule.flush()
    assert rule.gate.changes == [(method, f"{rule.bucket}/run/{name}") for method, name in order]
    assert rule.objects(rule.direct) == before
    rule.put("beside")
    assert rule.read("beside", rule.direct) == b"x"


def undated(answer):
    return answer | {"last-modified": bool(answer.get("last-modified"))}


@pytest.mark.parametrize("seed", range(2 if data.SHORT else 20))
def test_all_answers_equal_those_of_an_origin_that_has_the_changes(world, seed):
    rule, calls, model = Rule(world, *(["--immutable"] if seed % 2 else [])), Calls(seed), f"model{seed}"
    rule.direct.create_bucket(Bucket=model)
    nodes, behind = [rule.site.s3(node=node) for node in range(3)], 0
    for turn in range(200 if data.SHORT else 1000):
        call, arguments = calls.change() if calls.random.randrange(10) < 4 else calls.read()
        # These changes may write through.
        needs_origin = not call.startswith(("get_", "head_", "list_")) and arguments.keys() & THROUGH
        (rule.gate.is_open.set if turn // 25 % 2 or needs_origin else rule.gate.is_open.clear)()
        print(call, {name: value for name, value in arguments.items() if name != "Body"})
        expected, got = send(rule.direct, model, call, arguments), send(calls.random.choice(nodes), rule.bucket, call, arguments)
        is_refused_first = expected["status"] == 416 and got["status"] in (304, 412) and arguments.keys() & {"IfMatch", "IfNoneMatch"}
        if not is_refused_first and (expected.get("content-range"), got["status"]) != ("bytes 0--1/0", 416):
            assert undated(got) == undated(expected)
        calls.etags += [expected["ETag"]] if expected.get("ETag") else []
        behind += turn % 25 == 24 and rule.pending()["changes"] > 0
    rule.gate.is_open.set()
    rule.flush()
    names = [row["Key"] for row in rule.direct.list_objects_v2(Bucket=model).get("Contents", [])]
    reads = [(call, {"Key": name}) for name in names for call in ("get_object", "get_object_tagging")]
    for call in [("list_objects_v2", {}), *reads]:
        assert undated(send(rule.direct, rule.bucket, *call)) == undated(send(rule.direct, model, *call))
    assert behind, "no change was ever pending"


@pytest.mark.parametrize("settings", [[], ["--metadata-ttl", "1h"]], ids=["fresh", "stored"])
def test_every_page_of_a_listing_is_that_of_an_origin_with_the_changes(world, settings):
    rule, chance, model = Rule(world, *settings), random.Random(3), f"listed{len(settings)}"
    rule.direct.create_bucket(Bucket=model)
    names = [f"{top}{middle}{leaf}" for top in ("a/", "a-", "b/", "gone/") for middle in ("", "x/", "y/z/") for leaf in "123"]

    def pages(client, bucket, **query):
        listed = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, **query)
        rows = [row for page in listed for row in page.get("Contents", []) + page.get("CommonPrefixes", [])]
        return sorted((row.get("Prefix") or (row["Key"], row["Size"], row["ETag"]) for row in rows), key=str)

    for name, bucket in itertools.product(chance.sample(names, 24), (model, rule.bucket)):
        rule.direct.put_object(Bucket=bucket, Key=name, Body=b"old")
    queries = [{"Prefix": prefix, "Delimiter": delimiter, "PaginationConfig": {"PageSize": size}}
               for prefix in ("", "a", "b/") for delimiter in ("", "/") for size in (1, 4, 1000)]
    with rule.gate.closed():
        for name, (client, bucket) in itertools.product(names, [(rule.direct, model), (rule.s3, rule.bucket)]):
            if name.startswith(("gone/", "a/x/")) or name.endswith("1"):
                client.delete_object(Bucket=bucket, Key=name)
            elif name.endswith("2"):
                client.put_object(Bucket=bucket, Key=name, Body=b"newer")
        for query in queries:
            assert pages(rule.s3, rule.bucket, **query) == pages(rule.direct, model, **query), query
        listed = {row["name"]: int(row["size"]) for row in json.loads(rule.site.must("GET", f"/v1/buckets/{rule.bucket}?provider=aws", {
            "action": "list", "value": {"props": "name,size"}}).body)["entries"]}
        assert listed == {name: size for name, size, _ in pages(rule.direct, model)}
    rule.flush()
    assert pages(rule.s3, rule.bucket) == pages(rule.direct, rule.bucket) == pages(rule.direct, model)


def test_a_conditional_write_goes_through_after_the_changes_before_it(world):
    rule = Rule(world)
    old = rule.direct.put_object(**rule.at("manifest"), Body=b"0")["ETag"]
    with ThreadPoolExecutor(1) as pool, rule.gate.closed():
        first = rule.put("manifest", b"1")
        assert refusal(rule.s3.put_object, **rule.at("manifest"), IfNoneMatch="*") == "PreconditionFailed"
        assert refusal(rule.s3.delete_object, **rule.at("manifest"), IfMatch=old) == "PreconditionFailed"
        rule.put("data")
        ours = pool.submit(refusal, rule.s3.put_object, **rule.at("commit"), Body=b"ours", IfNoneMatch="*")
        rule.direct.put_object(**rule.at("commit"), Body=b"theirs", IfNoneMatch="*")
    rule.put("manifest", b"2", IfMatch=first)
    assert ours.result() == "PreconditionFailed"
    assert rule.objects(rule.direct) == {"manifest": b"2", "data": b"x", "commit": b"theirs"}


def test_the_origin_gets_every_field_and_a_changed_etag_still_meets_conditions(world):
    rule = Rule(world)
    fields = {"ContentType": "text/csv", "CacheControl": "max-age=5", "Metadata": {"step": "7"}, "StorageClass": "REDUCED_REDUNDANCY",
              "ServerSideEncryption": "aws:kms"}
    rule.put("untried", Tagging="a=1", SSEKMSKeyId="test", **fields)
    rule.s3.copy_object(**rule.at("untried copy"), CopySource=rule.at("untried"))
    assert set(rule.objects(rule.direct)) == {"untried", "untried copy"}
    with rule.gate.closed():
        etags = {"put": rule.put("put", Tagging="a=b%20c", SSEKMSKeyId="test", **fields),
                 "parts": rule.upload("parts", [10], Tagging="a=b%20c", SSEKMSKeyId="test", **fields)[0]}
        rule.s3.copy_object(**rule.at("copy"), CopySource=rule.at("put"))
    rule.flush()
    for name, etag in etags.items():
        there = rule.direct.head_object(**rule.at(name))
        assert {field: there[field] for field in fields} == fields
        assert there["ETag"] != etag and rule.read(name, IfMatch=etag) and rule.put(name, IfMatch=etag)
    assert rule.direct.get_object_tagging(**rule.at("copy"))["TagSet"] == [{"Key": "a", "Value": "b c"}]


def test_commands_and_jobs_write_back_too(world, tmp_path):
    rule, own = Rule(world), f"ais://{world[0].bucket()}"
    (tmp_path / "file").write_bytes(b"content")
    rule.direct.put_object(**rule.at("old/1"), Body=b"old")
    with rule.gate.closed():
        rule.site.weir("put", str(tmp_path / "file"), f"{rule.uri}in/put")
        rule.site.weir("put", str(tmp_path / "file"), f"{rule.uri}old/2")
        rule.site.weir("put", str(tmp_path / "file"), f"{own}/in/job")
        rule.site.weir("cp", own, f"s3://{rule.bucket}")
        ais = f"/v1/objects/{rule.bucket}/in/appended?provider=aws"
        for piece in (b"one", b"two"):
            handle = rule.site.must("PUT", f"{ais}&append_type=append", piece).header("ais-append-handle")
            rule.site.must("PUT", f"{ais}&append_type=flush&append_handle={handle}", b"")
        order = {"archname": "all.tar", "template": "in/", "tobck": {"name": rule.bucket, "provider": "aws"}}
        job = rule.site.must("PUT", f"/v1/buckets/{rule.bucket}?provider=aws", {"action": "archive", "value": order}).body.decode()
        rule.site.weir("job", "wait", job)
        rule.site.weir("rm", "-r", f"{rule.uri}old/")
        rule.site.weir("prefetch", "-r", f"{rule.uri}in/")
        rule.site.weir("evict", "-r", f"{rule.uri}in/")
        assert rule.site.must("GET", f"/v1/objects/{rule.bucket}/all.tar?provider=aws&archpath=in/put").body == b"content"
        assert rule.objects(rule.direct) == {"old/1": b"old"}
        before = rule.objects()
    rule.flush()
    assert rule.objects(rule.direct) == before
    members = tarfile.open(fileobj=io.BytesIO(before.pop("all.tar")))
    assert before == {"in/put": b"content", "in/job": b"content", "in/appended": b"onetwo"}
    assert {member.name: members.extractfile(member).read() for member in members} == before


@needs_fuse
def test_a_mount_writes_back(world):
    rule, large = Rule(world), data.content("large", 70 * data.MIB)
    with rule.gate.closed(), rule.site.mount(rule.uri, "--write") as mount:
        (mount.dir / "step").mkdir()
        for name, content in [("step/large", large), ("step/.tmp", b"first"), ("step/.tmp", b"second")]:
            (mount.dir / name).write_bytes(content)
        (mount.dir / "step/.tmp").rename(mount.dir / "step/.metadata")
        assert rule.objects(rule.direct) == {}
        with open(mount.dir / "step/large", "rb") as file:
            assert file.read(100) == large[:100]
            rule.gate.is_open.set()
            rule.flush()
            assert file.read() == large[100:]
    assert {"step/": b""} | rule.objects(rule.direct) == {"step/": b"", "step/large": large, "step/.metadata": b"second"}


def test_at_a_limit_writers_must_slow_down_and_nothing_is_lost(world):
    rule = Rule(world, "--max-pending", "1MiB", "--max-pending-changes", "4")
    repeats.expect(repeats.During.CHANGE)
    with rule.gate.closed():
        rule.put("larger than the limit", data.content("", 2 * data.MIB))
        assert refusal(rule.s3.put_object, **rule.at("more"), Body=b"x") == "SlowDown"
        assert refusal(rule.s3.create_multipart_upload, **rule.at("more")) == "SlowDown"
        for name in "abc":
            rule.s3.delete_object(**rule.at(name))
        assert refusal(rule.s3.delete_object, **rule.at("d")) == "SlowDown"
        removal = rule.site.run("rmb", f"s3://{rule.bucket}")
        assert removal.returncode == 1 and "4 changes with 2MiB" in removal.stderr, removal
        assert "timed out, and" in rule.site.run("flush", rule.uri, "--timeout", "0").stderr
        assert "4 pending with 2.0 MiB" in rule.site.weir("cache", f"s3://{rule.bucket}")
    rule.flush()
    assert list(rule.objects(rule.direct)) == ["larger than the limit"]
    until("the bucket is removed", lambda: rule.site.run("rmb", f"s3://{rule.bucket}").returncode == 0)
    rule.put("through")
    assert rule.read("through", rule.direct) == b"x"


def test_a_refusal_keeps_the_data_and_names_its_remedy(world):
    rule = Rule(world)
    with rule.gate.failing("denied"):
        for name in ("bad/1", "bad/2", "good"):
            rule.put(name)
        failed = rule.site.run("flush", rule.uri)
        assert failed.returncode == 1 and all(words in failed.stderr for words in ("bad/1", "AccessDenied", "--discard")), failed
        until("the change ages", lambda: rule.gauge("weir_pending_oldest_seconds") > 0)
        assert rule.gauge("weir_pending_blocked") == 1 and set(rule.objects()) == {"bad/1", "bad/2", "good"}
        until("the page has it", lambda: any("bad/1" in each["problem"] and each["severity"] == "critical" for each in rule.problems()))
        assert "--force" in rule.site.run("flush", f"{rule.uri}bad/", "--discard").stderr
        rule.site.weir("flush", f"{rule.uri}bad/", "--discard", "--force")
        assert list(rule.objects()) == ["good"]
    rule.flush()
    assert list(rule.objects(rule.direct)) == ["good"]


def test_a_rule_needs_an_origin_that_takes_a_write_and_ends_only_after_its_changes(world):
    rule = Rule(world, prefix="a/")
    repeats.expect(repeats.During.CHANGE)
    with rule.gate.failing("denied"):
        assert "AccessDenied" in rule.site.run("cache", "set", f"s3://{rule.bucket}/b/", "--write-back").stderr
    assert "has write-back already" in rule.site.run("cache", "set", f"s3://{rule.bucket}", "--write-back").stderr
    assert rule.site.run("flush", "s3://mistyped").returncode == 1
    assert "need write-back" in rule.site.run("cache", "set", f"s3://{rule.bucket}/b/", "--max-pending", "1G").stderr
    upload = {**rule.at("a/parts"), "UploadId": rule.s3.create_multipart_upload(**rule.at("a/parts"))["UploadId"]}
    part = {"PartNumber": 1, "ETag": rule.s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    with rule.gate.closed():
        rule.put("a/1", b"first")
        assert "write-back ends (1 pending" in rule.site.weir("cache", "unset", rule.uri)
        assert rule.read("a/1") == b"first"
    rule.put("a/1", b"through")
    assert rule.read("a/1", rule.direct) == b"through"
    until("the rule ends", lambda: "write-back" not in rule.site.weir("cache", f"s3://{rule.bucket}"))
    rule.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert rule.objects(rule.direct) == {"a/1": b"through", "a/parts": b"part"}


def test_a_writer_may_flush_its_prefix_and_nothing_more(world):
    rule, site = Rule(world), world[0]
    site.add("job", "--write", f"{rule.uri}job/")
    as_job = {"WEIR_TOKEN": site.tokens["job"]}
    with rule.gate.failing("denied"):
        rule.put("secret")
        site.s3("job").put_object(**rule.at("job/1"), Body=b"1")
        failed = site.run("flush", f"{rule.uri}job/", **as_job)
        assert failed.returncode == 1 and "does not take a change" in failed.stderr and "secret" not in failed.stderr, failed
        for words in (["flush", rule.uri], ["flush", f"{rule.uri}job/", "--discard", "--force"],
                      ["cache", "unset", rule.uri, "--write-back"]):
            assert site.run(*words, **as_job).returncode != 0, words
        assert "weir-pending" not in site.weir("ls") + site.weir("cache") + site.weir("summary")
    site.weir("flush", f"{rule.uri}job/", **as_job)
    assert set(rule.objects(rule.direct)) == {"secret", "job/1"}


def test_one_node_keeps_its_changes_over_a_kill_and_locks_earlier_releases_out(world, start):
    _, gate, origin = world
    origin.create_bucket(Bucket="alone")
    node = start("alone", origins=[gate.url], environment=ORIGIN_KEYS | QUICK_ORIGIN)
    weir(node.url, "cache", "set", "s3://alone", "--write-back")

    def has_format(number):
        return all(f"format = {number}\n" in (disk / ".weir/identity").read_text() for disk in node.mountpaths)

    with gate.closed():
        for content in (b"first", b"second"):
            direct(node.url).put_object(Bucket="alone", Key="o", Body=content)
        until("the disks have format 3", lambda: has_format(3))
        node.kill9()
        node.start()
        assert direct(node.url).get_object(Bucket="alone", Key="o")["Body"].read() == b"second"
    weir(node.url, "flush", "s3://alone")
    assert origin.get_object(Bucket="alone", Key="o")["Body"].read() == b"second"
    weir(node.url, "cache", "unset", "s3://alone")
    until("the disks have format 1", lambda: has_format(1))
    assert "write-back" in weir(node.url, "cache", "set", "s3://alone", "--write-back")
