"""The options of s3fs in a remote bucket, compared with the same calls of s3fs at the origin, which is moto."""

import contextlib
import pickle
import threading
import uuid

import fsspec
import pytest
import weir
import weir._s3
from harness.node import ORIGIN_KEYS
from test_python_fsspec import LARGE, pytestmark  # noqa: F401

boto3 = pytest.importorskip("boto3")
moto = pytest.importorskip("moto.server")
s3fs = pytest.importorskip("s3fs")
from werkzeug.serving import make_server

KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
ENCRYPTION = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "team-key", "BucketKeyEnabled": True}
DESCRIPTION = ENCRYPTION | {
    "CacheControl": "max-age=5",
    "ContentDisposition": 'attachment; filename="a b"',
    "ContentEncoding": "br",
    "ContentLanguage": "de",
    "ContentType": "text/csv",
    "Metadata": {"run-id": "7"},
    "StorageClass": "STANDARD_IA",
}


@contextlib.contextmanager
def serving(application):
    server = make_server("127.0.0.1", 0, application, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield f"http://127.0.0.1:{server.port}"
    finally:
        server.shutdown()


@pytest.fixture(scope="module")
def direct():
    """A client of the origin. A key that ends with `without-etag-in-HEAD` has none there, and so on."""

    def application(request, respond):
        hides = request["REQUEST_METHOD"] in request["PATH_INFO"].partition("without-etag-in-")[2]
        return s3(request, lambda status, fields: respond(status, [pair for pair in fields if not hides or pair[0].lower() != "etag"]))

    s3 = moto.create_backend_app("s3")
    with serving(application) as url:
        direct = boto3.client("s3", endpoint_url=url, aws_access_key_id=KEY, aws_secret_access_key=SECRET, region_name="us-east-1")
        for bucket in "plain", "kept":
            direct.create_bucket(Bucket=bucket)
        direct.put_bucket_versioning(Bucket="kept", VersioningConfiguration={"Status": "Enabled"})
        yield direct


@pytest.fixture(scope="module")
def endpoint(assemble, direct):
    return assemble("fsspec-options", hosts=2, origins=[direct.meta.endpoint_url]).nodes[0].url


@pytest.fixture
def fs(endpoint):
    return fsspec.filesystem("weir", endpoint=endpoint)


@pytest.fixture
def oracle(direct):
    return s3fs.S3FileSystem(endpoint_url=direct.meta.endpoint_url, key=KEY, secret=SECRET, version_aware=True)


@pytest.fixture
def key():
    return f"ü +/{uuid.uuid4()}"


def described(direct, key):
    head = direct.head_object(Bucket="plain", Key=key)
    return {name: head.get(name) for name in DESCRIPTION}, direct.get_object_tagging(Bucket="plain", Key=key)["TagSet"]


def write(fs, path, data, **options):
    with fs.open(path, "wb", **options) as file:
        file.write(data)


def test_a_write_describes_its_object_as_on_s3fs(fs, oracle, direct, key, tmp_path):
    options = DESCRIPTION | {"Tagging": "stage=raw"}
    (local := tmp_path / "a").write_bytes(b"1")
    oracle.pipe(f"plain/{key}/oracle", b"1", **options)
    assert (expected := described(direct, f"{key}/oracle"))[0] == DESCRIPTION
    for name, call in {
        "pipe": lambda path: fs.pipe(path, b"1", **options),
        "touch": lambda path: fs.touch(path, **options),
        "put": lambda path: fs.put(str(local), path, **options),
        "copy": lambda path: fs.copy(f"s3/plain/{key}/pipe", path, MetadataDirective="REPLACE", TaggingDirective="REPLACE", **options),
    }.items():
        call(path := f"s3/plain/{key}/{name}")
        assert described(direct, f"{key}/{name}") == expected, name
        assert fs.metadata(path) == oracle.metadata(f"plain/{key}/oracle")
    write(oracle, f"plain/{key}/oracle", LARGE, block_size=8 << 20, **options)
    write(fs, f"s3/plain/{key}/parts", LARGE, **options)
    assert described(direct, f"{key}/parts") == described(direct, f"{key}/oracle")


def test_default_options_cover_each_write(fs, endpoint, direct, key):
    options = {"endpoint": endpoint, "s3_additional_kwargs": ENCRYPTION}
    encrypting = pickle.loads(pickle.dumps(fsspec.filesystem("weir", **options)))
    with fsspec.open(f"weir://s3/plain/{key}/open", "w", **options) as file:
        file.write("1")
    encrypting.get_mapper(f"s3/plain/{key}")["mapper"] = b"1"
    fs.pipe(source := f"s3/plain/{key}/source", b"1")
    encrypting.copy(source, f"s3/plain/{key}/copy")
    encrypting.mv(source, f"s3/plain/{key}/mv")
    for name in "open", "mapper", "copy", "mv":
        assert described(direct, f"{key}/{name}")[0].items() >= ENCRYPTION.items(), name
    assert not fs.exists(source)


def test_the_origin_judges_a_condition(fs, direct, key):
    fs.pipe(path := f"s3/plain/{key}", b"first", IfNoneMatch="*")
    etag = fs.info(path)["ETag"]
    newer = direct.put_object(Bucket="plain", Key=key, Body=b"second")["ETag"]
    for error, condition in (weir.ChangedError, {"IfMatch": etag}), (FileExistsError, {"IfNoneMatch": "*"}):
        with pytest.raises(error):
            fs.pipe(path, b"lost", **condition)
    assert fs.cat(path) == b"second"
    fs.pipe(path, b"third", IfMatch=newer)
    assert fs.cat(path) == b"third"


def test_reads_of_an_old_version(fs, oracle, direct, key, tmp_path, monkeypatch):
    monkeypatch.setattr(weir._s3, "RANGE_BYTES_MAX", 4)
    old = {"version_id": direct.put_object(Bucket="kept", Key=key, Body=b"the first", Metadata={"age": "old"})["VersionId"]}
    fs.pipe(path := f"s3/kept/{key}", b"the second")
    fields = ["size", "type", "ETag", "ContentType", "StorageClass", "VersionId"]
    for _ in "replaced", "deleted":
        info, expected = fs.info(path, **old), oracle.info(f"kept/{key}", **old)
        assert [info[name] for name in fields] == [expected[name] for name in fields]
        assert fs.modified(path, **old) == expected["LastModified"] and fs.metadata(path, **old) == {"age": "old"}
        assert fs.cat_file(path, **old) == fs.cat([path], **old)[path] == b"the first" and fs.exists(path, **old)
        assert fs.cat_ranges([path] * 3, [4, -2, 99], None, **old) == [b"first", b"st", b""]
        with fs.open(path, block_size=2, **old) as file:
            assert file.read(4) == b"the " and pickle.loads(pickle.dumps(file)).read() == b"first"
            assert file.readinto(room := bytearray(5)) == 5 and room == b"first"
        fs.get(path, str(tmp_path / "a"), **old)
        assert (tmp_path / "a").read_bytes() == b"the first"
        fs.rm(path)


def test_a_version_aware_file_keeps_its_version_if_the_bucket_does(endpoint, key):
    fs = fsspec.filesystem("weir", endpoint=endpoint, version_aware=True)
    fs.pipe(dict.fromkeys(paths := [f"s3/kept/{key}", f"s3/plain/{key}"], b"old"))
    kept, plain = map(fs.open, paths)
    assert kept.version_id == fs.info(paths[0])["VersionId"] and fs.info("s3/kept/ü +")["type"] == "directory"
    fs.pipe(dict.fromkeys(paths, b"new"))
    assert kept.read() == b"old" and kept.version_id != fs.info(paths[0])["VersionId"]
    with pytest.raises(weir.ChangedError):
        plain.read()


@pytest.mark.parametrize("code, error", [("PreconditionFailed", weir.ChangedError), ("InternalError", OSError)])
def test_an_error_after_the_status_200_is_an_error(code, error):
    def slow_node(_, respond):
        respond("200 OK", [])
        return [b"  ", f"<Error><Code>{code}</Code><Message>a &amp; b</Message></Error>".encode()]

    with serving(slow_node) as url, pytest.raises(error, match=f"{code}: a & b"):
        weir.Client(url)._send_s3("POST", "s3://plain", {}, {}, b"")


@pytest.mark.parametrize("methods", ["HEAD", "HEAD-GET"])
def test_a_missing_etag_is_no_change(fs, direct, key, methods):
    direct.put_object(Bucket="plain", Key=(key := f"{key}-without-etag-in-{methods}"), Body=b"unchanged")
    with fs.open(path := f"s3/plain/{key}", cache_type="none") as file:
        assert file.read(2) + file.read(2) == b"unch" and fs.cat_file(path, -2) == b"ed"
        direct.put_object(Bucket="plain", Key=key, Body=b"now it has changed")
        assert fs.cat(path) == b"now it has changed"
        with pytest.raises(weir.ChangedError):
            file.read()
