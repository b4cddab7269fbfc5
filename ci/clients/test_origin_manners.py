"""S3 services that differ from MinIO: they refuse checksums, unpack gzip, archive objects, or check the ETag of a delete."""

import gzip
import hashlib
import http.server
import threading
import urllib.parse

import pytest
from harness.wire import once

boto3 = pytest.importorskip("boto3")
from harness.team import TOKEN_KEY, Team  # noqa: E402

TEXT = b"the same line\n" * 5000
RESTORED = 'ongoing-request="false", expiry-date="Fri, 21 Dec 2040 00:00:00 GMT"'


def etag(body):
    return f'"{hashlib.md5(body).hexdigest()}"'


class Handler(http.server.BaseHTTPRequestHandler):
    """`server.objects` maps a key to its bytes and its further header fields."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def send(self, status, body=b"", fields=None):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **(fields or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def refuse(self, status, code):
        self.send(status, f"<Error><Code>{code}</Code><Message>no</Message></Error>".encode())

    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        key, objects = url.path.removeprefix("/odd").removeprefix("/"), self.server.objects
        sent = self.rfile.read(int(self.headers.get("content-length", 0)))
        stated = [name for name in self.headers if name.lower().startswith("x-amz-checksum-") and self.command in ("PUT", "POST")]
        self.server.asked.append((self.command, bool(stated)))
        if not key:
            self.send(200, b"<ListBucketResult/>")
        elif stated and self.server.refusal:
            self.refuse(*self.server.refusal)
        elif url.query.startswith("uploads"):
            self.send(200, b"<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>")
        elif self.command == "POST":
            self.send(200, b"<CompleteMultipartUploadResult><ETag>parts-1</ETag></CompleteMultipartUploadResult>")
        elif self.command == "PUT":
            objects[key] = sent, {}
            self.send(200, fields={"ETag": etag(sent)})
        elif key not in objects:
            self.refuse(404, "NoSuchKey")
        elif self.headers.get("if-match") not in (None, etag(objects[key][0])):
            self.refuse(412, "PreconditionFailed")
        elif self.command == "DELETE":
            del objects[key]
            self.send(204)
        else:
            self.send_as_a_front_end(*objects[key])

    def send_as_a_front_end(self, body, fields):
        """Packs or unpacks the object to suit the request. An altered answer has a weak ETag."""
        wants_gzip, weak = "gzip" in self.headers.get("accept-encoding", ""), {"ETag": "W/" + etag(body)}
        if wants_gzip == ("Content-Encoding" in fields):
            self.send(200, body, {"ETag": etag(body), **fields})
        elif wants_gzip:
            self.send(200, gzip.compress(body), {"Content-Encoding": "gzip", **weak})
        else:
            self.send(200, gzip.decompress(body), weak)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET


@pytest.fixture(scope="module")
def server():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as made:
        made.objects, made.asked, made.refusal = {}, [], None
        made.url = f"http://127.0.0.1:{made.server_port}"
        threading.Thread(target=made.serve_forever, daemon=True).start()
        yield made
        made.shutdown()


@pytest.fixture(scope="module")
def team(assemble, server):
    team = Team(assemble("manners", hosts=2, tokens=True, origins=[server.url], token_key=TOKEN_KEY).nodes)
    team.weir("ls", "s3://odd")
    return team


@pytest.mark.parametrize("refusal", [(400, "InvalidArgument"), (501, "NotImplemented"), (403, "SignatureDoesNotMatch"), None])
def test_an_origin_without_checksums_takes_writes_and_is_asked_once(start, server, refusal):
    url = start("refusing", origins=[server.url]).url
    s3, at = boto3.client("s3", endpoint_url=url, aws_access_key_id="a", aws_secret_access_key="b"), {"Bucket": "odd", "Key": "o"}
    server.refusal, server.asked = refusal, []
    for body in (b"one", TEXT * 20, b"three"):
        put = s3.put_object(**at, Body=body, ChecksumAlgorithm="SHA256")
        assert server.objects["o"][0] == body
        assert s3.head_object(**at, ChecksumMode="ENABLED")["ChecksumSHA256"] == put["ChecksumSHA256"]
    assert server.asked.count(("PUT", True)) == (1 if refusal else 3)
    server.asked = []
    # Without a refusal, the server ignores the checksum of an upload.
    for body in (b"four", b"five"):
        begun = {**at, "UploadId": s3.create_multipart_upload(**at, ChecksumAlgorithm="CRC32")["UploadId"]}
        part = s3.upload_part(**begun, PartNumber=1, Body=body)
        parts = [{"PartNumber": 1, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}]
        assert s3.complete_multipart_upload(**begun, MultipartUpload={"Parts": parts})["ChecksumCRC32"].endswith("-1")
        assert server.objects["o"][0] == body
    assert [method for method, has_checksum in server.asked if has_checksum] == ["POST"]
    server.refusal = None


def test_objects_arrive_as_they_are_stored_through_a_front_end_that_packs_and_unpacks(start, server):
    packed = gzip.compress(TEXT)
    node = start("front-end", origins=[server.url])
    for first in ("HEAD", "GET", "range"):
        server.objects |= {f"{first}.gz": (packed, {"Content-Encoding": "gzip"}), f"{first}.txt": (TEXT, {})}
        for name, body, encoding in ((f"{first}.gz", packed, "gzip"), (f"{first}.txt", TEXT, None)):
            if first == "range":
                assert once(node.port, "GET", f"/s3/odd/{name}", headers=[("Range", "bytes=1-9")]).body == body[1:10]
            elif first == "HEAD":
                assert once(node.port, "HEAD", f"/s3/odd/{name}").header("content-length") == str(len(body))
            got = once(node.port, "GET", f"/s3/odd/{name}")
            assert (got.body, got.header("etag"), got.header("content-encoding")) == (body, etag(body), encoding)


def test_a_restored_object_says_so_with_and_without_a_copy(team, server):
    server.objects["old.tar"] = b"bytes", {"x-amz-storage-class": "GLACIER", "x-amz-restore": RESTORED}
    s3 = team.s3("root")
    for call in (s3.head_object, s3.get_object, s3.head_object):
        answer = call(Bucket="odd", Key="old.tar")
        assert (answer["StorageClass"], answer["Restore"]) == ("GLACIER", RESTORED)


def test_the_origin_checks_each_condition_of_a_deletion_of_many(team, server):
    names = [f"many/{number}" for number in range(16)]
    server.objects |= {name: (name.encode(), {}) for name in [*names, "plain", "sized", "broken"]}
    asked = [{"Key": name, "ETag": etag(name.encode() if number % 2 else b"other")} for number, name in enumerate(names)]
    asked += [{"Key": "plain"}, {"Key": "absent", "ETag": '"any"'}, {"Key": "sized", "Size": 5}]
    team.add("blind", "--allow", "write,delete=s3://odd")
    refused = team.s3("blind").delete_objects(Bucket="odd", Delete={"Objects": asked[:16]})["Errors"]
    assert [error["Code"] for error in refused] == ["AccessDenied"] * 16

    done = team.s3("root").delete_objects(Bucket="odd", Delete={"Objects": asked})
    errors = {error["Key"]: error["Code"] for error in done["Errors"]}
    assert errors == {**dict.fromkeys(names[::2], "PreconditionFailed"), "sized": "NotImplemented"}
    assert [deleted["Key"] for deleted in done["Deleted"]] == [*names[1::2], "plain", "absent"]
    assert [name for name in [*names, "plain", "sized"] if name in server.objects] == [*names[::2], "sized"]
    for node in (0, 1):
        broken = {"Objects": [{"Key": "broken", "ETag": '"a\r\nx: y"'}]}
        assert "Deleted" not in team.s3("root", node).delete_objects(Bucket="odd", Delete=broken) and "broken" in server.objects
