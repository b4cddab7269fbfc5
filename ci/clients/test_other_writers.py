"""Through a cluster with HTTPS and keys, a program sees what it would see at MinIO, although others write there directly."""

import collections
import random
import time
import zlib

import pytest
from harness import data
from harness.authority import Authority
from harness.minio import minio
from harness.node import ORIGIN_KEYS
from harness.ports import free_port
from harness.readers import wait_for

boto3 = pytest.importorskip("boto3")
from botocore.config import Config  # noqa: E402
from botocore.exceptions import ClientError  # noqa: E402
from harness.team import TOKEN_KEY, Team  # noqa: E402

KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
SEEDS, CALLS = (range(2), 250) if data.SHORT else (range(20), 1000)
NAMES = ["a", "dir/b", "dir/c d+e", "dir/sub/ü", "large"]
# These headers describe the server or the connection. docs/reference/api.md names the other differences.
OF_SERVER = ("date", "server", "vary", "connection", "strict-transport-security", "x-amz-request-id", "x-amz-id-2", "x-xss-",
             "x-content-type-options", "x-ratelimit-", "x-minio-", "x-amz-checksum-type", "weir-", "ais-", "cache-status")


@pytest.fixture(scope="module")
def site(scratch, assemble):
    """The cluster, and a client of MinIO. MinIO sends the events of the bucket `told` to the cluster."""
    authority, port = Authority(scratch("writers-authority")), free_port()
    with pytest.MonkeyPatch.context() as patch:
        for variable, value in authority.environment().items():
            patch.setenv(variable, value)
        url = f"http://127.0.0.1:{port}"
        team = Team(assemble("writers", hosts=3, tokens=True, authority=authority, origins=[url], token_key=TOKEN_KEY).nodes)
        team.add("minio", "--read", "s3://told")
        hook = {"ENABLE": "on", "ENDPOINT": f"{team.url}/v1/cache/events", "AUTH_TOKEN": team.tokens["minio"]}
        hook = {f"MINIO_NOTIFY_WEBHOOK_{key}_WEIR": value for key, value in hook.items()}
        with minio(scratch, port, SSL_CERT_FILE=str(authority / "ca.pem"), **hook):
            yield team, boto3.client("s3", endpoint_url=url, aws_access_key_id=KEY, aws_secret_access_key=SECRET,
                                     region_name="us-east-1", config=Config(retries={"max_attempts": 1, "mode": "standard"}))


def answer(client, call, **arguments):
    """The status, the error code or the fields, the headers and the bytes of an answer."""
    try:
        fields = getattr(client, call)(**arguments)
    except ClientError as error:
        return {"status": error.response["ResponseMetadata"]["HTTPStatusCode"], "code": error.response["Error"]["Code"]}
    meta = fields.pop("ResponseMetadata")
    shown = {"status": meta["HTTPStatusCode"]}
    if call in ("get_object", "head_object"):
        shown |= {name: value for name, value in meta["HTTPHeaders"].items() if not name.startswith(OF_SERVER)}
        shown["bytes"] = fields["Body"].read() if "Body" in fields else None
    elif call == "list_objects_v2":
        shown["objects"] = [(row["Key"], row["Size"], row["ETag"], row["StorageClass"]) for row in fields.get("Contents", [])]
        shown |= {name: fields.get(name) for name in ("CommonPrefixes", "IsTruncated", "KeyCount")}
    elif call == "copy_object":
        shown["ETag"] = fields["CopyObjectResult"]["ETag"]
    else:
        shown |= {name: fields.get(name) for name in ("ETag", "Deleted", "Errors", "ChecksumCRC32")}
        shown["tags"] = sorted((tag["Key"], tag["Value"]) for tag in fields.get("TagSet", []))
    return shown


class Calls:
    """Random calls. They reuse a few contents, so that the same bytes come back with other metadata."""

    def __init__(self, seed):
        self.random, self.etags = random.Random(seed), ['"0"']

    def change(self):
        pick, key = self.random.choice, self.random.choice(NAMES)
        size = pick([3 * data.MIB, 3 * data.MIB + 1] if key == "large" else [0, 1, 10, 10, 5000])
        put = {"Key": key, "Body": data.content(f"{self.random.randrange(4)}", size)}
        more = [{}, {"Metadata": {"n": str(self.random.randrange(9))}}, {"ContentType": "text/csv", "CacheControl": "max-age=5"},
                {"Tagging": "t=1"}, {"IfNoneMatch": "*"}]
        return pick([
            *[("put_object", put | pick(more))] * 6,
            ("delete_object", {"Key": key}),
            ("delete_objects", {"Delete": {"Objects": [{"Key": key}]}}),
            ("copy_object", {"Key": key, "CopySource": pick([name for name in NAMES if name != key])}),
            ("put_object_tagging", {"Key": key, "Tagging": {"TagSet": [{"Key": k, "Value": "v"} for k in pick(["x", "xy"])]}}),
        ])

    def read(self):
        pick, key = self.random.choice, self.random.choice(NAMES)
        etag = pick(self.etags[-4:])
        terms = pick([{}, {}, {}, {"IfMatch": etag}, {"IfNoneMatch": etag}])
        span = pick([{}, {}, {"Range": "bytes=2-6"}, {"Range": "bytes=-3"}, {"Range": f"bytes={2 * data.MIB}-"}])
        return pick([
            *[("get_object", {"Key": key, **terms, **span})] * 6,
            *[("head_object", {"Key": key, **terms})] * 2,
            ("list_objects_v2", pick([{}, {"Prefix": "dir/", "Delimiter": "/"}, {"MaxKeys": 2}, {"StartAfter": "dir/b"}])),
            ("get_object_tagging", {"Key": key}),
        ])


def send(client, bucket, call, arguments):
    source = {"CopySource": {"Bucket": bucket, "Key": arguments["CopySource"]}} if "CopySource" in arguments else {}
    return answer(client, call, Bucket=bucket, **arguments | source)


@pytest.mark.parametrize("seed", SEEDS)
def test_all_answers_equal_those_of_the_origin(site, seed):
    """With default settings. Every third bucket has `--max-age 0`, under which a range with `If-Match` is confirmed too."""
    (team, direct), calls, model, cached = site, Calls(seed), f"model{seed}", f"cached{seed}"
    for bucket in (model, cached):
        direct.create_bucket(Bucket=bucket)
    if confirms_all := seed % 3 == 1:
        team.weir("cache", "set", f"s3://{cached}", "--max-age", "0")
    nodes, statuses = [team.s3("root", node) for node in range(3)], collections.Counter()
    for _ in range(CALLS):
        turn = calls.random.randrange(10)
        call, arguments = calls.change() if turn < 3 else calls.read()
        # A failure shows these lines.
        print("direct" if turn < 2 else "weir", call, arguments | ({"Body": zlib.crc32(arguments["Body"])} if "Body" in arguments else {}))
        expected = send(direct, model, call, arguments)
        got = send(direct if turn < 2 else calls.random.choice(nodes), cached, call, arguments)
        is_refused_first = expected["status"] == 416 and got["status"] in (304, 412) and arguments.keys() & {"IfMatch", "IfNoneMatch"}
        if is_refused_first or (expected.get("content-range"), got["status"]) == ("bytes 0--1/0", 416):
            continue
        if not confirms_all and got["status"] == 206 and "IfMatch" in arguments:
            # The reader has named its version, which the origin may have replaced.
            assert got["etag"] == arguments["IfMatch"] and got["bytes"] == expected.get("bytes", got["bytes"])
            continue
        if expected.pop("last-modified", None):
            # The two buckets were written at different times.
            assert got.pop("last-modified") == answer(direct, "head_object", Bucket=cached, Key=arguments["Key"])["last-modified"]
        assert got == expected
        calls.etags += [expected["ETag"]] if expected.get("ETag") else []
        statuses[expected["status"]] += 1
    assert {200, 204, 206, 404, 412, 416} <= set(statuses), statuses


def test_an_uncached_range_of_a_partial_object_has_the_metadata_of_now(site):
    (team, direct), body = site, bytes(3 * data.MIB + 1)
    direct.create_bucket(Bucket="partial")
    s3, changes = team.s3("root"), {
        "tags": lambda at: direct.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "x", "Value": "v"}]}),
        "metadata": lambda at: direct.put_object(**at, Body=body, Metadata={"state": "final"}),
        "type": lambda at: direct.put_object(**at, Body=body, ContentType="text/csv", CacheControl="max-age=5"),
    }
    for name, change in changes.items():
        for span in "bytes=-3", "bytes=4-9000", f"bytes={data.MIB}-":
            at = {"Bucket": "partial", "Key": f"{name}/{span}"}
            direct.put_object(**at, Body=body)
            s3.get_object(**at, Range="bytes=2-6")["Body"].read()
            change(at)
            assert answer(s3, "get_object", **at, Range=span) == answer(direct, "get_object", **at, Range=span)


def test_a_copy_has_the_metadata_that_its_source_has_now(site):
    """The ETag stays when the same bytes are written again. Some of the pairs have one owner, and some have two."""
    team, direct = site
    direct.create_bucket(Bucket="sources")
    s3 = team.s3("root")
    for name in map(str, range(12)):
        source = {"Bucket": "sources", "Key": name}
        direct.put_object(**source, Body=b"the same", Metadata={"state": "draft"})
        s3.get_object(**source)["Body"].read()
        direct.put_object(**source, Body=b"the same", Metadata={"state": "final"}, ContentType="text/csv")
        s3.copy_object(Bucket="sources", Key=f"copy/{name}", CopySource=source)
        copy = direct.head_object(Bucket="sources", Key=f"copy/{name}")
        assert (copy["Metadata"], copy["ContentType"]) == ({"state": "final"}, "text/csv")


@pytest.mark.parametrize("stores_listings", [False, True])
def test_with_a_default_age_each_answer_is_recent_and_none_goes_back(site, stores_listings):
    (team, direct), chance, bucket, age = site, random.Random(7), f"aged{int(stores_listings)}", 2
    direct.create_bucket(Bucket=bucket)
    team.weir("cache", "default", f"{age}s")
    if stores_listings:
        team.weir("cache", "set", f"s3://{bucket}", "--metadata-ttl", f"{age}s")
    nodes = [team.s3("root", node) for node in (0, 1)]
    # The size of a version is its number. Each has the time by which the next one had replaced it.
    replaced, shown, old = {name: [] for name in NAMES}, dict.fromkeys(NAMES, 0), 0

    def write(client, name):
        client.put_object(Bucket=bucket, Key=name, Body=b"x" * (len(replaced[name]) + 1))
        replaced[name].append(time.monotonic())

    for name in NAMES:
        write(direct, name)
    try:
        for _ in range(CALLS * 3):
            turn, name, client, begun = chance.randrange(100), chance.choice(NAMES), chance.choice(nodes), time.monotonic()
            if turn < 6:
                write(direct if turn else client, name)
                shown[name] = shown[name] if turn else len(replaced[name])
                continue
            if turn < 8:
                seen = {row["Key"]: row["Size"] for row in client.list_objects_v2(Bucket=bucket)["Contents"]}
            elif turn < 30:
                seen = {name: client.head_object(Bucket=bucket, Key=name)["ContentLength"]}
            else:
                seen = {name: len(client.get_object(Bucket=bucket, Key=name)["Body"].read())}
            for name, version in seen.items():
                assert version >= shown[name], f"{name} went back in a call of the kind {turn}"
                assert version == len(replaced[name]) or replaced[name][version] >= begun - age, f"{name} is too old"
                shown[name], old = version, old + (version < len(replaced[name]))
    finally:
        team.weir("cache", "default", "0")
    assert old, "no answer came from the cache"


def test_the_webhook_of_minio_brings_changes_long_before_the_age(site):
    team, direct = site
    direct.create_bucket(Bucket="told")
    events = {"QueueArn": "arn:minio:sqs::WEIR:webhook", "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
    direct.put_bucket_notification_configuration(Bucket="told", NotificationConfiguration={"QueueConfigurations": [events]})
    team.weir("cache", "set", "s3://told", "--max-age", "1h", "--metadata-ttl", "1h")
    s3 = team.s3("root", 1)
    for name in [*NAMES, "50% of a+b"]:
        for body in (b"first", b"second", None, b"again"):
            if body:
                direct.put_object(Bucket="told", Key=name, Body=body)
            else:
                direct.delete_object(Bucket="told", Key=name)
            wait_for(lambda name=name, body=body: answer(s3, "get_object", Bucket="told", Key=name).get("bytes") == body)
            listed = {row["Key"]: row["Size"] for row in s3.list_objects_v2(Bucket="told").get("Contents", [])}
            assert listed.get(name) == (body and len(body))


def test_an_event_changes_nothing_by_itself_and_needs_the_right_to_read(site):
    team, direct = site
    direct.create_bucket(Bucket="untold")
    team.weir("cache", "set", "s3://untold", "--max-age", "1h")
    at, s3 = {"Bucket": "untold", "Key": "o"}, team.s3("root")
    direct.put_object(**at, Body=b"old")
    assert s3.get_object(**at)["Body"].read() == b"old"
    event = {"Records": [{"eventName": "ObjectRemoved:Delete", "s3": {"bucket": {"name": "untold"}, "object": {"key": "o"}}}]}
    team.must("POST", "/v1/cache/events", event)
    assert "o" in team.weir("ls", "s3://untold", "--cached").split()
    direct.put_object(**at, Body=b"new")
    assert team.ask(None, "POST", "/v1/cache/events", event).status == 401
    assert team.ask("minio", "POST", "/v1/cache/events", event).status == 200
    assert team.ask("root", "POST", "/v1/cache/events", b"no JSON").status == 400
    assert s3.get_object(**at)["Body"].read() == b"old"
    team.must("POST", "/v1/cache/events", event, node=1)
    assert s3.get_object(**at)["Body"].read() == b"new"
