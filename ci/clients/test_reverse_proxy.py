"""Clients behind the nginx of docs/examples/nginx.conf. They do not trust the nodes' CA, so they can use only the proxy."""

import contextlib
import http.client
import io
import json
import signal
import types

import aistore
import botocore.auth
import botocore.awsrequest
import pytest
import requests
import weir
from harness.authority import Authority
from harness.cluster import Cluster
from harness.data import MIB, content
from harness.losses import until
from harness.mount import Mount, needs_fuse
from harness.nginx import NAME, TRUSTED_PROXIES, nginx
from harness.origin import Origin
from harness.ports import free_port
from harness.repeats import During, expect
from harness.team import TOKEN_KEY, Team, audited, refusal
from harness.wire import CONTEXTS

INSIDE, OUTSIDE = "127.0.0.10", "127.0.0.20"
# The proxy is in this network too.
NETWORK = {"network": "127.0.0.8/30", "user": "lab", "access": "read"}
KEYS = ["a b+c", "ü/日本", "a//b", "/first", "100%25 %2F", "q?x=1&y#z", "a/../b", "a/./b", "dir/", "a;b=c,~*'\"\\", "ü" * 400]
# nginx gives the nodes turns, so this many requests reach each one.
TURNS = range(4)


@pytest.fixture(scope="module")
def site(scratch):
    """A gateway and three targets, all behind the proxy. It also speaks plain HTTP, on `site.plain`."""
    inner, outer, plain = Authority(scratch("inner")), Authority(scratch("outer")), free_port()
    inner.sign("node", host=f"IP:127.0.0.1,DNS:{NAME}")
    auth = {"tokens": True, "open": ["health"], "trusted_proxies": TRUSTED_PROXIES, "trusted_networks": [NETWORK]}
    with contextlib.ExitStack() as stack:
        origin = Origin()
        stack.callback(origin.stop)
        cluster = Cluster(scratch("nodes"), token_key=TOKEN_KEY, mountpaths=1, shards=1, authority=inner, client_auth="required",
                          auth=auth, audit={"log": "all"}, origins=[origin.url])
        stack.callback(cluster.stop)
        cluster.start()
        certificate = f"proxy_ssl_certificate {inner / 'client.pem'}; proxy_ssl_certificate_key {inner / 'client.key'};"
        changes = {"server_name": f"listen 127.0.0.1:{plain}; {certificate} server_name"}
        urls = [node.url for node in cluster.nodes]
        proxy = stack.enter_context(nginx(scratch("nginx"), urls, outer, nodes_ca=inner / "ca.pem", changes=changes))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        token = cluster.nodes[0].token
        for name, value in {**outer.environment(), "WEIR_ENDPOINT": proxy.url, "WEIR_TOKEN": token()}.items():
            patch.setenv(name, value)
        team = Team([types.SimpleNamespace(url=proxy.url, port=proxy.port, token=token)])
        team.cluster, team.origin, team.proxy, team.plain = cluster, origin, proxy, plain
        team.weir("create", "ais://data")
        yield team


def statuses(site, client, target, headers=None, port=None):
    """The statuses of all nodes for a GET from the address `client`."""
    port = port or site.proxy.port
    kind, tls = (http.client.HTTPConnection, {}) if port == site.plain else (http.client.HTTPSConnection, {"context": CONTEXTS[port]})

    def status():
        with contextlib.closing(kind("127.0.0.1", port, source_address=(client, 0), timeout=60, **tls)) as connection:
            connection.request("GET", target, headers=headers or {})
            return connection.getresponse().status

    return {status() for _ in TURNS}


def test_boto3_with_odd_keys_and_presigned_urls(site):
    s3, metadata = site.s3("root"), {"a_b.c": "x" * 1900}
    site.create("odd")
    for key in KEYS:
        s3.put_object(Bucket="odd", Key=key, Body=key.encode(), Metadata=metadata)
        got = s3.get_object(Bucket="odd", Key=key)
        assert (got["Body"].read(), got["Metadata"]) == (key.encode(), metadata)
    assert {one["Key"] for one in s3.list_objects_v2(Bucket="odd")["Contents"]} == set(KEYS)
    put, get = (s3.generate_presigned_url(call, {"Bucket": "odd", "Key": "a b+ü"}) for call in ("put_object", "get_object"))
    assert requests.put(put, b"linked", timeout=60).ok and requests.get(get, timeout=60).content == b"linked"
    assert "Signature" not in site.proxy.access_log.read_text()


@pytest.mark.parametrize(("header", "value", "status"), [
    ("Expect", "100-continue", 200), ("Transfer-Encoding", "chunked", 200), ("Connection", "keep-alive", 200), ("TE", "trailers", 403)])
def test_signed_headers_that_the_proxy_removes(site, monkeypatch, header, value, status):
    monkeypatch.setattr(botocore.auth, "SIGNED_HEADERS_BLACKLIST", [])
    request = botocore.awsrequest.AWSRequest("PUT", f"{site.url}/data/{header}", {header: value}, b"signed")
    botocore.auth.S3SigV4Auth(site.s3("root")._get_credentials(), "s3", "us-east-1").add_auth(request)
    for _ in TURNS:
        body = iter([b"signed"]) if value == "chunked" else b"signed"
        assert requests.put(request.url, body, headers=dict(request.headers), timeout=60).status_code == status
    assert (site.ask("root", "GET", f"/data/{header}").body == b"signed") == (status == 200)


def test_large_and_multipart_uploads(site):
    s3, body = site.s3("root"), content("large", 17 * MIB + 1)
    s3.put_object(Bucket="data", Key="whole", Body=body)
    s3.upload_fileobj(io.BytesIO(body), "data", "parts")
    for key in ("whole", "parts"):
        assert s3.get_object(Bucket="data", Key=key)["Body"].read() == body
        assert s3.get_object(Bucket="data", Key=key, Range="bytes=5-9")["Body"].read() == body[5:10]
    assert refusal(s3.put_object, Bucket="absent", Key="whole", Body=body) == "NoSuchBucket"


@pytest.mark.parametrize("scheme", ["https", "http"])
def test_the_ais_sdk(site, scheme):
    client = aistore.Client(site.url if scheme == "https" else f"http://127.0.0.1:{site.plain}", token=site.tokens["root"])
    bucket = client.bucket(scheme).create()
    objects = {f"ü {size}": content(size, size) for size in (0, 1, 4096, 3 * MIB)}
    for key, body in objects.items():
        bucket.object(key).get_writer().put_content(body)
        assert all(bucket.object(key).get_reader().read_all() == body for _ in TURNS)
    for _ in TURNS:
        assert [body for _, body in client.batch(list(objects), bucket=bucket).get()] == list(objects.values())
    bucket.object("stream").get_writer().put_content(iter([b"of unknown ", b"length"]))
    bucket.object("stream").copy(bucket.object("copy"))
    assert bucket.object("copy").get_reader().read_all() == b"of unknown length"


def test_an_unlisted_proxy_does_not_empty_a_stream_of_the_sdk(start, tmp_path):
    authority = Authority(tmp_path)
    with nginx(tmp_path, [start("unlisted").url], authority) as proxy, pytest.MonkeyPatch.context() as patch:
        patch.setenv("REQUESTS_CA_BUNDLE", str(authority / "ca.pem"))
        stream = aistore.Client(proxy.url, ca_cert=str(authority / "ca.pem")).bucket("data").create().object("stream")
        stream.get_writer().put_content(iter([b"of unknown ", b"length"]))
        assert stream.get_reader().read_all() == b"of unknown length"


def test_a_hung_node_is_left_and_a_slow_read_is_awaited(start, tmp_path):
    """The nodes are independent, so that only nginx can fail over."""
    authority, origin = Authority(tmp_path), Origin()
    authority.sign("node", host=f"IP:127.0.0.1,DNS:{NAME}")
    origin.make("far", "slow", 1000)
    nodes = [start(name, authority=authority, mountpaths=1, shards=1, origins=[origin.url]) for name in ("hung", "well")]
    changes = {"timeout 40s": "timeout 1s"}
    with contextlib.ExitStack() as stack:
        stack.callback(origin.stop)
        proxy = stack.enter_context(nginx(tmp_path / "nginx", [node.url for node in nodes], authority, changes=changes))

        def status(method, key, body=None):
            return requests.request(method, f"{proxy.url}/far/{key}", data=body, verify=authority / "ca.pem", timeout=60).status_code

        calls = [("PUT", "a", bytes(MIB))] * 2 + [("GET", "a")] * 2
        assert {status(*call) for call in calls} == {200}
        nodes[0].process.send_signal(signal.SIGSTOP)
        stack.callback(nodes[0].process.send_signal, signal.SIGCONT)
        assert {status(*call) for call in calls} == {200}
        origin.set(far_ms=2000)
        assert (status("GET", "slow"), status("GET", "a")) == (200, 200)


def test_the_command_line(site, tmp_path):
    (tmp_path / "up").write_bytes(body := content("file", 3 * MIB))
    site.weir("put", tmp_path / "up", "ais://data/file")
    site.weir("get", "ais://data/file", tmp_path / "down")
    assert (tmp_path / "down").read_bytes() == body and "file" in site.weir("ls", "ais://data")
    assert "differs" not in site.weir("top", "--json")


def test_the_python_package(site):
    client, objects = weir.Client(), {f"ais://data/python/{at}": content(at, at * 300_000) for at in range(6)}
    for uri, body in objects.items():
        client.write(uri, body, exclusive=True)
    for _ in TURNS:
        assert list(map(bytes, client.read_many(list(objects)))) == list(objects.values())
    for query in ("", "&space=1"):
        assert b"127.0.0.1" not in site.must("POST", f"/v1/mounts/data?provider=ais{query}").body


@needs_fuse
def test_a_mount(site, tmp_path):
    body = content("mounted", 3 * MIB)
    with Mount("ais://data", tmp_path / "writer", "--write", "--no-passthrough") as mount:
        (mount / "new").write_bytes(body)
        (mount / "new").rename(mount / "renamed")
    with Mount("ais://data", tmp_path / "reader", "--no-passthrough") as mount:
        assert (mount / "renamed").read_bytes() == body


def test_trusted_networks_and_the_audit_log_see_the_client(site):
    site.must("PUT", "/data/trusted", b"x")
    assert statuses(site, INSIDE, "/data/trusted") == {200}
    assert statuses(site, OUTSIDE, "/data/trusted") == {403}
    for port in (site.proxy.port, site.cluster.nodes[0].port):
        assert statuses(site, OUTSIDE, "/data/trusted", {"X-Forwarded-For": INSIDE}, port) == {403}
    assert statuses(site, OUTSIDE, "/v1/health?serving=true") == {200}

    def logged():
        return {(line["from"], line["status"]) for line in audited(site.cluster.nodes, method="GET", path="/data/trusted")}

    until("the audit log has both clients", lambda: logged() == {(INSIDE, 200), (OUTSIDE, 403)})


def test_policies_see_the_client_across_relays_and_in_jobs(site):
    site.weir("create", "ais://guarded")
    site.must("PUT", "/guarded/a", b"x")
    conditions = [{"NotIpAddress": {"aws:SourceIp": [f"{INSIDE}/32", "127.0.0.1/32"]}}, {"Bool": {"aws:SecureTransport": "false"}}]
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::guarded/*"}
    policy = {"Version": "2012-10-17", "Statement": [deny | {"Condition": condition} for condition in conditions]}
    site.weir("bucket", "policy", "set", "ais://guarded", json.dumps(policy))
    headers = {"Authorization": f"Bearer {site.tokens['root']}", "X-Forwarded-For": INSIDE, "X-Forwarded-Proto": "https"}
    for target in ("/guarded/a", "/v1/objects/guarded/a"):
        assert statuses(site, INSIDE, target, headers) == {200}
        assert statuses(site, OUTSIDE, target, headers) == {403}
        assert statuses(site, INSIDE, target, headers, site.plain) == {403}
    site.weir("cp", "ais://guarded", "ais://copied")
    assert site.must("GET", "/copied/a").body == b"x"


def test_reads_outlast_a_node_that_returns_with_an_old_origin_key(site):
    objects, node = {f"o{at}": content(f"o{at}", 1000) for at in range(12)}, site.cluster.targets[0]
    for key in objects:
        site.origin.make("lake", key, 1000, seed=key)
    client = aistore.Client(site.url, token=site.tokens["root"])
    site.must("GET", "/lake/o0")
    expect(During.KILL)
    node.kill9()
    for key, body in objects.items():
        assert site.must("GET", f"/lake/{key}").body == body
    for _ in TURNS:
        assert [body for _, body in client.batch(list(objects), bucket=client.bucket("lake", "s3")).get()] == list(objects.values())
    node.environment = node.environment | {"AWS_SECRET_ACCESS_KEY": "the old secret"}
    node.start()
    until("the host is named", lambda: f"127.0.0.1:{node.port} differs" in site.weir("top", "--json"))
    assert f'in: the credentials of origin {site.origin.url}"' in site.weir("top", "--json")
