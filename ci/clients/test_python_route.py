"""`weir.route` with boto3, against hosts with HTTPS and keys. The clients have no retries."""

import datetime
import io
import json
import os
import signal
import urllib.parse

import boto3
import pytest
import weir
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.credentials import RefreshableCredentials
from harness.data import content
from harness.losses import until
from harness.mount_site import Site
from harness.team import refusal
from harness.wire import once

MIB = 1 << 20
SESSION = boto3.Session(region_name="us-east-1")


@pytest.fixture(scope="module")
def site(scratch, origin):
    origin.make("routed")
    with Site(scratch("route"), origins=[origin.url]) as site:
        site.weir("create", "ais://data")
        yield site


def routed(site, user="root", path="", **config):
    """`ports` gets the port that has given each response to a GET."""
    (key, secret), config = site.keys[user], Config(signature_version="s3v4", retries={"total_max_attempts": 1}, **config)
    s3 = SESSION.client("s3", endpoint_url=site.url + path, aws_access_key_id=key, aws_secret_access_key=secret,
                        verify=site.trust["AIS_CLIENT_CA"], config=config)
    s3.ports = []
    s3.meta.events.register("after-call.s3.GetObject", lambda http_response, **_: s3.ports.append(port_of(http_response.url)))
    return weir.route(s3)


def halt(node, fault):
    """Waits until the signal has reached all threads. Until then, the node can still respond."""
    os.kill(node.pid, fault)
    os.waitid(os.P_PID, node.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


def port_of(url):
    return urllib.parse.urlsplit(url).port


def owner(site, bucket, key):
    target = f"/v1/objects/{bucket}/{urllib.parse.quote(key)}?provider={'aws' if bucket == 'routed' else 'ais'}"
    response = once(site.nodes[0].port, "GET", target, headers=[("Authorization", f"Bearer {site.tokens['root']}")])
    return port_of(response.header("location") or site.url)


def stored(site, node, bucket="data", prefix="ü +%?#/", body=b"content"):
    """A key that this node owns."""
    key = next(key for number in range(999) if owner(site, bucket, key := f"{prefix}{number}") == node.port)
    site.must("PUT", f"/s3/{bucket}/{urllib.parse.quote(key)}", body)
    return key


def source(s3, bucket, key, body=b"content"):
    assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body
    return s3.ports[-1]


def reaches(s3, bucket, key, node):
    """On a busy host a probe may time out, and the endpoint then relays until the next one."""
    until(f"a read from {node.url}", lambda: source(s3, bucket, key) == node.port, 30)


@pytest.mark.parametrize("bucket, path", [("data", ""), ("routed", "/s3")])
def test_reads_go_to_the_owners_whatever_the_environment_says(site, monkeypatch, bucket, path):
    for variable in "WEIR_ENDPOINT", "WEIR_TOKEN", "AIS_CLIENT_CA", "AIS_CRT":
        monkeypatch.setenv(variable, "/wrong")
    s3 = weir.route(routed(site, path=path))
    for node in site.nodes:
        reaches(s3, bucket, key := stored(site, node, bucket), node)
        etag = s3.head_object(Bucket=bucket, Key=key)["ETag"]
        assert refusal(s3.get_object, Bucket=bucket, Key=key, IfNoneMatch=etag) == "304"
        assert io.TextIOWrapper(s3.get_object(Bucket=bucket, Key=key, Range="bytes=3-")["Body"]).readlines() == ["tent"]
    assert [refusal(s3.get_object, Bucket=name, Key="missing") for name in (bucket, "missing")] == ["NoSuchKey", "NoSuchBucket"]


def test_presigned_urls_and_transfers(site):
    s3, body, key = routed(site), content(1, 6 * MIB), stored(site, site.nodes[1], prefix="transfer")
    url = s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": key})
    assert url.startswith(site.url) and site.ask(None, "GET", url.removeprefix(site.url)).body == b"content"
    s3.upload_fileobj(io.BytesIO(body), "data", key, Config=(config := TransferConfig(MIB, multipart_chunksize=MIB)))
    s3.download_fileobj("data", key, received := io.BytesIO(), Config=config)
    assert received.getvalue() == body


def test_renewed_credentials_with_narrow_permissions(site):
    def fetch():
        expiry = datetime.datetime.now(datetime.UTC) + datetime.timedelta(minutes=5)
        return dict(zip(["access_key", "secret_key", "token"], current, strict=True), expiry_time=expiry.isoformat())

    site.add("ann", "--read", "ais://data/open/")
    s3, current = routed(site), (*site.keys["ann"], None)
    s3._request_signer._credentials = RefreshableCredentials.create_from_metadata(fetch(), fetch, "test")
    reaches(s3, "data", stored(site, site.nodes[1], prefix="open/"), site.nodes[1])
    assert refusal(s3.get_object, Bucket="data", Key=stored(site, site.nodes[1])) == "AccessDenied"
    site.weir("user", "rm", "ann")
    site.assume("job", "root", {"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": "arn:aws:s3:::data*"})
    current = site.sessions["job"]
    reaches(s3, "data", stored(site, site.nodes[2]), site.nodes[2])


def test_a_hot_object_comes_from_all_nodes(site):
    s3, body = routed(site), content(2, 256 << 10)
    key = stored(site, site.nodes[1], prefix="hot", body=body)
    assert any(source(s3, "data", key, body) and len(set(s3.ports)) == 3 for _ in range(200))


def test_clients_that_cannot_be_routed(site):
    with pytest.warns(UserWarning, match="proxy"):
        routed(site, proxies={"https": site.url})
    with pytest.raises(TypeError, match="S3 client"):
        weir.route(SESSION)


def test_an_old_map_is_replaced(site):
    s3, resting = routed(site), site.nodes[2]
    reaches(s3, "data", key := stored(site, resting), resting)
    targets = json.loads(site.must("GET", "/v1/daemon?what=smap").body)["tmap"]
    name = next(name for name, target in targets.items() if port_of(target["public_net"]["direct_url"]) == resting.port)
    for action, is_owner in ("start-maintenance", False), ("stop-maintenance", True):
        site.must("PUT", "/v1/cluster", {"action": action, "value": {"sid": name}})
        site.weir("cluster", "wait")
        port = owner(site, "data", key)
        assert (port == resting.port) == is_owner
        reaches(s3, "data", key, next(node for node in site.nodes if node.port == port))


def test_an_owner_that_hangs_or_dies_costs_only_time(site, origin, monkeypatch):
    monkeypatch.setattr("weir._route.SILENCE_SECONDS_MAX", 2)
    (waiting, streaming, late), node, body = [routed(site) for _ in range(3)], site.nodes[1], content(3, 16 * MIB)
    key, large = stored(site, node, "routed"), stored(site, node, "routed", "large", body)
    for s3 in waiting, streaming, late:
        reaches(s3, "routed", key, node)
    resumed, replaced = (streaming.get_object(Bucket="routed", Key=large, Range="bytes=5-")["Body"] for _ in range(2))
    assert resumed.read(10) == body[5:15]
    halt(node, signal.SIGSTOP)
    assert source(waiting, "routed", key) != node.port
    node.kill9()
    assert source(late, "routed", key) != node.port
    assert resumed.read() == body[15:]
    origin.make("routed", large, len(body))
    with pytest.raises(streaming.exceptions.ClientError, match="PreconditionFailed"):
        replaced.read()
    node.start()
    site.cluster.wait()
    # The response of any owner tells the client of the new map.
    other = stored(site, site.nodes[2])
    until("the owner's return", lambda: source(late, "data", other) and source(late, "routed", key) == node.port)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_the_loss_of_the_endpoint_costs_only_time(scratch, origin, monkeypatch, fault):
    monkeypatch.setattr("weir._route.SILENCE_SECONDS_MAX", 5)
    origin.make("routed")
    origin.make("unseen", "a", 3)
    with Site(scratch(f"route-{fault}"), origins=[origin.url]) as site:
        s3, node, first = routed(site), site.nodes[0], weir.Client(credentials=site.credentials("root"))
        reaches(s3, "routed", key := stored(site, node, "routed"), node)
        first.read(f"s3://routed/{key}")
        halt(node, fault)
        assert source(s3, "routed", key) != node.port
        assert bytes(weir.Client(credentials=site.credentials("root")).read(f"s3://routed/{key}")) == b"content"
        # A renewed certificate makes a new router.
        os.utime(site.trust["AIS_CLIENT_CA"])
        assert source(s3, "routed", key) != node.port
        assert s3.head_object(Bucket="unseen", Key="a")["ContentLength"] == 3
        node.kill9()


def test_twelve_hosts_keep_their_connections(scratch, caplog):
    with Site(scratch("route-twelve"), hosts=12, gateways=1) as site:
        s3, bucket = routed(site), site.bucket()
        keys = {node: stored(site, node, bucket) for node in site.cluster.targets}
        with caplog.at_level("DEBUG", "urllib3"):
            for node, key in [*keys.items()] * 2:
                reaches(s3, bucket, key, node)
        assert caplog.text.count("Starting new HTTPS connection") == 1 + 12
