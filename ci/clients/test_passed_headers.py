"""The origin judges the headers and the bucket calls that only it can judge. A witness before MinIO plays AWS's part."""

import base64
import hashlib
import json

import pytest
from harness import data
from harness.minio import direct, minio
from harness.witness import Witness

pytest.importorskip("boto3")
from harness.team import TOKEN_KEY, Team, refusal  # noqa: E402

OWNER, OTHER = "111122223333", "444455556666"
DENIED = 403, {}, b"<Error><Code>AccessDenied</Code></Error>"
ALGORITHMS = ["SHA512", "XXHASH64", "XXHASH3", "XXHASH128"]


def like_aws(request):
    owners = [request.headers.get(f"x-amz-{of}expected-bucket-owner", OWNER) for of in ("", "source-")]
    if owners != [OWNER, OWNER] or request.path.startswith("/paid") and "x-amz-request-payer" not in request.headers:
        return DENIED
    if request.path == "/irish" and request.method == "HEAD":
        return 200, {"x-amz-bucket-region": "eu-west-1"}, b""
    if request.headers.get("x-amz-storage-class") == "NEARLINE" or "x-amz-object-lock-event-hold" in request.headers:
        return 200, {"etag": '"e"'}, b""
    return None


@pytest.fixture(scope="module")
def witness(scratch):
    with minio(scratch) as url, Witness(url) as witness:
        witness.judge, witness.origin = like_aws, direct(url)
        for name in "data", "back", "irish", "paid0", "paid1":
            witness.origin.create_bucket(Bucket=name)
        yield witness


@pytest.fixture(scope="module")
def team(assemble, witness):
    team = Team(assemble("passed", hosts=2, shards=1, tokens=True, origins=[witness.url], token_key=TOKEN_KEY).nodes)
    team.add("writer", "--allow", "read,list,write,delete=*")
    team.create("own")
    team.weir("cache", "set", "s3://data", "--immutable")
    team.weir("cluster", "wait")
    team.weir("cache", "set", "s3://back", "--write-back")
    return team


@pytest.fixture(params=[0, 1])
def node(request):
    """One of the two nodes owns a key, and the other one relays."""
    return request.param


@pytest.fixture
def s3(team, node):
    return team.s3("root", node)


def sending(s3, operation, **headers):
    """The client, with these headers in each call of an operation."""
    s3.meta.events.register(f"before-call.s3.{operation}", lambda params, **_: params["headers"].update(headers))
    return s3


@pytest.mark.parametrize("bucket", ["data", "back"])
def test_the_origin_judges_the_expected_owner_even_of_a_cached_object(s3, bucket):
    at, source = {"Bucket": bucket, "Key": "owned"}, f"{bucket}/owned"
    s3.put_object(**at, Body=b"first")
    upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    calls = [
        *((call, {"Bucket": bucket}) for call in (s3.head_bucket, s3.get_bucket_location, s3.get_bucket_versioning, s3.list_objects_v2,
                                                  s3.list_object_versions, s3.list_multipart_uploads)),
        *((call, at) for call in (s3.get_object, s3.head_object, s3.get_object_tagging)),
        (s3.copy_object, {"Bucket": bucket, "Key": "copy", "CopySource": source}),
        (s3.upload_part, upload | {"PartNumber": 1, "Body": b"part"}), (s3.abort_multipart_upload, upload),
        (s3.put_object, at | {"Body": b"second"}), (s3.delete_object, at),
    ]
    for call, arguments in calls:
        assert refusal(call, **arguments, ExpectedBucketOwner=OTHER) in ("403", "AccessDenied"), call
    [error] = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "owned"}]}, ExpectedBucketOwner=OTHER)["Errors"]
    assert (error["Code"], s3.get_object(**at)["Body"].read()) == ("AccessDenied", b"first")
    for to in bucket, "own":
        copy = {"Bucket": to, "Key": "copy", "CopySource": source}
        assert [refusal(s3.copy_object, **copy, ExpectedSourceBucketOwner=owner) for owner in (OTHER, OWNER)] == ["AccessDenied", None]
    for call, arguments in calls:
        call(**arguments, ExpectedBucketOwner=OWNER)
    assert refusal(s3.list_objects_v2, Bucket="own", ExpectedBucketOwner=OWNER) == "AccessDenied"


def test_only_an_administrator_makes_the_node_pay(team, witness, s3, node):
    at, pays = {"Bucket": f"paid{node}", "Key": "paper"}, {"RequestPayer": "requester"}
    witness.origin.put_object(**at, Body=b"text")
    writer = team.s3("writer", node)
    assert refusal(s3.get_object, **at) == refusal(writer.get_object, **at, **pays) == "AccessDenied"
    # The first use of the bucket is a listing at one node, and a read at the other one.
    uses = [lambda: s3.list_objects_v2(Bucket=at["Bucket"], **pays)["KeyCount"] == 1,
            lambda: s3.get_object(**at, **pays)["Body"].read() == b"text"]
    assert uses[node]() and uses[1 - node]()
    assert refusal(writer.put_object, **at, **pays) == "AccessDenied"
    s3.put_object(**at, **pays, Body=b"revised")
    assert witness.origin.get_object(**at)["Body"].read() == b"revised"
    writer.put_object(Bucket="data", Key="free", **pays)


def test_an_administrator_bypasses_a_retention_period(team, witness, s3, node):
    bucket, writer = f"locked{node}", team.s3("writer", node)
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2099-01-01T00:00:00Z"}
    one, *more = ({"Key": key, "VersionId": s3.put_object(Bucket=bucket, Key=key, **lock)["VersionId"]} for key in "abcdefgh")
    bypass = {"Bucket": bucket, "BypassGovernanceRetention": True}
    assert refusal(s3.delete_object, Bucket=bucket, **one) and refusal(writer.delete_object, **bypass, **one) == "AccessDenied"
    assert len(writer.delete_objects(**bypass, Delete={"Objects": more})["Errors"]) == len(more)
    assert refusal(s3.delete_bucket, Bucket=bucket) == "BucketNotEmpty"
    witness.take()
    s3.delete_object(**bypass, **one, MFA="device 123456")
    assert "Errors" not in s3.delete_objects(**bypass, Delete={"Objects": more}, MFA="device 123456")
    assert [request.headers["x-amz-mfa"] for request in witness.take() if request.method == "DELETE"] == ["device 123456"] * 8
    assert "Versions" not in witness.origin.list_object_versions(Bucket=bucket)


@pytest.mark.parametrize("headers, by_writer, in_local", [
    ({"x-amz-storage-class": "NEARLINE"}, None, "InvalidStorageClass"),
    ({"x-amz-acl": "public-read"}, "AccessDenied", None),
    ({"x-amz-object-lock-event-hold": "ON", "x-amz-object-lock-event-hold-duration-days": "30"}, "AccessDenied", "InvalidRequest"),
])
def test_the_headers_of_a_write_reach_the_origin(team, witness, headers, by_writer, in_local):
    root, writer = (sending(team.s3(user), "PutObject", **headers) for user in ("root", "writer"))
    assert (refusal(writer.put_object, Bucket="data", Key="w"), refusal(root.put_object, Bucket="own", Key="w")) == (by_writer, in_local)
    witness.take()
    root.put_object(Bucket="data", Key="w")
    [put] = [request for request in witness.take() if request.method == "PUT"]
    assert headers.items() <= put.headers.items()


def test_a_copy_can_leave_out_the_annotations(s3, witness):
    s3.put_object(Bucket="data", Key="annotated")
    copy = {"Key": "bare", "CopySource": "data/annotated"}
    witness.take()
    s3.copy_object(Bucket="data", **copy, AnnotationDirective="EXCLUDE")
    assert [request.headers["x-amz-object-annotation-directive"] for request in witness.take() if request.method == "PUT"] == ["EXCLUDE"]
    assert [refusal(s3.copy_object, Bucket="own", **copy, AnnotationDirective=it) for it in ("EXCLUDE", "COPY")] == [None, "NotImplemented"]


@pytest.mark.parametrize("bucket", ["data", "back", "own"])
def test_each_checksum_is_verified(s3, bucket):
    at, body = {"Bucket": bucket, "Key": "summed"}, data.content("summed", 300_000)
    md5 = base64.b64encode(hashlib.md5(body).digest()).decode()
    for algorithm, arguments in [("MD5", {"ChecksumMD5": md5}), *((name, {"ChecksumAlgorithm": name}) for name in ALGORITHMS)]:
        name = f"Checksum{algorithm}"
        value = s3.put_object(**at, Body=body, **arguments)[name]
        assert refusal(s3.put_object, **at, Body=b"other", **{name: value}) == "BadDigest"
        assert s3.get_object(**at)["Body"].read() == body
    upload = at | {"UploadId": s3.create_multipart_upload(**at, ChecksumAlgorithm="SHA512")["UploadId"]}
    part = s3.upload_part(**upload, PartNumber=1, Body=body, ChecksumAlgorithm="SHA512")
    parts = [{"PartNumber": 1, "ETag": part["ETag"], "ChecksumSHA512": part["ChecksumSHA512"]}]
    composite = base64.b64encode(hashlib.sha512(hashlib.sha512(body).digest()).digest()).decode() + "-1"
    assert s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})["ChecksumSHA512"] == composite
    assert refusal(s3.create_multipart_upload, **at, ChecksumAlgorithm="XXHASH3") == "NotImplemented"


@pytest.mark.parametrize("size, first", [(1000, "bytes=0-8388607"), (1000, "bytes=-2000"), (3 * data.MIB, "bytes=5-9")])
def test_an_object_keeps_its_checksum_after_a_first_range(s3, witness, node, size, first):
    at = {"Bucket": "data", "Key": f"ranged/{node}/{first}"}
    digest = witness.origin.put_object(**at, Body=data.content("ranged", size), ChecksumAlgorithm="SHA256")["ChecksumSHA256"]
    s3.get_object(**at, Range=first)["Body"].read()
    assert s3.head_object(**at, ChecksumMode="ENABLED")["ChecksumSHA256"] == digest
    assert s3.get_object_attributes(**at, ObjectAttributes=["Checksum"])["Checksum"]["ChecksumSHA256"] == digest
    whole = s3.get_object(**at, ChecksumMode="ENABLED")
    assert (whole["ChecksumSHA256"], len(whole["Body"].read())) == (digest, size)


@pytest.mark.parametrize("bucket", ["data", "own"])
def test_a_304_repeats_the_lifetime(team, node, bucket):
    lifetime = [("Cache-Control", "max-age=5"), ("Expires", "Thu, 01 Jan 2099 00:00:00 GMT")]
    etag = team.must("PUT", f"/s3/{bucket}/page", b"x", lifetime).header("etag")
    for method in "GET", "HEAD":
        answer = team.ask("root", method, f"/s3/{bucket}/page", None, [("If-None-Match", etag)], node)
        assert (answer.status, [(name, answer.header(name.lower())) for name, _ in lifetime]) == (304, lifetime)


def test_the_origin_names_the_region(s3):
    assert s3.head_bucket(Bucket="irish")["BucketRegion"] == s3.get_bucket_location(Bucket="irish")["LocationConstraint"] == "eu-west-1"
    assert s3.head_bucket(Bucket="data")["BucketRegion"] == s3.head_bucket(Bucket="own")["BucketRegion"] == "us-east-1"


def test_buckets_are_created_and_deleted_at_the_origin(team, witness):
    root, writer, origin = team.s3("root"), team.s3("writer"), witness.origin
    team.add("keeper", "--allow", "admin=s3://fresh")
    keeper = team.s3("keeper", 1)
    assert refusal(keeper.create_bucket, Bucket="fresh") == "AccessDenied"
    assert refusal(writer.create_bucket, Bucket="fresh", ACL="public-read") == "AccessDenied"
    for remover in origin, keeper:
        writer.create_bucket(Bucket="fresh")
        origin.head_bucket(Bucket="fresh")
        assert refusal(writer.create_bucket, Bucket="fresh") == "BucketAlreadyOwnedByYou"
        assert refusal(writer.delete_bucket, Bucket="fresh") == "AccessDenied"
        remover.delete_bucket(Bucket="fresh")
    assert refusal(origin.head_bucket, Bucket="fresh") == refusal(team.s3("root", 1).head_bucket, Bucket="fresh") == "404"
    assert refusal(root.delete_bucket, Bucket="back") == "InvalidBucketState"


def test_an_administrator_reads_the_policy_of_the_origin(team, witness):
    s3, at = team.s3("root"), {"Bucket": "with-policy"}
    witness.origin.create_bucket(**at)
    assert refusal(s3.get_bucket_policy, **at) == "NoSuchBucketPolicy"
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::with-policy/*"}
    witness.origin.put_bucket_policy(**at, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
    assert s3.get_bucket_policy(**at)["Policy"] == witness.origin.get_bucket_policy(**at)["Policy"]
    assert refusal(team.s3("writer").get_bucket_policy, **at) == "AccessDenied"


def test_s3_calls_leave_the_documents_of_a_remote_bucket_alone(team):
    s3, at = team.s3("root"), {"Bucket": "irish"}
    policy = json.dumps({"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::irish/*"}]})
    team.weir("bucket", "policy", "set", "s3://irish", policy)
    for call, arguments in [
        (s3.delete_bucket_policy, {}), (s3.put_bucket_policy, {"Policy": policy}), (s3.delete_bucket_cors, {}),
        (s3.put_bucket_cors, {"CORSConfiguration": {"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}}),
        (s3.put_public_access_block, {"PublicAccessBlockConfiguration": {"BlockPublicPolicy": True}}),
    ]:
        assert refusal(call, **at, **arguments) == "NotImplemented", call
    assert refusal(s3.put_object, **at, Key="o") == "AccessDenied"
