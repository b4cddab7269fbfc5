"""The totals by user equal the clients' own counts on every path, and outlast processes and hosts."""

import itertools
import json
import shutil

import pytest
import weir
from harness import direct
from harness.losses import until
from harness.mount import needs_fuse
from harness.mount_site import Site
from harness.wire import once

MIB = 1 << 20
SIZES = [0, 4096, 4097, 110_000, 300_000, 3 * MIB]
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def site(scratch, origin):
    with Site(scratch("usage"), origins=[origin.url], redirect={"networks": ["127.0.0.1/32"]}, slow_request_ms=100) as site:
        site.origin = origin
        site.add_cache_node()
        yield site


def totals(site, name, table="users", node=0):
    rows = json.loads(site.must("GET", "/v1/activity/days?days=2", node=node).body)[table]
    return next((row for row in rows if row["name"] == name), {})


class Job:
    """A new user with a cold bucket of the same name."""

    def __init__(self, site):
        self.site, self.name, self.keys = site, f"job{next(NUMBERS)}", [f"o{size}" for size in SIZES]
        self.uri = f"s3://{self.name}"
        for key, size in zip(self.keys, SIZES, strict=True):
            site.origin.make(self.name, key, size)
        site.must("HEAD", f"/{self.name}")
        site.add(self.name, "--read", self.uri, "--write", self.uri)

    def ask(self, node, key, method="GET", body=None, headers=()):
        bearer = ("Authorization", f"Bearer {self.site.tokens[self.name]}")
        return once(node.port, method, f"/{self.name}/{key}", body, [bearer, *headers])

    def expect(self, table="users", **expected):
        def counted():
            row = totals(self.site, self.name if table == "users" else self.uri, table)
            return {field: row.get(field) for field in expected}
        # A node counts a request after its last byte.
        assert any(counted() == expected for _ in range(50)), counted()

    def expect_epochs(self, epochs, **more):
        self.expect(errors=0, sent_bytes=epochs * sum(SIZES), origin_bytes=sum(SIZES), hit_bytes=(epochs - 1) * sum(SIZES), **more)


@pytest.fixture
def job(site):
    return Job(site)


def test_relays_cache_nodes_and_the_fast_path(site, job):
    site.weir("cache", "set", job.uri, "--max-age", "1h")
    for epoch, node in enumerate([site.cache, *site.nodes] * 2):
        for key in job.keys:
            answer = job.ask(node, key, headers=[("weir-client", "127.0.0.9,other")] * (epoch == 1))
            assert (answer.header("cache-status"), answer.header("weir-costs")) == ("weir; hit" if epoch else "weir; fwd=miss", None)
    job.expect_epochs(8, requests=48, hits=42, misses=6, origin_requests=6)
    job.expect("buckets", sent_bytes=8 * sum(SIZES), hits=42)
    assert site.metric("weir_user_requests_total", having=f'"{job.name}"') == 48 and not totals(site, "other")
    for node in site.nodes:
        assert job.ask(node, "o4096", headers=[("Cache-Control", "no-cache")]).header("cache-status") == "weir; fwd=stale"
        assert job.ask(node, "o4096", "HEAD").header("cache-status") == "weir; hit"
        assert job.ask(node, "new", "PUT", bytes(MIB)).header("cache-status") is None
        assert job.ask(node, "absent").status == 404
    job.expect(requests=60, errors=0, received_bytes=3 * MIB)


def test_redirects_are_no_requests(site, job):
    for node, key in itertools.product(range(3), job.keys):
        assert site.ask(job.name, "GET", f"/v1/objects/{job.name}/{key}?provider=aws", node=node).status == 200
        assert site.ask(job.name, "GET", f"/{job.name}/{key}", headers=[("User-Agent", "rclone/1")], node=node).status == 200
    job.expect_epochs(6, requests=36, hits=30, misses=6)


def test_the_python_package(site, job):
    client, before = weir.Client(credentials=site.credentials(job.name)), totals(site, job.uri, "buckets")["requests"]
    for _ in range(2):
        client.read_many([f"{job.uri}/{key}" for key in job.keys[:-1]])
    small = sum(SIZES[:-1])
    job.expect("buckets", requests=before + 10, sent_bytes=2 * small, hit_bytes=small, origin_bytes=small, hits=5, misses=5)
    client.read_many([f"{job.uri}/{key}" for key in job.keys])
    job.expect(errors=0, sent_bytes=2 * small + sum(SIZES), origin_bytes=sum(SIZES))
    job.expect("buckets", requests=before + 16)


@needs_fuse
def test_mounts(site, job):
    for beside in None, site.cache, site.nodes[0]:
        with site.mount(job.uri, user=job.name, beside=beside) as mount:
            assert [len((mount / key).read_bytes()) for key in job.keys] == SIZES
    received = site.metric("weir_mount_read_bytes_total") + site.metric("weir_mount_passed_bytes_total")
    assert received >= 3 * sum(SIZES)
    job.expect(errors=0, sent_bytes=received, origin_bytes=sum(SIZES))


def test_a_batch_counts_each_item_under_its_bucket(site, job):
    other = Job(site)
    body = b"".join(direct.item(name, key, provider="aws") for key in ("o4096", "o4097", "absent") for name in (job.name, other.name))
    before = [totals(site, each.uri, "buckets")["requests"] for each in (job, other)]
    for node in range(3):
        site.must("POST", direct.PATH, body, node=node)
    for each, requests in zip((job, other), before, strict=True):
        each.expect("buckets", requests=requests + 9, errors=0, sent_bytes=3 * 8193, hits=4, misses=2)


def test_a_rate_limit_counts_each_item_once(site, job):
    site.weir("rate", "set", job.name, "--requests", "80")
    large = direct.item(job.name, job.keys[-1], provider="aws") * 8
    site.must("GET", f"/{job.name}/{job.keys[-1]}")
    for _ in range(8):
        assert {frame.status for frame in direct.frames(site.ask(job.name, "POST", direct.PATH, large).body)} == {303}
    batch = {"in": [{"objname": "o4096"}] * 120}
    assert site.ask(job.name, "GET", f"/v1/ml/moss/{job.name}?provider=aws", batch).status == 200
    job.expect(requests=120, errors=0, sent_bytes=120 * 4096)
    delayed = totals(site, job.name)
    assert delayed["limit_micros"] > 0 and delayed["throttled"] > 0
    site.weir("rate", "set", job.name, "--requests", "1")
    before, statuses = site.requests("get"), [job.ask(site.nodes[0], "o4096").status for _ in range(20)]
    job.expect("buckets", errors=statuses.count(503), throttled=delayed["throttled"] + statuses.count(503))
    assert 503 in statuses and site.requests("get") == before + 20


def test_the_owners_wait_is_in_the_clients_record_and_in_the_log(site, job):
    def poll():
        return json.loads(site.must("POST", "/v1/activity/trace", {"id": 1, "filter": {"user": job.name}}).body)["records"]
    poll()
    site.origin.set(far_ms=200)
    assert job.ask(site.cache, "o4096?x-id=hush").status == 200
    site.origin.set(far_ms=0)
    [record] = until("the record", poll)
    assert (record["bucket"], record["key"], record["client"], record["totals"]["misses"]) == (job.uri, "o4096", "127.0.0.1", 1)
    assert 0 < record["totals"]["origin_micros"] <= totals(site, job.name)["origin_micros"]
    until("the log", lambda: any("slow request" in line and job.uri in line for line in site.cache.log().splitlines()))
    assert "hush" not in str(record) + site.cache.log()


def test_listings_and_relayed_heads_show_the_origin(site, job):
    records = []

    def poll():
        records.extend(json.loads(site.must("POST", "/v1/activity/trace", {"id": 2, "filter": {"user": job.name}}).body)["records"])
        return len(records) == 6
    poll()
    site.origin.set(far_ms=100)
    for node, key in zip(site.nodes, job.keys, strict=False):
        assert job.ask(node, "?list-type=2").status == job.ask(site.cache, key, "HEAD").status == 200
    site.origin.set(far_ms=0)
    until("the records", poll)
    assert all(record["totals"]["origin_requests"] == 1 and record["totals"]["origin_micros"] > 0 for record in records), records
    job.expect(origin_requests=6, misses=3)


def test_only_the_bytes_of_objects_count(site, job):
    for node in range(3):
        s3, upload = site.s3(job.name, node), {"Bucket": job.name, "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        etag = s3.upload_part(**upload, PartNumber=1, Body=bytes(1000))["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        assert job.ask(site.nodes[node], "absent").status == 404
    job.expect(requests=12, received_bytes=3000, sent_bytes=0)


def test_reads_that_fail_over(site, job):
    """It leaves a host dead, so it is the last test of its cluster."""
    site.nodes[2].kill9()
    site.origin.make(job.name, "k", 100, count=20)
    assert {job.ask(site.nodes[0], f"k{number:08}").status for number in range(20)} == {200}
    job.expect(requests=20, errors=0, sent_bytes=2000, misses=20, origin_bytes=2000)


@pytest.mark.big
def test_daily_totals_outlast_a_stop_a_crash_and_the_loss_of_a_host(scratch):
    with Site(scratch("days")) as site:
        first, *others = site.nodes

        def write(user):
            site.add(user, "--admin")
            site.s3(user).put_object(Bucket=site.bucket(), Key="k", Body=bytes(1000))

        def has_saved(node, user):
            return any(user in path.read_bytes() for path in node.state.glob("usage/[0-9]*"))
        write("stopped")
        first.stop()
        first.start()
        site.cluster.wait()
        assert totals(site, "stopped")["received_bytes"] == 1000
        write("crashed")
        until("all hosts have the totals", lambda: all(has_saved(node, b"crashed") for node in site.nodes), 60)
        for node in site.nodes:
            node.kill9()
        shutil.rmtree(first.state)
        for node in others:
            node.launch()
        until("a quorum", lambda: all(site.run("ls", "--endpoint", node.url).returncode == 0 for node in others), 60)
        assert [totals(site, user, node=1)["received_bytes"] for user in ("stopped", "crashed")] == [1000, 1000]
        assert "KEYOFCRASHED" in json.loads(site.must("GET", "/v1/activity/keys", node=1).body)["keys"]
