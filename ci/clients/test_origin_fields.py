"""Checksums, locks, encryption and conditions between a client and its origin. MinIO says what the answers must be."""

import datetime

import pytest
from harness import data
from harness.minio import minio
from harness.node import ORIGIN_KEYS

boto3 = pytest.importorskip("boto3")
s3fs = pytest.importorskip("s3fs")
from harness.team import TOKEN_KEY, Team, refusal  # noqa: E402

KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
UNTIL = datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)
LOCK = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": UNTIL, "ObjectLockLegalHoldStatus": "ON"}
PARTS = [data.content("first", 5 * data.MIB), b"last"]


@pytest.fixture(scope="module")
def direct(scratch):
    with minio(scratch) as url:
        direct = boto3.client("s3", endpoint_url=url, aws_access_key_id=KEY, aws_secret_access_key=SECRET, region_name="us-east-1")
        direct.create_bucket(Bucket="plain")
        direct.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        yield direct


@pytest.fixture(scope="module")
def team(assemble, direct):
    team = Team(assemble("fields", hosts=2, tokens=True, origins=[direct.meta.endpoint_url], token_key=TOKEN_KEY).nodes)
    team.add("writer", "--write", "s3://locked", "--write", "s3://plain")
    team.add("keeper", "--allow", "admin=s3://locked")
    team.weir("create", "ais://own")
    return team


@pytest.fixture(params=[0, 1])
def node(request):
    """One of the two nodes owns the name, and the other one relays."""
    return request.param


@pytest.fixture
def s3(team, node):
    return team.s3("root", node)


@pytest.fixture
def at(request):
    """The same name for both nodes, so that exactly one of them owns it."""
    return {"Bucket": "plain", "Key": request.node.originalname}


def shown(client, at, *beginnings):
    head = client.head_object(**at, ChecksumMode="ENABLED")
    return {name: value for name, value in head.items() if name.startswith(beginnings) and name != "ChecksumType"}


def agreed(team, s3, direct, at, *beginnings):
    """The fields that the origin shows. The written copy, an uncached HEAD and a downloaded copy must show the same."""
    expected = shown(direct, at, *beginnings)
    assert shown(s3, at, *beginnings) == expected, "the written copy"
    team.weir("evict", f"s3://{at['Bucket']}/{at['Key']}")
    assert shown(s3, at, *beginnings) == expected, "without a copy"
    assert s3.get_object(**at)["Body"].read() == direct.get_object(**at)["Body"].read()
    assert shown(s3, at, *beginnings) == expected, "the downloaded copy"
    return expected


def upload(client, at, algorithm="CRC32", completion=None, **more):
    begun = {**at, "UploadId": client.create_multipart_upload(**at, ChecksumAlgorithm=algorithm, **more)["UploadId"]}
    parts = []
    for number, body in enumerate(PARTS, 1):
        part = client.upload_part(**begun, PartNumber=number, Body=body, ChecksumAlgorithm=algorithm)
        parts.append({"PartNumber": number, **{name: part[name] for name in ("ETag", f"Checksum{algorithm}")}})
    return client.complete_multipart_upload(**begun, MultipartUpload={"Parts": parts}, **(completion or {}))


def writes(s3):
    """Each way to write an object."""
    s3.put_object(Bucket="own", Key="source", Body=b"copied")
    return {
        "put": lambda at, **more: s3.put_object(**at, Body=b"put", **more),
        "copy": lambda at, **more: s3.copy_object(**at, CopySource="own/source", **more),
        "upload": lambda at, **more: upload(s3, at, **more),
    }


@pytest.mark.parametrize("algorithm", ["CRC32", "SHA1", "SHA256"])
def test_the_origin_keeps_the_checksum_of_a_write(team, s3, direct, at, algorithm):
    name = f"Checksum{algorithm}"
    for body in (b"", b"small", data.content("large", 3 * data.MIB)):
        put = s3.put_object(**at, Body=body, ChecksumAlgorithm=algorithm)
        assert agreed(team, s3, direct, at, "Checksum") == {name: put[name]}
    copied = writes(s3)["copy"](at, ChecksumAlgorithm=algorithm)["CopyObjectResult"]
    assert agreed(team, s3, direct, at, "Checksum") == {name: copied[name]}
    completed = upload(s3, at, algorithm)
    assert agreed(team, s3, direct, at, "Checksum") == {name: completed[name]}
    assert completed[name] == upload(direct, {**at, "Key": "direct"}, algorithm)[name]


def test_an_upload_keeps_the_checksum_of_its_whole_object(team, s3, direct, at):
    whole = direct.put_object(Bucket="plain", Key="direct", Body=b"".join(PARTS))["ChecksumCRC32"]
    assert upload(s3, at, ChecksumType="FULL_OBJECT")["ChecksumCRC32"] == whole
    assert agreed(team, s3, direct, at, "Checksum") == {"ChecksumCRC32": whole}


@pytest.mark.parametrize("way", ["put", "copy", "upload"])
def test_a_lock_reaches_the_origin_for_those_who_administer_the_bucket(team, node, s3, direct, at, way):
    locked, write = {**at, "Bucket": "locked"}, writes(s3)[way]
    version = write(locked, **LOCK)["VersionId"]
    assert agreed(team, s3, direct, locked, "ObjectLock") == LOCK
    assert refusal(s3.delete_object, **locked, VersionId=version) == refusal(direct.delete_object, **locked, VersionId=version)
    assert read(s3, locked, VersionId=version)
    s3.copy_object(**locked, CopySource=locked, MetadataDirective="REPLACE")
    assert read(s3, locked)
    assert agreed(team, s3, direct, locked, "ObjectLock") == {}
    with pytest.raises(s3.exceptions.ClientError, match="InvalidRequest.*does not lock"):
        write({**at, "Bucket": "own"}, **LOCK)
    assert refusal(team.s3("writer", node).put_object, **locked, **LOCK) == "AccessDenied"
    assert refusal(team.s3("keeper", node).put_object, **locked, **LOCK) is None


def read(s3, at, **more):
    return s3.get_object(**at, **more)["Body"].read()


@pytest.mark.parametrize("way", ["put", "copy", "upload"])
def test_reads_show_the_encryption_at_the_origin(team, s3, direct, at, way):
    for asked in ({"ServerSideEncryption": "AES256"}, {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "test"}, {}):
        answer = writes(s3)[way](at, **asked)
        # This MinIO names no encryption in its answer to a completion.
        assert ("ServerSideEncryption" in answer) == bool(asked) or way == "upload"
        there = agreed(team, s3, direct, at, "ServerSide", "SSE")
        assert there.get("ServerSideEncryption") == asked.get("ServerSideEncryption")


def test_a_copy_in_the_cluster_has_no_fields_of_its_source(team, s3, at):
    s3.put_object(**at, Body=b"secret", ServerSideEncryption="AES256", Tagging="a=1")
    team.weir("cp", f"s3://plain/{at['Key']}", "ais://own/by-job")
    s3.copy_object(Bucket="own", Key="by-call", CopySource=at)
    for name in ("by-job", "by-call"):
        assert shown(s3, {"Bucket": "own", "Key": name}, "ServerSide") == {}


def test_the_origin_copies_only_what_the_caller_may_read_and_write(team, node, s3, direct):
    def rule(effect, action, key, **more):
        return {"Effect": effect, "Principal": {"AWS": "arn:aws:iam:::user/writer"}, "Action": action,
                "Resource": f"arn:aws:s3:::{bucket}/{key}", **more}

    bucket = f"judged{node}"
    direct.create_bucket(Bucket=bucket)
    for key, tags in [("open/plain", ""), ("open/tagged", "public=no"), ("open/public", "public=yes"), ("secret", "")]:
        direct.put_object(Bucket=bucket, Key=key, Body=b"x", Tagging=tags)
    s3.head_bucket(Bucket=bucket)
    writes = ["s3:PutObject", "s3:PutObjectTagging"]
    team.must("PUT", f"/v1/documents/{bucket}/policy?provider=aws", {"Version": "2012-10-17", "Statement": [
        rule("Allow", "s3:GetObject", "open/*"), rule("Allow", writes, "to/*"),
        rule("Deny", writes, "*", Condition={"StringEquals": {"s3:RequestObjectTag/public": "yes"}})]})
    writer = team.s3("writer", node)
    for n in range(4):
        to = {"Bucket": bucket, "Key": f"to/{n}"}
        part = to | {"UploadId": writer.create_multipart_upload(**to)["UploadId"], "PartNumber": 1}
        assert refusal(writer.upload_part_copy, **part, CopySource=f"{bucket}/secret") == "AccessDenied"
        for source, code in [("secret", "AccessDenied"), ("open/public", "AccessDenied"), ("open/plain", None), ("open/tagged", None)]:
            assert refusal(writer.copy_object, **to, CopySource=f"{bucket}/{source}") == code, source
        assert direct.get_object_tagging(**to)["TagSet"] == [{"Key": "public", "Value": "no"}]
    assert refusal(writer.copy_object, Bucket=bucket, Key="open/new", CopySource=f"{bucket}/open/plain") == "AccessDenied"


def test_the_number_of_tags_follows_their_changes(team, s3, direct, at):
    def count(client):
        return client.head_object(**at)["ResponseMetadata"]["HTTPHeaders"].get("x-amz-tagging-count")

    s3.put_object(**at, Body=b"tagged", Tagging="a=1&b=%2B")
    assert count(s3) == count(direct) == "2"
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "c", "Value": ""}]})
    assert count(s3) == count(direct) == "1"
    s3.delete_object_tagging(**at)
    assert count(s3) is count(direct) is None
    team.weir("cache", "set", f"s3://plain/{at['Key']}", "--max-age", "0")
    direct.put_object_tagging(**at, Tagging={"TagSet": [{"Key": name, "Value": "v"} for name in "xyz"]})
    assert count(s3) == "3"
    team.weir("cache", "unset", f"s3://plain/{at['Key']}")


def test_a_failed_condition_is_named_and_the_origin_is_not(s3, direct, at):
    direct.put_object(**at, Body=b"taken")
    for header, condition in (("If-None-Match", {"IfNoneMatch": "*"}), ("If-Match", {"IfMatch": '"other"'})):
        for way, write in writes(s3).items():
            with pytest.raises(s3.exceptions.ClientError) as refused:
                write(at, **({"completion": condition} if way == "upload" else condition))
            error = refused.value.response["Error"]
            assert (error["Code"], error["Condition"]) == ("PreconditionFailed", header), way
            assert direct.meta.endpoint_url not in error["Message"]
    assert read(s3, at) == b"taken"


@pytest.mark.parametrize("bucket", ["plain", "own"])
def test_s3fs_understands_failed_conditions(team, node, at, bucket):
    key, secret = team.keys["root"]
    files, path = s3fs.S3FileSystem(key=key, secret=secret, endpoint_url=team.nodes[node].url), f"{bucket}/{at['Key']}"
    files.pipe(path, b"first")
    with pytest.raises(FileExistsError):
        files.pipe(path, b"second", mode="create")
    with files.open(path, cache_type="none") as file:
        assert file.read(1) == b"f"
        files.pipe(path, b"third")
        with pytest.raises(s3fs.utils.FileExpired):
            file.read(1)
