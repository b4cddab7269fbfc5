"""Writes to remote buckets with real clients, compared with the same calls to the S3 server behind the nodes.

The server is moto, and also MinIO if `minio` is installed.
"""

import subprocess

import pytest
from harness import data
from harness.minio import minio
from harness.node import ORIGIN_KEYS
from harness.ports import free_port
from harness.programs import aws_environment, program
from harness.tier import with_ttl

boto3 = pytest.importorskip("boto3")
ClientError = pytest.importorskip("botocore.exceptions").ClientError
moto = pytest.importorskip("moto.server")
KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
KEYS = {"aws_access_key_id": KEY, "aws_secret_access_key": SECRET, "region_name": "us-east-1"}
NAMES = ["plain", "a//b", "a/../b", " blanks ", "per%2Fcent", "plus+and&", "ü/ñ", "k" * 1000]


def client(url):
    return boto3.client("s3", endpoint_url=url, **KEYS)


def run(*words):
    return subprocess.run(words, env=aws_environment(KEY, SECRET), check=True, capture_output=True, text=True).stdout


@pytest.fixture(scope="module", params=["moto", "minio"])
def behind(request, scratch):
    """The URL of the server behind the nodes."""
    if request.param == "minio":
        with minio(scratch) as url:
            yield url
        return
    port = free_port()
    server = moto.ThreadedMotoServer(ip_address="127.0.0.1", port=port, verbose=False)
    server.start()
    yield f"http://127.0.0.1:{port}"
    server.stop()


@pytest.fixture(scope="module", params=["node", "cluster"])
def before(request, start, assemble, behind):
    """S3 URLs of the nodes in front of it, and the direct client. Each has a bucket of its own."""
    direct = client(behind)
    bucket = f"through-{request.param}"
    direct.create_bucket(Bucket=bucket)
    if request.param == "node":
        urls = [with_ttl(start("through", origins=[behind])).url]
    else:
        urls = [target.url for target in with_ttl(assemble("through-cluster", targets=2, origins=[behind])).targets]
    return [url + "/s3" for url in urls], direct, bucket


def read(s3, bucket, key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def refusal(s3, bucket, key):
    """The status with which a PUT of this name is refused, or None. Servers have codes of their own for it."""
    try:
        s3.put_object(Bucket=bucket, Key=key, Body=b"probe")
    except s3.exceptions.ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]
    return None


def test_objects_are_equal_on_both_sides(before, request):
    urls, direct, bucket = before
    nodes = [client(url) for url in urls]
    names = []
    for i, key in enumerate(NAMES):
        writer, reader = nodes[i % len(nodes)], nodes[(i + 1) % len(nodes)]
        refused = refusal(direct, bucket, key)
        assert refusal(writer, bucket, key) == refused, key
        if refused:
            continue
        names.append(key)
        for body in (b"one", data.content(key, 300_000), b""):
            put = writer.put_object(Bucket=bucket, Key=key, Body=body, ContentType="text/x", Metadata={"a": "b"})
            there = direct.head_object(Bucket=bucket, Key=key)
            assert (put["ETag"], there["ContentType"], there["Metadata"]) == (there["ETag"], "text/x", {"a": "b"}), key
            assert read(direct, bucket, key) == read(reader, bucket, key) == body, key
    assert names == NAMES or request.node.callspec.params["behind"] == "minio", "only MinIO refuses some of the names"
    listed = [o["Key"] for o in nodes[0].list_objects_v2(Bucket=bucket)["Contents"]]
    assert listed == sorted(names, key=str.encode)
    nodes[0].copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "plain"})
    nodes[0].put_object_tagging(Bucket=bucket, Key="copy", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    assert direct.get_object_tagging(Bucket=bucket, Key="copy")["TagSet"] == [{"Key": "k", "Value": "v"}]
    nodes[0].delete_object(Bucket=bucket, Key="copy")
    done = nodes[0].delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in names]})
    assert len(done["Deleted"]) == len(names) and "Errors" not in done
    assert "Contents" not in direct.list_objects_v2(Bucket=bucket)


def test_a_file_in_parts(before, tmp_path):
    urls, direct, bucket = before
    body = data.content("parts", 20 * data.MIB + 5)
    (tmp_path / "f").write_bytes(body)
    client(urls[0]).upload_file(str(tmp_path / "f"), bucket, "parts")
    assert read(direct, bucket, "parts") == read(client(urls[-1]), bucket, "parts") == body
    assert "Uploads" not in direct.list_multipart_uploads(Bucket=bucket)


def test_conditions_are_the_origins(before):
    urls, direct, bucket = before
    node = client(urls[0])
    node.put_object(Bucket=bucket, Key="once", Body=b"first", IfNoneMatch="*")
    with pytest.raises(node.exceptions.ClientError) as refused:
        node.put_object(Bucket=bucket, Key="once", Body=b"second", IfNoneMatch="*")
    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 412
    assert read(node, bucket, "once") == read(direct, bucket, "once") == b"first"


def outcome(call, **arguments):
    """The answer of a call without its transport, or the code of its error."""
    try:
        return {name: value for name, value in call(**arguments).items() if name != "ResponseMetadata"}
    except ClientError as error:
        return error.response["Error"]["Code"]


def test_settings_are_the_origins(before, tree):
    urls, direct, plain = before
    node, bucket = client(urls[0]), f"{plain}-locked"
    direct.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 7}}
    direct.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    direct.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "team", "Value": "a+b c"}]})
    direct.put_object(Bucket=bucket, Key="held", Body=b"x", ObjectLockLegalHoldStatus="ON")
    for change, arguments in [
        (node.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Suspended"}}),
        (node.delete_bucket_lifecycle, {}),
        (node.delete_bucket_tagging, {}),
        (node.delete_bucket_encryption, {}),
        (node.put_object_lock_configuration, {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}),
        (node.put_bucket_acl, {"ACL": "private"}),
        (node.put_object_acl, {"Key": "held", "ACL": "private"}),
        (node.put_object_legal_hold, {"Key": "held", "LegalHold": {"Status": "OFF"}}),
    ]:
        assert outcome(change, Bucket=bucket, **arguments) == "NotImplemented", change.__name__
    for name in ("get_bucket_versioning", "get_bucket_lifecycle_configuration", "get_bucket_tagging", "get_bucket_encryption",
                 "get_object_lock_configuration"):
        for one in (bucket, plain):
            ours, theirs = (outcome(getattr(side, name), Bucket=one) for side in (node, direct))
            if isinstance(theirs, dict):
                # This value comes in a header, not in the document.
                theirs.pop("TransitionDefaultMinimumObjectSize", None)
            assert ours == theirs, (name, one)
    assert outcome(node.get_bucket_versioning, Bucket=bucket) == {"Status": "Enabled"}
    assert outcome(node.get_object_legal_hold, Bucket=bucket, Key="held") == {"LegalHold": {"Status": "ON"}}
    assert outcome(node.get_bucket_replication, Bucket=bucket) == "NotImplemented"
    assert outcome(node.get_bucket_cors, Bucket=bucket) == "NoSuchCORSConfiguration", "CORS is about the node's endpoint"
    # rclone asks for the versioning before it purges.
    rclone = ["env", "-u", "AWS_CA_BUNDLE", program("rclone"), "--config", tree.parent / "rclone.conf"]
    remote = f":s3,provider=Other,env_auth,endpoint='{urls[0]}',no_check_bucket:{bucket}/tree"
    run(*rclone, "copy", tree, remote)
    run(*rclone, "purge", remote)
    assert "Contents" not in direct.list_objects_v2(Bucket=bucket, Prefix="tree/")


@pytest.fixture
def tree(tmp_path):
    for i in range(12):
        path = tmp_path / "up" / f"d{i % 3}" / f"f{i}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data.content(str(i), i * 1000))
    return tmp_path / "up"


def test_aws_sync_both_ways(before, tree, tmp_path):
    urls, direct, bucket = before
    aws = [program("aws"), "--endpoint-url", urls[0], "s3"]
    run(*aws, "sync", tree, f"s3://{bucket}/tree")
    listed = direct.list_objects_v2(Bucket=bucket, Prefix="tree/")["Contents"]
    assert {o["Key"]: o["Size"] for o in listed} == {f"tree/d{i % 3}/f{i}": i * 1000 for i in range(12)}
    run(*aws, "sync", f"s3://{bucket}/tree", tmp_path / "down")
    run("diff", "-r", tree, tmp_path / "down")
    run(*aws, "rm", "--recursive", f"s3://{bucket}/tree")
    assert "Contents" not in direct.list_objects_v2(Bucket=bucket, Prefix="tree/")


def test_rclone_finds_no_difference(before, behind, tree):
    urls, _, bucket = before
    rclone = ["env", "-u", "AWS_CA_BUNDLE", program("rclone"), "--config", tree.parent / "rclone.conf"]
    ours, theirs = (f":s3,provider=Other,env_auth,endpoint='{url}':{bucket}/rclone" for url in (urls[-1], behind))
    run(*rclone, "copy", tree, ours)
    run(*rclone, "check", ours, theirs)
    run(*rclone, "check", "--download", tree, ours)
    assert sorted(run(*rclone, "lsl", ours).splitlines()) == sorted(run(*rclone, "lsl", theirs).splitlines())


def test_s3fs_sees_the_same_files(before, behind):
    s3fs = pytest.importorskip("s3fs")
    urls, _, bucket = before
    ours, theirs = (s3fs.S3FileSystem(key=KEY, secret=SECRET, endpoint_url=url, skip_instance_cache=True) for url in (urls[0], behind))
    body = data.content("s3fs", 11 * data.MIB)
    with ours.open(f"{bucket}/s3fs/a/large", "wb", block_size=5 * data.MIB) as file:
        file.write(body)
    ours.pipe(f"{bucket}/s3fs/small", b"small")
    ours.mv(f"{bucket}/s3fs/small", f"{bucket}/s3fs/b/moved")
    assert ours.cat(f"{bucket}/s3fs/a/large") == theirs.cat(f"{bucket}/s3fs/a/large") == body
    found = [{name: (o["size"], o["ETag"]) for name, o in fs.find(f"{bucket}/s3fs", detail=True).items()} for fs in (ours, theirs)]
    assert found[0] == found[1] and len(found[0]) == 2


def test_pyarrow_writes_parquet(before, behind):
    pyarrow, parquet, fs = (pytest.importorskip(name) for name in ("pyarrow", "pyarrow.parquet", "pyarrow.fs"))
    urls, _, bucket = before
    ours, theirs = (fs.S3FileSystem(access_key=KEY, secret_key=SECRET, region="us-east-1", endpoint_override=url.removesuffix("/s3"))
                    for url in (urls[0], behind))
    table = pyarrow.table({"n": range(2_000_000)})
    parquet.write_table(table, f"{bucket}/arrow/t.parquet", filesystem=ours, compression="none")
    assert all(parquet.read_table(f"{bucket}/arrow/t.parquet", filesystem=side) == table for side in (ours, theirs))


def test_duckdb_writes_parquet(before, behind):
    urls, _, bucket = before

    def sql(url, query):
        host = url.removeprefix("http://").removesuffix("/s3")
        secret = f"TYPE s3, KEY_ID '{KEY}', SECRET '{SECRET}', ENDPOINT '{host}', URL_STYLE 'path', USE_SSL false"
        setup = f"SET autoinstall_known_extensions = false; LOAD httpfs; CREATE SECRET ({secret});"
        # Distributions build the extension themselves, so it lacks the signature of DuckDB.
        return run(program("duckdb"), "-unsigned", "-csv", "-noheader", "-c", setup + query).split()[-1]

    sql(urls[0], f"COPY (SELECT range AS n, range % 4 AS p FROM range(1000000)) TO 's3://{bucket}/duck' (FORMAT parquet, PARTITION_BY p)")
    query = f"SELECT count(*), sum(n) FROM 's3://{bucket}/duck/*/*.parquet'"
    assert sql(urls[-1], query) == sql(behind, query) == "1000000,499999500000"
