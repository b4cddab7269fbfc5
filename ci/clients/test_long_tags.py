"""Tags of S3's full size, which need a file of their own, crossed with every way in which an object is stored or moved."""

import datetime
import functools
import json
import os
import urllib.parse

import pytest
from harness import data
from harness.files import found
from harness.losses import until

pytest.importorskip("boto3")
from harness.team import TOKEN_KEY, Team, refusal  # noqa: E402

BUCKETS = {
    "plain": {"ec": {"parity_slices": 0}},
    "mirrored": {"mirror": {"enabled": True, "copies": 2}},
    "replicas": {"ec": {"enabled": True, "parity_slices": 1, "objsize_limit": -1}},
    "slices": {"ec": {"enabled": True, "data_slices": 2, "parity_slices": 1, "objsize_limit": 0}},
}
HOSTS = 5


def full(letter):
    """Ten tags of full length. S3 counts in units of UTF-16."""
    units = len(letter.encode("utf-16-le")) // 2
    return {str(n) + letter * (127 // units): letter * (256 // units) for n in range(10)}


ASCII, SIGNS, CHINESE, EMOJI = full("a"), full("="), full("界"), full("😀")
# The record has no room for these beside tags of more than 1,700 bytes.
METADATA = {"filler": "m" * 2000}


@pytest.fixture(scope="module")
def cluster(assemble):
    return assemble("long-tags", hosts=HOSTS, shards=1, tokens=True, token_key=TOKEN_KEY)


@pytest.fixture(scope="module")
def team(cluster):
    team = Team(cluster.nodes)
    for name, props in BUCKETS.items():
        team.must("POST", f"/v1/buckets/{name}?provider=ais", {"action": "create-bck", "value": props})
    return team


@pytest.fixture(scope="module")
def s3(team):
    return team.s3("root")


def tag(s3, bucket, name, tags):
    s3.put_object_tagging(Bucket=bucket, Key=name, Tagging={"TagSet": [{"Key": key, "Value": value} for key, value in tags.items()]})


def tags_of(s3, bucket, name):
    return {each["Key"]: each["Value"] for each in s3.get_object_tagging(Bucket=bucket, Key=name)["TagSet"]}


def files_beside(team, bucket):
    return found((disk for node in team.nodes for disk in node.mountpaths), f"@ais/{bucket}/%ck/*")


@pytest.mark.parametrize("bucket", BUCKETS)
def test_tags_are_set_replaced_copied_and_removed(team, s3, bucket):
    content = data.content(bucket, 300_000)
    s3.put_object(Bucket=bucket, Key="a//ü", Body=content, Metadata=METADATA, Tagging=urllib.parse.urlencode(ASCII))
    assert tags_of(s3, bucket, "a//ü") == ASCII
    for node, tags in enumerate([SIGNS, {"short": "one"}, {"k": "界" * 200}, EMOJI, CHINESE]):
        tag(team.s3("root", node), bucket, "a//ü", tags)
        got = s3.get_object(Bucket=bucket, Key="a//ü")
        assert (got["Body"].read(), got["Metadata"], got["TagCount"]) == (content, METADATA, len(tags))
        assert tags_of(s3, bucket, "a//ü") == tags
    copies = [f"copy/{n}" for n in range(6)]
    for name in copies:
        s3.copy_object(Bucket=bucket, Key=name, CopySource={"Bucket": bucket, "Key": "a//ü"})
        team.must("PATCH", f"/v1/objects/{bucket}/{name}?provider=ais", {"value": {"by": "ais"}})
        assert tags_of(s3, bucket, name) == CHINESE
    s3.delete_object_tagging(Bucket=bucket, Key="a//ü")
    assert tags_of(s3, bucket, "a//ü") == {}
    for name in copies[:3]:
        s3.put_object(Bucket=bucket, Key=name, Body=b"small")
    for name in copies[3:]:
        s3.delete_object(Bucket=bucket, Key=name)
    until("no file with tags is left", lambda: not files_beside(team, bucket))


def test_more_than_s3_takes_is_refused_and_changes_nothing(s3):
    s3.put_object(Bucket="plain", Key="refused", Tagging="k=v")
    twice = [{"Key": str(n) + "😀" * 127, "Value": "😀" * 256} for n in range(10)]
    assert refusal(s3.put_object_tagging, Bucket="plain", Key="refused", Tagging={"TagSet": twice}) == "MetadataTooLarge"
    assert tags_of(s3, "plain", "refused") == {"k": "v"}


def test_policies_and_lifecycle_rules_see_them(team, s3):
    s3.create_bucket(Bucket="judged")
    key, value = next(iter(ASCII.items()))
    for name, tags in {"goes": ASCII, "stays": ASCII | {key: value[1:]}}.items():
        s3.put_object(Bucket="judged", Key=name, Tagging=urllib.parse.urlencode(tags))
    s3.put_bucket_policy(Bucket="judged", Policy=json.dumps({"Version": "2012-10-17", "Statement": [{
        "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::judged/*",
        "Condition": {"StringEquals": {f"s3:ExistingObjectTag/{key}": value}}}]}))
    for node in range(HOSTS):
        got = [refusal(team.s3("root", node).get_object, Bucket="judged", Key=name) for name in ("goes", "stays")]
        assert got == ["AccessDenied", None]
        tag(team.s3("root", node), "judged", "stays", CHINESE)
    tag(s3, "judged", "stays", ASCII | {key: value[1:]})
    team.weir("s3", "set", "day_seconds=1")
    s3.put_bucket_lifecycle_configuration(Bucket="judged", LifecycleConfiguration={"Rules": [{
        "Status": "Enabled", "Filter": {"Tag": {"Key": key, "Value": value}},
        "Expiration": {"Date": datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)}}]})
    until("one object expires", lambda: [entry["Key"] for entry in s3.list_objects_v2(Bucket="judged")["Contents"]] == ["stays"])
    s3.delete_bucket_lifecycle(Bucket="judged")


def test_a_damaged_file_is_an_error_unless_there_is_a_copy(team, s3):
    for bucket in ("plain", "mirrored", "replicas"):
        s3.put_object(Bucket=bucket, Key="damaged", Body=b"content", Tagging=urllib.parse.urlencode(ASCII))
    for bucket in ("plain", "mirrored", "replicas"):
        os.truncate(files_beside(team, bucket)[0], 100)
    # boto3 would repeat this request.
    refused = team.ask("root", "GET", "/s3/plain/damaged?tagging")
    assert refused.status == 500 and b"<Code>InternalError</Code>" in refused.body, refused
    s3.delete_object(Bucket="plain", Key="damaged")
    for bucket in ("mirrored", "replicas"):
        assert s3.get_object(Bucket=bucket, Key="damaged")["TagCount"] == 10
    # No read finds the damage at a target that is not the owner. The sync of the next test meets it.
    for n in range(24):
        before = set(files_beside(team, "replicas"))
        s3.put_object(Bucket="replicas", Key=f"damaged/{n}", Body=b"content", Tagging=urllib.parse.urlencode(ASCII))
        os.truncate(sorted(set(files_beside(team, "replicas")) - before)[n % 2], 100)


def test_they_move_with_objects_and_uploads_and_outlive_a_crash(cluster, team, s3):
    names = [(bucket, f"moved/{n}") for bucket in BUCKETS for n in range(10)]
    uploads = {}
    for bucket, name in names:
        s3.put_object(Bucket=bucket, Key=name, Body=name.encode(), Metadata=METADATA)
        tag(s3, bucket, name, CHINESE)
        upload = s3.create_multipart_upload(Bucket=bucket, Key=f"{name}.up", Tagging=urllib.parse.urlencode(SIGNS))["UploadId"]
        place = {"Bucket": bucket, "Key": f"{name}.up", "UploadId": upload}
        uploads[bucket, name] = place, s3.upload_part(**place, PartNumber=1, Body=b"part")["ETag"]
    last = cluster.nodes[-1]
    target = json.loads(team.must("GET", "/v1/daemon?what=smap").body)["tmap"]
    leaving = next(name for name, node in target.items() if str(node["public_net"]["daemon_port"]) == str(last.port))
    assert found(last.mountpaths, "@ais/*/%ck/*")
    team.weir("cluster", "maintenance", leaving)
    until("its files have left", lambda: not found(last.mountpaths, "@ais/*/%ob/moved/*"))
    for node in cluster.nodes:
        node.kill9()
    cluster.start()
    for bucket, name in names:
        place, etag = uploads[bucket, name]
        parts = {"Parts": [{"PartNumber": 1, "ETag": etag}]}
        complete = functools.partial(refusal, s3.complete_multipart_upload, **place, MultipartUpload=parts)
        until("the upload completes", lambda complete=complete: not complete())
        assert (tags_of(s3, bucket, name), tags_of(s3, bucket, f"{name}.up")) == (CHINESE, SIGNS)
