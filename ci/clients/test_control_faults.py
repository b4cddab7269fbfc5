"""Listings, bulk deletions, summaries, bucket calls and probes while a part of the cluster is faulty.

No duration is asserted: a fault lasts until the calls have ended. With `-s`, the test prints their times.
"""

import concurrent.futures
import time

import pytest
from faults import CONTROL, site
from gray_rows import CLIENT, ROWS, Row, problems_of
from harness.figures import say, timed
from harness.losses import until

pytestmark = pytest.mark.root

FAULTS = {name: ROWS[name] for name in ["follower_killed", "leader_killed", "follower_frozen", "leader_frozen", "stutter", "data_port",
                                       "follower_control_port", "deaf_leader", "follower_dir_hangs", "disk_writes_hang", "disk_hangs"]}
FAULTS["control_link"] = Row("one control link", lambda host: host.blocked(CONTROL, source=host.site.hosts[CLIENT]))
IN_CI = ("follower_frozen", "control_link")
METRICS = {"control_link": "weir_peer_unreachable", "data_port": "weir_node_fault", "disk_writes_hang": "weir_node_fault"}
KEYS = 18
# This limit only ends a test that hangs. It is below boto3's timeout, whose retry would hide a call that hung.
HANG_SECONDS = 55


def prepare_calls(host):
    """Stores the objects, and returns the calls by name. Each checks its own result."""
    s3 = host.s3()
    host.site.origin.make("remote", "kept/", 10, count=KEYS)
    host.weir("cache", "set", "s3://remote/back/", "--write-back")
    host.weir("create", "-p", "ec.enabled=true", "-p", "ec.objsize_limit=-1", "-p", "ec.parity_slices=1", "ais://empty")
    host.weir("cluster", "wait", "--timeout", 120)
    for bucket, prefix in ("protected", "kept/"), ("protected", "gone/"), ("remote", "back/"):
        for number in range(KEYS):
            s3.put_object(Bucket=bucket, Key=f"{prefix}{number}", Body=b"x")

    def lists(bucket, prefix, count):
        assert s3.list_objects_v2(Bucket=bucket, Prefix=prefix)["KeyCount"] == count

    def deletes(bucket, prefix):
        answer = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": f"{prefix}{number}"} for number in range(KEYS)]})
        assert not answer.get("Errors")
        lists(bucket, prefix, 0)

    def counts():
        assert str(KEYS) in host.weir("summary", "ais://protected/kept/").split()

    return {
        "list protected": lambda: lists("protected", "kept/", KEYS),
        "list remote": lambda: lists("remote", "kept/", KEYS),
        "list uploads": lambda: s3.list_multipart_uploads(Bucket="protected"),
        "delete protected": lambda: deletes("protected", "gone/"),
        "delete write-back": lambda: deletes("remote", "back/"),
        "summary": counts,
        "create bucket": lambda: s3.create_bucket(Bucket="created"),
        "delete bucket": lambda: s3.delete_bucket(Bucket="empty"),
        "top": host.top,
    }


def probes(host):
    return [host.ask("GET", f"/v1/health?{query}=true").status for query in ("in_service", "serving", "prr")]


@pytest.mark.parametrize("name", [name if name in IN_CI else pytest.param(name, marks=pytest.mark.big) for name in FAULTS])
def test_calls_on_buckets_survive_a_fault(tmp_path, name):
    row = FAULTS[name]
    with concurrent.futures.ThreadPoolExecutor(16) as pool, site(tmp_path) as at:
        hosts = at.start_weir(row.hosts)
        healthy, faulty = hosts[CLIENT], hosts[row.faulty]
        calls = prepare_calls(healthy)
        with row.fault(faulty):
            running = {what: pool.submit(timed, call) for what, call in calls.items()}
            for what, call in running.items():
                say(f"{name}, {what}, s", call.result(HANG_SECONDS))
            until("weir top names the host", lambda: problems_of(healthy.top(), faulty))
            if name in METRICS:
                until("a metric names the host", lambda: f'host="{faulty.address}"'.encode() in healthy.ask("GET", "/metrics").body)
                assert healthy.metric(METRICS[name])
            if name.startswith("disk"):
                assert faulty.metric("weir_disk_stalled") == 1
                assert any(str(faulty.disk.path) in each["problem"] for each in faulty.top()["problems"])


@pytest.mark.big
def test_a_node_is_unready_only_if_others_are_better_off(tmp_path):
    with site(tmp_path) as at:
        leader, second, third, cache = at.start_weir([{"domain": "a"}, {"domain": "a"}, {"domain": "b"}, {"role": "cache"}])
        assert leader.metric("weir_quorum_at_risk") == 1
        assert any("failure domain a would take the quorum" in each["problem"] for each in leader.top()["problems"])
        with leader.blocked(CONTROL, source=cache), cache.blocked(CONTROL):
            until("the node that is cut off is unready", lambda: probes(cache) == [503] * 3)
            assert any(f"{cache.address} get no lease" in each["problem"] for each in cache.top()["problems"])
        cache.ready().s3().head_bucket(Bucket="remote")
        with leader.frozen(), second.frozen():
            until("the leases end", lambda: probes(third)[2] == probes(cache)[2] == 503)
            for _ in range(12):
                assert probes(third) == probes(cache) == [200, 200, 503]
                time.sleep(1)
            cache.s3().list_objects_v2(Bucket="remote")
            # A rolling restart must stop at its first node.
            third.kill()
            third.start()
            until("it listens", lambda: third.ask("GET", "/v1/health?readiness=true").status == 200)
            assert probes(third) == [503] * 3


@pytest.mark.big
def test_a_hanging_origin_delays_no_other_bucket(tmp_path):
    with concurrent.futures.ThreadPoolExecutor(200) as pool, site(tmp_path) as at:
        host, *_ = at.start_weir()
        host.s3().head_bucket(Bucket="remote")
        with at.origin_hanging():
            waiting = [pool.submit(host.ask, "GET", f"/s3/remote?prefix={number}") for number in range(200)]
            assert next(concurrent.futures.as_completed(waiting, HANG_SECONDS)).result().status == 503
            assert host.ask("GET", "/s3/protected").status == 200
            assert not all(call.done() for call in waiting)
            assert {"protected", "remote"} <= {bucket["Name"] for bucket in host.s3().list_buckets()["Buckets"]}
        concurrent.futures.wait(waiting, HANG_SECONDS)
