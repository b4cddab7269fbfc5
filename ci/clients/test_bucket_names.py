"""The S3 API has no providers, so a bucket of the cluster could hide one of an origin. A new bucket never does."""

import http.server
import json
import os
import subprocess
import threading

import pytest
from harness.node import binary
from harness.programs import program
from harness.readers import wait_for
from harness.wire import once

CREATE = b'{"action": "create-bck"}'


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def do_GET(self):
        origin, name = self.server, self.path.partition("?")[0].strip("/")
        origin.asked.append(name)
        status, body = origin.lookups.get(name, 404), b""
        if not name:
            names = "".join(f"<Bucket><Name>{name}</Name></Bucket>" for name in origin.listed or ())
            status = 403 if origin.listed is None else 200
            body = f"<ListAllMyBucketsResult><Buckets>{names}</Buckets></ListAllMyBucketsResult>".encode()
        if status is None:
            self.close_connection = True
            return
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self):
        self.server.created.append(self.path.strip("/"))
        self.send_response(200)
        self.send_header("Content-Length", 0)
        self.end_headers()

    do_HEAD = do_GET


class Lookups(http.server.ThreadingHTTPServer):
    """An origin without objects. `lookups` has a status for each bucket, or None for no answer. If `listed` is None, it
    refuses to list its buckets."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.lookups, self.listed, self.asked = f"http://127.0.0.1:{self.server_port}", {}, [], []
        self.created = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


@pytest.fixture(scope="module")
def servers():
    with Lookups() as first, Lookups() as second:
        yield first, second
        first.shutdown()
        second.shutdown()


@pytest.fixture(scope="module")
def two(start, servers):
    return start("two-origins", origins=[server.url for server in servers])


@pytest.fixture(scope="module")
def tier(start, origin):
    return start("one-origin", origins=[origin.url])


def providers(node, name):
    """The providers under which the cluster knows a name."""
    known = json.loads(once(node.port, "GET", "/v1/daemon?what=bmd").body)["providers"]
    return [provider for provider, spaces in known.items() if name in spaces.get("@#", {})]


def weir(node, *words):
    done = subprocess.run([binary(), *words, "--endpoint", node.url], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def page_with(node, bucket):
    """The data of the live page, once it has this remote bucket. The page may be a second old."""
    def page():
        return subprocess.run([binary(), "top", "--once", "--json", "--endpoint", node.url], capture_output=True, text=True).stdout

    wait_for(lambda: bucket in page())
    return page()


@pytest.mark.parametrize("name, lookups, lists, status, made", [
    ("nowhere", (404, 404), (None, None), 200, ["aws"]),
    ("at-first", (200, 404), (None, None), 409, ["aws"]),
    ("at-second", (404, 200), (None, None), 409, ["aws"]),
    ("behind-failing", (500, 200), (None, None), 409, ["aws"]),
    ("failing", (404, 500), ([], []), 503, []),
    ("silent", (None, 404), ([], []), 503, []),
    ("only-listed", (403, 404), (["only-listed"], []), 409, ["aws"]),
    ("of-another-account", (403, 404), (["ours"], []), 200, ["aws"]),
    ("never-listed", (403, 404), (None, ["ours"]), 403, []),
    ("none-listed", (403, 403), ([], []), 403, []),
])
def test_a_bucket_is_created_only_if_no_origin_has_its_name(two, servers, name, lookups, lists, status, made):
    for server, lookup, listed in zip(servers, lookups, lists, strict=True):
        server.lookups[name], server.listed = lookup, listed
    answer = once(two.port, "PUT", f"/{name}")
    assert (answer.status, providers(two, name)) == (status, made), answer
    assert [name in server.created for server in servers] == [status == 200, False]
    if not made:
        create = "POST", f"/v1/buckets/{name}?provider=ais"
        refused = once(two.port, *create, CREATE)
        assert refused.status >= 400 and b"could hide" in refused.body, refused
        assert once(two.port, create[0], create[1] + "&dont_head_remote_bck=true", CREATE).status == 200
        assert (once(two.port, "PUT", f"/{name}").status, providers(two, name)) == (200, ["ais"])


def test_a_caller_that_may_create_no_bucket_causes_no_lookup(start, servers):
    node = start("limited", origins=[servers[0].url], tokens=True)
    servers[0].lookups["secret"] = 200
    assert once(node.port, "PUT", "/secret", headers=[("Authorization", f"Bearer {node.token('--read-only')}")]).status == 403
    assert "secret" not in servers[0].asked


def test_rclone_writes_to_an_unused_bucket_of_the_origin(tier, origin, tmp_path):
    origin.make("streamed")
    (tmp_path / "rclone.conf").write_text(f"[w]\ntype = s3\nprovider = Other\nendpoint = {tier.url}\n"
                                          "access_key_id = any\nsecret_access_key = anything\n")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    subprocess.run([program("rclone"), "--config", tmp_path / "rclone.conf", "rcat", "w:streamed/log"], input=b"line",
                   env=environment | {"AWS_EC2_METADATA_DISABLED": "true"}, check=True)
    assert once(origin.port, "GET", "/streamed/log").body == b"line"


@pytest.mark.parametrize("read", ["ls", "head"])
def test_a_read_of_a_remote_bucket_leaves_the_name_to_the_older_bucket(tier, origin, read):
    name = f"older-{read}"
    weir(tier, "create", f"ais://{name}")
    assert once(tier.port, "PUT", f"/{name}/o", b"own").status == 200
    origin.make(name, "o", 0)
    weir(tier, read, f"s3://{name}/o")
    assert sorted(providers(tier, name)) == ["ais", "aws"]
    assert once(tier.port, "GET", f"/{name}/o").body == b"own"
    assert f"ais://{name} hides s3://{name} from S3 clients" in page_with(tier, f"s3://{name}")


@pytest.mark.parametrize("way", ["create", "known", "copy", "rename"])
def test_a_new_local_bucket_leaves_the_name_to_the_remote_bucket(tier, origin, way):
    name = f"taken-{way}"
    origin.make(name, "o", 3)
    if way == "known":
        weir(tier, "ls", f"s3://{name}")
    if way in ("copy", "rename"):
        weir(tier, "create", f"ais://{name}-source")
        weir(tier, "cp" if way == "copy" else "mv", f"ais://{name}-source", f"ais://{name}")
    else:
        weir(tier, "create", f"ais://{name}")
    for key in "before", "after":
        assert once(tier.port, "PUT", f"/{name}/{key}", b"new").status == 200
        assert (once(origin.port, "GET", f"/{name}/{key}").body, len(once(tier.port, "GET", f"/{name}/o").body)) == (b"new", 3)
        assert once(tier.port, "DELETE", f"/v1/buckets/{name}?provider=aws", b'{"action": "evict-remote-bck"}').status == 200
    assert sorted(providers(tier, name)) == ["ais", "aws"]
    assert f"hides s3://{name} " not in page_with(tier, f"s3://{name}")


def test_a_bucket_may_stand_for_the_remote_bucket_of_its_own_name(tier, origin):
    origin.make("twice")
    weir(tier, "create", "ais://twice")
    weir(tier, "bucket", "props", "set", "ais://twice", "backend_bck=s3://twice")
    assert once(tier.port, "PUT", "/twice/o", b"new").status == 200
    assert once(origin.port, "GET", "/twice/o").body == b"new"
    assert "hides s3://twice" not in page_with(tier, "s3://twice")
