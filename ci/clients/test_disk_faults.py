"""Stalled and full disks, beyond the rows of test_gray_failures.py: late operations, several disks, slices, and the return."""

import contextlib
import http.client
import os
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from faults import PUBLIC, WeirHost, run, site
from harness.losses import until
from harness.wire import Closed

pytestmark = pytest.mark.root

KEYS = [f"key-{number}" for number in range(12)]
SLICED = ["-p", "ec.enabled=true", "-p", "ec.objsize_limit=0", "-p", "ec.data_slices=2", "-p", "ec.parity_slices=1"]


def each(call, items=KEYS):
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(call, items))


def statuses(host, method, bucket, body=None):
    return each(lambda key: host.ask(method, f"/s3/{bucket}/{key}", body).status)


def write(host, bucket, body):
    s3 = host.s3()
    each(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=body))


def has(host, bucket, body, keys=KEYS):
    s3 = host.s3()
    return all(each(lambda key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body, keys))


def is_marked(host):
    return b"\nweir_node_fault{" in host.ask("GET", "/metrics").body


def settle(host):
    until("the target is back", lambda: not is_marked(host))
    host.weir("cluster", "wait", "--timeout", 120)


def test_a_frozen_disk_leaves_the_other_one_its_buffers_and_workers(tmp_path):
    with site(tmp_path) as at:
        host = WeirHost(at, disks=2, shards=1).start().ready()
        host.weir("create", "--replicas", "1", "ais://plain")
        keys, old, new = [f"key-{number}" for number in range(200)], os.urandom(100_000), os.urandom(100_000)

        def put(body):
            return dict(zip(keys, each(lambda key: host.ask("PUT", f"/s3/plain/{key}", body).status, keys), strict=True))

        assert set(put(old).values()) == {200}
        with host.disks[0].frozen():
            first = put(new)
            assert set(first.values()) == {200, 503} and put(new) == first
            refused = [key for key in keys if first[key] == 503][:12]
            assert b"is stalled" in host.ask("DELETE", f"/s3/plain/{refused[0]}").body
            assert has(host, "plain", old, refused) and host.metric("weir_disk_in_service") == 1
        until("the disk is back", lambda: host.metric("weir_disk_in_service") == 2)
        write(host, "plain", b"last")
        assert has(host, "plain", b"last")


@pytest.mark.big
def test_a_write_during_a_hanging_journal_commit_blocks_no_io_thread(tmp_path):
    with site(tmp_path) as at, ThreadPoolExecutor() as pool:
        host = WeirHost(at, served=["disk"], shards=1).start().ready()
        host.weir("create", "--replicas", "1", "ais://plain")
        with contextlib.closing(http.client.HTTPSConnection(host.address, PUBLIC, timeout=20, context=at.tls)) as put:
            put.request("PUT", "/s3/plain/key", bytes(9 << 20), {"Authorization": f"Bearer {at.token}", "Content-Length": str(10 << 20)})
            files = host.disk.path / "weir/%wk"
            [work] = until("the work file has its size", lambda: [file for file in files.iterdir() if file.stat().st_size == 10 << 20])
            with host.disk.hanging():
                # ext4 locks the file's inode block while it writes the block to its journal.
                os.utime(work)
                pool.submit(run, "sync", work)
                time.sleep(0.5)
                put.send(bytes(1 << 20))
                answer = put.getresponse()
                assert answer.status == 503 and b"is stalled" in answer.read()


@pytest.mark.big
def test_reads_of_a_hanging_disk_come_from_mirrors_and_the_origin(tmp_path):
    with site(tmp_path) as at:
        host, body = WeirHost(at, disks=2, served=["disk"]).start().ready(), os.urandom(1_500_000)
        host.weir("create", "-p", "mirror.enabled=true", "-p", "mirror.copies=2", "ais://mirrored")
        each(lambda bucket: write(host, bucket, body), ["mirrored", "remote"])
        with host.disks[0].hanging():
            for _ in range(2):
                assert all(each(lambda bucket: has(host, bucket, body), ["mirrored", "remote"]))
            assert host.s3().get_object(Bucket="remote", Key=KEYS[0], Range="bytes=5-9")["Body"].read() == body[5:10]
            assert host.s3().list_objects_v2(Bucket="remote")["KeyCount"] == len(KEYS)
            assert set(statuses(host, "PUT", "mirrored", b"refused")) == {503}
        until("the disk is back", lambda: host.metric("weir_disk_in_service") == 2)
        assert has(host, "mirrored", body)


@pytest.mark.big
def test_a_mirror_that_is_out_of_sync_does_not_stand_in_for_a_hanging_disk(tmp_path):
    with site(tmp_path) as at:
        host, new = WeirHost(at, disks=2, served=["disk"]).start().ready(), os.urandom(1_500_000)
        host.weir("create", "-p", "mirror.enabled=true", "-p", "mirror.copies=2", "ais://mirrored")

        def set_policy(mode):
            change = {"action": "set-bprops", "value": {"write_policy": {"data": mode}}}
            assert host.ask("PATCH", "/v1/buckets/mirrored?provider=ais", change).status == 200

        write(host, "mirrored", b"old")
        set_policy("delayed")
        with host.disks[1].frozen():
            changed = [key for key, status in zip(KEYS, statuses(host, "PUT", "mirrored", new), strict=True) if status == 200]
            set_policy("immediate")
            with host.disks[0].hanging():
                # This read may break off after its head, when the disk is found to be stalled.
                with contextlib.suppress(Closed, http.client.IncompleteRead):
                    host.ask("GET", f"/s3/mirrored/{changed[0]}")
                assert set(each(lambda key: host.ask("GET", f"/s3/mirrored/{key}").status, changed)) == {503}
        until("the disks are back", lambda: host.metric("weir_disk_in_service") == 2)
        assert has(host, "mirrored", new, changed)


@pytest.mark.big
def test_an_immutable_copy_is_not_served_after_a_stall_has_blocked_its_eviction(tmp_path):
    with site(tmp_path) as at:
        host = WeirHost(at).start().ready()
        host.weir("cache", "set", "s3://remote", "--immutable")
        at.origin.make("remote", "key", 3)
        assert host.ask("GET", "/s3/remote/key").status == 200
        at.origin.make("remote", "key", 7)
        assert len(host.ask("GET", "/s3/remote/key").body) == 3
        with host.disk.frozen():
            assert host.ask("PUT", "/s3/remote/other", bytes(300_000)).status == 503
            assert len(host.ask("GET", "/v1/objects/remote/key?provider=aws&latest-ver=true").body) == 7
        until("the disk is back", lambda: host.metric("weir_disk_in_service") == 1)
        assert len(host.ask("GET", "/s3/remote/key").body) == 7


@pytest.mark.big
def test_a_slow_disk_stays_in_service(tmp_path):
    with site(tmp_path) as at:
        host = WeirHost(at, served=["disk"]).start().ready()
        host.weir("create", "--replicas", "1", "ais://plain")
        with host.disk.slow_syncs(1.5):
            assert set(statuses(host, "PUT", "plain", bytes(300_000))) == {200}
        assert "is stalled" not in host.log()


@pytest.mark.big
@pytest.mark.parametrize("fault", ["frozen", "hanging"])
def test_a_late_commit_undoes_no_later_change(tmp_path, fault):
    with site(tmp_path) as at:
        _, healthy, other, faulty = at.start_weir([{}, {}, {}, {"disks": 2, "served": ["disk"]}])
        healthy.weir("create", *SLICED, "ais://sliced")
        healthy.weir("cache", "set", "s3://remote/key*", "--write-back")
        sizes = {"protected": 100, "remote": 100, "sliced": 1_200_000}

        def write_all(byte):
            each(lambda bucket: write(healthy, bucket, byte * sizes[bucket]), sizes)

        def check():
            for bucket, size in sizes.items():
                assert has(healthy, bucket, b"c" * size, KEYS[6:])
                assert statuses(healthy, "HEAD", bucket)[:6] == [404] * 6

        write_all(b"a")
        with getattr(faulty.disks[0], fault)():
            write_all(b"b")
            write_all(b"c")
            for bucket in sizes:
                healthy.s3().delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in KEYS[:6]]})
            check()
        settle(healthy)
        healthy.weir("flush", "s3://remote")
        check()
        other.kill()
        check()


@pytest.mark.big
@pytest.mark.parametrize("bucket", ["protected", "sliced"])
def test_deletions_bring_a_full_target_back(tmp_path, bucket):
    with site(tmp_path) as at:
        faulty, healthy, *_ = at.start_weir([{}] * 4)
        healthy.weir("create", *SLICED, "ais://sliced")
        # Without objects, the disk is just below space.highwm.
        space = os.statvfs(faulty.disk.path)
        used, total = (space.f_blocks - space.f_bfree) * space.f_frsize, (space.f_blocks - space.f_bfree + space.f_bavail) * space.f_frsize
        with open(faulty.disk.path / "filler", "wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, int(total * 0.895) - used)
        healthy.weir("config", "set", "space.out_of_space=91")
        s3, keys = healthy.s3(), []
        while not is_marked(healthy):
            keys.append(f"large-{len(keys)}")
            assert len(keys) < 100
            s3.put_object(Bucket=bucket, Key=keys[-1], Body=bytes(4 << 20))
        assert set(statuses(healthy, "PUT", bucket, b"small")) == {200}
        each(lambda key: s3.delete_object(Bucket=bucket, Key=key), keys)
        settle(healthy)
        assert has(healthy, bucket, b"small")


@pytest.mark.big
def test_a_disk_that_gets_room_before_its_mark_fails_no_write(tmp_path):
    with site(tmp_path) as at, ThreadPoolExecutor(len(KEYS)) as pool:
        healthy, faulty, _ = at.start_weir()
        s3, body = healthy.s3(), bytes(1 << 20)
        with faulty.disk.full():
            writes = [pool.submit(s3.put_object, Bucket="protected", Key=key, Body=body) for key in KEYS]
            # A full disk is reported after 0.75 s.
            wait(writes, timeout=0.6)
        assert [write.exception() for write in writes] == [None] * len(KEYS)
        assert has(healthy, "protected", body)


@pytest.mark.big
def test_no_mark_for_a_huge_object_or_a_full_cluster(tmp_path):
    with site(tmp_path) as at, contextlib.ExitStack() as faults:
        leader, *_ = hosts = at.start_weir()
        write(leader, "protected", b"old")
        with contextlib.closing(http.client.HTTPSConnection(leader.address, PUBLIC, timeout=60, context=at.tls)) as connection:
            headers = {"Authorization": f"Bearer {at.token}", "Content-Length": str(4 << 30)}
            connection.request("PUT", f"/s3/protected/{leader.owned_key('protected')}", headers=headers)
            assert connection.getresponse().status == 507
        for host in hosts:
            faults.enter_context(host.disk.full())
        until("the hosts refuse writes", lambda: set(statuses(leader, "PUT", "protected", b"new")) == {507})
        assert set(statuses(leader, "DELETE", "protected")) == {204}
        assert not any("its replicas fail over" in host.log() for host in hosts)


@pytest.mark.big
def test_a_stalled_disk_can_be_given_up_but_not_drained(tmp_path):
    with site(tmp_path) as at:
        host = WeirHost(at, disks=2).start().ready()
        host.weir("create", "--replicas", "1", "ais://plain")
        path = host.disks[0].path / "weir"
        with host.disks[0].frozen():
            assert 503 in statuses(host, "PUT", "plain", b"late")
            with pytest.raises(AssertionError, match="is stalled"):
                host.weir("mountpath", "disable", path)
            host.weir("mountpath", "disable", "--no-resilver", path)
            write(host, "plain", b"last")
        host.weir("mountpath", "enable", path)
        assert has(host, "plain", b"last")
