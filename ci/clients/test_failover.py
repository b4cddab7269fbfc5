"""Requests that are in flight when their owner fails: downloads resume, and other requests are routed again (decision 101)."""

import base64
import contextlib
import hashlib
import http.client
import io
import json
import os
import tarfile
import urllib.request
import zlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import BotoCoreError, ClientError
from faults import CONTROL, DATA, PUBLIC, WeirHost, run, site
from harness.cluster import Cluster
from harness.data import content
from harness.hub import Hub
from harness.losses import until
from harness.mount import Mount, needs_fuse

# More than the sockets between an owner and a client can hold.
LARGE = os.urandom(48 << 20)
COLD = content("cold", 3 << 20)
FAULTS = {"killed": lambda host: host.killed(), "frozen": lambda host: host.frozen(), "blocked": lambda host: host.blocked(DATA)}
EACH_FAULT = ["blocked", pytest.param("killed", marks=pytest.mark.big), pytest.param("frozen", marks=pytest.mark.big)]


def digest(data):
    return len(data), hashlib.sha256(data).hexdigest()


def stored(s3, owner, bucket, prefix="key-", body=LARGE):
    where = {"Bucket": bucket, "Key": owner.owned_key(bucket, prefix)}
    s3.put_object(**where, Body=body)
    return where


def open_ais(host, where):
    connection = http.client.HTTPSConnection(host.address, PUBLIC, timeout=60, context=host.site.tls)
    target = f"/v1/objects/{where['Bucket']}/{where['Key']}?provider={'aws' if where['Bucket'] == 'remote' else 'ais'}"
    connection.request("GET", target, None, {"Authorization": f"Bearer {host.site.token}", "Weir-Relay": "1", "Connection": "close"})
    return connection.getresponse()


def open_downloads(host, where):
    """Responses of several kinds, each with the bytes that it must have."""
    s3 = host.s3(retries=False)
    kinds = [({}, LARGE), ({"Range": f"bytes=-{len(LARGE) - 7}", "IfNoneMatch": '"0"'}, LARGE[7:]), ({"PartNumber": 1}, LARGE)]
    return [(open_ais(host, where), LARGE), *((s3.get_object(**where, **more)["Body"], data) for more, data in kinds)]


def finish(downloads):
    assert [digest(body.read()) for body, _ in downloads] == [digest(data) for _, data in downloads]


def batch(host, where):
    items = {"in": [{"objname": where["Key"]}], "mime": ".tar", "strm": True}
    answer = host.ask("GET", f"/v1/ml/moss/{where['Bucket']}?provider={'aws' if where['Bucket'] == 'remote' else 'ais'}", items)
    assert answer.status == 200, answer
    with tarfile.open(fileobj=io.BytesIO(answer.body)) as archive:
        return archive.extractfile(archive.next()).read()


@pytest.mark.root
@pytest.mark.parametrize("fault", EACH_FAULT)
def test_requests_outlive_their_owner_without_retries(tmp_path, fault):
    with site(tmp_path) as at, ThreadPoolExecutor(16) as pool:
        _, via, owner = at.start_weir()
        s3, copy = via.s3(retries=False), via.owned_key("plain")
        small = [stored(s3, owner, bucket, "small-", b"small") for bucket in ("remote", "protected")]
        downloads = [one for bucket in ("remote", "protected") for one in open_downloads(via, stored(s3, owner, bucket))]
        new = {"Bucket": "protected", "Key": owner.owned_key("protected", "new-")}
        with FAULTS[fault](owner):
            reads = [pool.submit(lambda where: s3.get_object(**where)["Body"].read(), where) for where in small]
            reads += [pool.submit(batch, via, where) for where in small]
            writes = [pool.submit(s3.copy_object, Bucket="plain", Key=copy, CopySource=where) for where in small]
            writes.append(pool.submit(s3.put_object, **new, Body=LARGE[: 1 << 20]))
            finish(downloads)
            assert [read.result() for read in reads] == [b"small"] * 4
            assert all(write.result() for write in writes)
            assert digest(s3.get_object(**new)["Body"].read()) == digest(LARGE[: 1 << 20])
        assert via.metric("weir_relay_resumes_total") > 0


@pytest.mark.root
def test_a_resumed_download_mixes_no_versions_and_passes_no_denial(tmp_path):
    with site(tmp_path) as at:
        _, via, owner = at.start_weir()
        s3, bodies = via.s3(), []
        for bucket in "remote", "protected":
            for prefix, begin in ("s3-", lambda where: s3.get_object(**where)["Body"]), ("ais-", lambda where: open_ais(via, where)):
                bodies.append(begin(where := stored(s3, owner, bucket, prefix)))
                s3.put_object(**where, Body=LARGE[::-1])
        via.weir("create", "-p", "ec.enabled=true", "-p", "ec.objsize_limit=-1", "-p", "ec.parity_slices=1", "ais://closed")

        def deny(keys):
            denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::closed/{keys}"}
            s3.put_bucket_policy(Bucket="closed", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))

        deny("other")
        bodies.append(s3.get_object(**stored(s3, owner, "closed"))["Body"])
        deny("*")
        with owner.killed():
            for body in bodies:
                with pytest.raises((BotoCoreError, http.client.IncompleteRead)):
                    body.read()
        assert via.metric("weir_relay_resumes_total") == 0


@pytest.mark.root
@pytest.mark.big
@pytest.mark.parametrize("fault", FAULTS)
def test_a_cache_node_resumes_erasure_coded_and_pending_objects(tmp_path, fault):
    with site(tmp_path) as at:
        first, _, _, owner, cache = at.start_weir([{}, {}, {}, {"role": "target"}, {"role": "cache"}])
        first.weir("create", "-p", "ec.enabled=true", "-p", "ec.data_slices=2", "-p", "ec.parity_slices=1", "ais://coded")
        first.weir("cache", "set", "s3://remote/back/", "--write-back")
        objects = [stored(first.s3(), owner, bucket) for bucket in ("coded", "remote", "protected")]
        at.origin.set(total=2 << 20)
        objects.append(stored(first.s3(), owner, "remote", "back/"))
        downloads = [one for where in objects for one in open_downloads(cache, where)[:2]]
        with FAULTS[fault](owner):
            at.origin.set(total=0)
            finish(downloads)
        assert cache.metric("weir_relay_resumes_total") > 0


@pytest.mark.root
def test_a_gateway_without_disks_and_peers_reads_from_the_origin_but_never_past_write_back(tmp_path):
    with site(tmp_path) as at:
        first, owner, via = at.start_weir([{}, {"role": "target"}, {"role": "gateway"}])
        first.weir("cache", "set", "s3://remote/back/", "--write-back")
        s3 = via.s3(retries=False)
        where, pending = stored(s3, owner, "remote"), stored(s3, owner, "remote", "back/", b"pending")
        downloads = open_downloads(via, where)[:2]
        first.kill()
        owner.kill()
        finish([*downloads, *open_downloads(via, where)[:2]])
        assert s3.head_object(**where)["ContentLength"] == len(LARGE)
        path = f"/v1/objects/remote/{where['Key']}?provider=aws"
        assert [via.ask(method, path).status for method in ("HEAD", "GET")] == [200, 200]
        assert via.ask("GET", path + "&archpath=a").status == 503
        with pytest.raises(ClientError, match="NoSuchKey"):
            s3.get_object(Bucket="remote", Key="absent")
        with pytest.raises(ClientError, match="ServiceUnavailable"):
            s3.get_object(**pending)
        assert "panicked" not in via.log()


def start_pair(at):
    """Two hosts. Without protected buckets, the leader marks neither for a broken link or a stalled disk."""
    hosts = [WeirHost(at).start().ready() for _ in range(2)]
    hosts[0].weir("cluster", "wait", "--timeout", 120)
    return hosts


def open_cold(via, key, is_damaged, sum_kind="crc32"):
    """Begins a download by the AIS API, because boto3 would verify the bytes itself."""
    origin, summed = via.site.origin, COLD[is_damaged:]
    sums = {"crc32": base64.b64encode(zlib.crc32(summed).to_bytes(4, "big")).decode(), "etag": hashlib.md5(summed).hexdigest()}
    origin.make("remote", key, len(COLD), seed="cold", **{sum_kind: sums[sum_kind]})
    body = open_ais(via, {"Bucket": "remote", "Key": key})
    assert body.read(1000) == COLD[:1000]
    return body, is_damaged


def finish_cold(downloads):
    for body, is_damaged in downloads:
        with pytest.raises(http.client.IncompleteRead) if is_damaged else contextlib.nullcontext():
            assert digest(body.read()) == digest(COLD[1000:])


@pytest.mark.root
@pytest.mark.parametrize("fault", ["killed", pytest.param("stalled", marks=pytest.mark.big)])
def test_a_resumed_cold_download_is_verified(tmp_path, fault):
    with site(tmp_path) as at:
        via, owner = start_pair(at)
        props = {"action": "set-bprops", "value": {"checksum": {"validate_cold_get": True}}}
        assert via.ask("PATCH", "/v1/buckets/remote?provider=aws", props).status == 200
        cases = [(owner.owned_key("remote", f"{kind}-{bad}-"), bad, kind) for kind in ("crc32", "etag") for bad in (False, True)]
        at.origin.set(conn=256 << 10)
        downloads = [open_cold(via, *case) for case in cases]
        with owner.killed() if fault == "killed" else owner.disk.frozen():
            at.origin.set(conn=0)
            finish_cold(downloads)
        assert at.origin.counts()["get_total"] >= 2 * len(cases)


@pytest.mark.root
@pytest.mark.big
@pytest.mark.parametrize("fault", ["killed", "stalled"])
def test_a_resumed_cold_download_fails_if_only_its_first_read_was_damaged(tmp_path, fault):
    with site(tmp_path) as at:
        via, owner = start_pair(at)
        # An owner sends a long body in pieces, and leaves a hot one to the relaying node.
        cases = [(size, readers, seed) for size, readers in ((3 << 20, 1), (33 << 20, 1), (9 << 20, 6)) for seed in ("cold", "damaged")]
        keys, downloads = [owner.owned_key("remote", f"{size}-{seed}-") for size, _, seed in cases], []
        at.origin.set(conn=256 << 10)
        for key, (size, readers, seed) in zip(keys, cases, strict=True):
            data = content("cold", size)
            stated = {"etag": "same", "crc32": base64.b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()}
            at.origin.make("remote", key, size, seed=seed, **stated)
            for _ in range(readers):
                body = open_ais(via, {"Bucket": "remote", "Key": key})
                assert (body.read(1000) == data[:1000]) == (seed == "cold")
                downloads.append((body, seed, digest(data[1000:])))
            at.origin.make("remote", key, size, seed="cold", **stated)
        with owner.killed() if fault == "killed" else owner.disk.frozen():
            at.origin.set(conn=0)
            for body, seed, expected in downloads:
                with pytest.raises(http.client.IncompleteRead) if seed == "damaged" else contextlib.nullcontext():
                    assert digest(body.read()) == expected
        assert "before the download was resumed" in via.log() + owner.log()
        assert via.metric("weir_extra_sent_bytes_total") > 0


@pytest.mark.root
@pytest.mark.big
def test_a_download_with_a_wrong_checksum_is_not_resumed_beside_a_stalled_disk(tmp_path):
    with site(tmp_path) as at:
        via, owner = start_pair(at)
        key = owner.owned_key("remote")
        finish_cold([open_cold(via, key, True)])
        with owner.disk.frozen():
            assert owner.ask("PUT", f"/s3/remote/{owner.owned_key('remote', 'other-')}", bytes(300_000)).status == 503
            finish_cold([open_cold(via, key, True)])
        assert via.metric("weir_relay_resumes_total") == 0


@pytest.mark.root
def test_no_read_returns_to_an_older_version_than_a_stand_in_has_shown(tmp_path):
    with site(tmp_path) as at:
        via, owner = start_pair(at)
        via.weir("cache", "set", "s3://remote", "--max-age", "1h")
        read, headed, deleted, untouched = keys = [owner.owned_key("remote", f"{number}-") for number in range(4)]
        for key in keys:
            at.origin.make("remote", key, 3)
            assert via.ask("GET", f"/s3/remote/{key}").status == 200
            at.origin.make("remote", key, 7)
        urllib.request.urlopen(urllib.request.Request(f"{at.origin.url}/remote/{deleted}", method="DELETE")).close()

        def expect_new(host):
            assert len(host.ask("GET", f"/s3/remote/{read}").body) == 7
            assert host.ask("HEAD", f"/s3/remote/{headed}").header("content-length") == "7"
            assert host.ask("GET", f"/s3/remote/{deleted}").status == 404

        with owner.blocked(DATA):
            expect_new(via)
            expect_new(owner)
        until("the owner is reachable", lambda: "reachable again" in via.log())
        expect_new(owner)
        expect_new(via)
        assert len(via.ask("GET", f"/s3/remote/{untouched}").body) == 3


@pytest.mark.root
@pytest.mark.big
@pytest.mark.parametrize("fault", ["link", "inbound", "isolated"])
def test_reads_are_monotonic_if_the_stand_in_cannot_call_the_owner(tmp_path, fault):
    with site(tmp_path) as at, contextlib.ExitStack() as faults:
        # The leader is no target, so `via` is the stand-in.
        via, owner, leader, _ = (WeirHost(at, role=role).start().ready() for role in ("both", "target", "gateway", "gateway"))
        via.weir("cluster", "wait", "--timeout", 120)
        until("the gateways vote", lambda: via.metric("weir_raft_voters") == 3)
        leader.lead()
        via.weir("cache", "set", "s3://remote", "--max-age", "1h")
        key = owner.owned_key("remote")
        at.origin.make("remote", key, 3)
        assert [len(owner.ask("GET", f"/s3/remote/{key}").body) for _ in range(4)] == [3] * 4
        faults.enter_context(owner.blocked(CONTROL, DATA, source=via if fault == "link" else None))
        if fault == "isolated":
            faults.enter_context(owner.mute())
        for size in 7, 9:
            at.origin.make("remote", key, size)
            assert len(via.ask("GET", f"/s3/remote/{key}").body) == size
            answer = owner.ask("GET", f"/s3/remote/{key}")
            # A lagging node refuses clients.
            assert len(answer.body) == size or (fault, answer.status) == ("inbound", 503)


class Interrupted(io.BytesIO):
    """A body that calls a function once, when half of it has been read."""

    def __init__(self, data, event):
        super().__init__(data)
        self.half, self.events = len(data) // 2, [event]

    def read(self, size=-1):
        if self.tell() >= self.half and self.events:
            self.events.pop()()
        return super().read(size)


@pytest.mark.root
@pytest.mark.big
def test_a_large_put_and_a_multipart_upload_fail_over(tmp_path):
    with site(tmp_path) as at, ThreadPoolExecutor() as pool:
        _, via, owner = at.start_weir()
        s3, where = via.s3(), {"Bucket": "protected", "Key": owner.owned_key("protected")}
        upload = where | {"UploadId": s3.create_multipart_upload(**where)["UploadId"]}
        parts = [s3.upload_part(**upload, PartNumber=1, Body=LARGE[: 5 << 20])]
        with contextlib.ExitStack() as fault:
            s3.put_object(**where, Body=Interrupted(LARGE, lambda: fault.enter_context(owner.frozen())))
            second = pool.submit(s3.upload_part, **upload, PartNumber=2, Body=b"end")
            assert digest(s3.get_object(**where)["Body"].read()) == digest(LARGE)
        parts = [{"PartNumber": number, "ETag": part["ETag"]} for number, part in enumerate([*parts, second.result()], 1)]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        assert digest(s3.get_object(**where)["Body"].read()) == digest(LARGE[: 5 << 20] + b"end")


def test_a_download_from_the_hub_outlives_its_owner(tmp_path):
    hub, cluster = Hub(), Cluster(tmp_path, targets=1)
    commit = hub.add("org/model", {"weights.bin": LARGE}).branches["main"]
    hub.add("org/other", {"config.json": b"{}"})
    hub.name_in(*cluster.nodes)
    try:
        cluster.start()
        with urllib.request.urlopen(f"{cluster.url}/v1/hf/org/model/resolve/{commit}/weights.bin", timeout=60) as body:
            cluster.targets[0].kill9()
            finish([(body, LARGE)])
        with urllib.request.urlopen(f"{cluster.url}/v1/hf/org/other/resolve/main/config.json", timeout=60) as body:
            assert body.read() == b"{}"
    finally:
        for node in cluster.nodes:
            node.kill9()
        hub.shutdown()


@pytest.mark.root
@pytest.mark.big
@needs_fuse
def test_a_mount_leaves_an_offline_target_whose_gateway_stays_in_the_map(tmp_path):
    with site(tmp_path) as at, ThreadPoolExecutor() as pool:
        first, _, owner = at.start_weir()
        key, body = owner.owned_key("protected"), os.urandom(1 << 20)
        environment = {"WEIR_ENDPOINT": first.url, "AIS_CLIENT_CA": at.ca, "WEIR_TOKEN": at.token}
        with Mount("ais://protected", tmp_path / "mount", "--write", "--no-passthrough", environment=environment) as mount:
            until("the mount has probed the owner", lambda: run("ss", "-Htn", "state", "established", "dst", owner.address))
            with open(mount / key, "wb", buffering=0) as file:
                file.write(body)
                # To others, this looks like I/O threads that hang.
                with owner.blocked(PUBLIC, DATA):
                    pool.submit(os.fsync, file.fileno()).result(30)
                    assert first.ask("GET", f"/s3/protected/{key}").body == body
