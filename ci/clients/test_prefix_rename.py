"""Directory renames and the reports of mounts, by raw requests to three hosts. A gate before MinIO holds a rename in each phase."""

import json
import secrets
import signal
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data
from harness.gate import DENIED
from harness.losses import until
from test_write_back import NUMBERS, world  # noqa: F401

MOUNT = [("Weir-Relay", "mount")]
FILES = {f"rank{n}": data.content(f"{n}", 1000 * n) for n in range(6)} | {"deep/ü +%": b"odd", "empty/": b"", "big": bytes(data.MIB)}
PROTECTED = ["ec.enabled=true", "ec.parity_slices=1", "ec.objsize_limit=-1"]


def below(prefix, files=FILES):
    return {prefix + name: content for name, content in files.items()}


class Bucket:
    def __init__(self, parts, kind, objects=None):
        self.site, self.gate, self.direct = parts
        self.s3, is_local = self.site.s3(), kind in ("plain", "protected")
        self.name = self.site.bucket(*PROTECTED * (kind == "protected")) if is_local else f"far{next(NUMBERS)}"
        self.uri = f"{'ais' if is_local else 's3'}://{self.name}"
        self.query = f"provider={'ais' if is_local else 'aws'}"
        if not is_local:
            self.direct.create_bucket(Bucket=self.name)
        if kind == "write-back":
            self.site.weir("cache", "set", f"s3://{self.name}", "--write-back")
        self.put(below("a/") if objects is None else objects, self.direct if kind == "remote" else None)

    def put(self, objects, client=None, **more):
        for key, content in objects.items():
            (client or self.s3).put_object(Bucket=self.name, Key=key, Body=content, **more)

    def objects(self, client=None):
        client = client or self.s3
        rows = client.list_objects_v2(Bucket=self.name).get("Contents", [])
        return {row["Key"]: client.get_object(Bucket=self.name, Key=row["Key"])["Body"].read() for row in rows}

    def act(self, method, action, value, user="root", node=0, headers=MOUNT):
        return self.site.ask(user, method, f"/v1/buckets/{self.name}?{self.query}", {"action": action, "value": value}, headers, node)

    def attempt(self, old="a/", new="b/", token="0" * 16, **more):
        return self.act("POST", "rename-prefix", {"from": old, "to": new, "id": token}, **more)

    def rename(self, *arguments, **more):
        """The final answer, for which a mount waits."""
        return until("the rename ends", lambda: [a for a in [self.attempt(*arguments, **more)] if a.status not in (202, 423, 503)])[0]

    def report(self, user="root", **parameters):
        query = urllib.parse.urlencode(parameters, quote_via=urllib.parse.quote)
        return self.site.ask(user, "POST", f"/v1/mounts/{self.name}?{self.query}&{query}", b"", MOUNT, 1)

    def space(self):
        return json.loads(self.report(space=1).body)["space"]

    def driver(self, job):
        """The index of the host that has the job's part."""
        [target] = json.loads(self.site.must("GET", "/v1/cluster?what=qryxstats", {"id": job}).body)
        port = json.loads(self.site.must("GET", "/v1/daemon?what=smap").body)["tmap"][target]["public_net"]["daemon_port"]
        return [node.port for node in self.site.nodes].index(int(port))


@pytest.fixture
def bucket(request):
    return lambda *arguments: Bucket(request.getfixturevalue("world"), *arguments)


@pytest.mark.parametrize("kind", ["plain", "protected", "remote", "write-back"])
def test_a_directory_moves_once_with_its_metadata(bucket, kind):
    b = bucket(kind, below("a/") | {"a/": b"", "ab": b"stays", "void/": b""})
    b.put({"a/rank1": FILES["rank1"]}, ContentType="text/x-rank", Metadata={"k": "v"}, Tagging="t=1")
    assert (b.rename().status, b.rename("void/", "null/", node=1).status) == (200, 200)
    b.put({"a/next": b"new"})
    assert [b.rename(node=node).status for node in range(3)] == [200] * 3
    expected = below("b/") | {"ab": b"stays", "null/": b"", "a/next": b"new"}
    assert b.objects() == expected
    head = b.s3.head_object(Bucket=b.name, Key="b/rank1")
    assert (head["ContentType"], head["Metadata"]["k"]) == ("text/x-rank", "v")
    assert b.s3.get_object_tagging(Bucket=b.name, Key="b/rank1")["TagSet"] == [{"Key": "t", "Value": "1"}]
    if kind == "write-back":
        b.site.weir("flush", f"s3://{b.name}")
    if kind in ("remote", "write-back"):
        assert b.objects(b.direct) == expected
        order = [method for method, key in b.gate.changes if key.startswith(f"{b.name}/{'b' if method == 'PUT' else 'a'}/")]
        assert order == ["PUT"] * len(FILES) + ["DELETE"] * (len(FILES) + 1)


def test_a_refused_rename_changes_nothing(bucket):
    before = {"a/" + "/".join(["k" * 200] * 5): b"long", "b/": b"", "b/x": b"x", "c/": b""}
    b = bucket("plain", before)
    for old, new, status in [("none/", "d/", 404), ("a/", "b/", 409), ("a/", "d" * 100 + "/", 400), ("a/", "a/d/", 400), ("a/", "a/", 400),
                             ("a", "d", 400), ("", "d/", 400), ("a/", "../", 400)]:
        assert b.rename(old, new).status == status, (old, new)
    assert b.rename("a/", "d/", "short").status == 400 and b.objects() == before
    assert b.rename("b/", "c/").status == 200 and list(b.objects())[1:] == ["c/", "c/x"]


def test_one_of_several_renames_to_one_name_wins(bucket):
    b = bucket("plain", {f"{n}/{n}": b"x" for n in range(3)})
    with ThreadPoolExecutor() as pool:
        statuses = list(pool.map(lambda n: b.rename(f"{n}/", node=n).status, range(3)))
    assert sorted(statuses) == [200, 409, 409]
    assert set(b.objects()) == {f"{'b' if status == 200 else n}/{n}" for n, status in enumerate(statuses)}


def test_a_rename_needs_no_room_in_the_quota(bucket):
    b, size = bucket("plain"), sum(map(len, FILES.values()))
    total, free = until("the space of the disks", b.space)
    assert total > free > size and bucket("remote", {}).space() is None
    b.site.weir("quota", "set", f"ais://{b.name}", "--bytes", str(size + 5), "--objects", str(len(FILES)))
    until("the bucket is counted", lambda: b.space() == [size + 5, 5])
    assert b.rename().status == 200 and b.objects() == below("b/")
    until("the usage is as before", lambda: b.space() == [size + 5, 5])


def test_a_rename_needs_the_permissions_for_every_key(bucket):
    b = bucket("plain", {"own/a/x": b"x", "other/x": b"x"})
    b.site.add("ann", "--read", f"ais://{b.name}/own/", "--write", f"ais://{b.name}/own/")
    assert [b.rename(*pair, user="ann").status for pair in [("own/a/", "b/"), ("other/", "own/b/")]] == [403, 403]
    for action, key in [("GetObject", "a/x"), ("DeleteObject", "a/x"), ("PutObject", "b/x")]:
        denial = {"Effect": "Deny", "Principal": "*", "Action": f"s3:{action}", "Resource": f"arn:aws:s3:::{b.name}/own/{key}"}
        b.site.weir("bucket", "policy", "set", b.uri, json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
        assert b.rename("own/a/", "own/b/", user="ann").status == 403, action
    b.site.weir("bucket", "policy", "rm", b.uri)
    done = b.rename("own/a/", "own/b/", user="ann")
    assert done.status == 200 and list(b.objects()) == ["other/x", "own/b/x"]
    assert b.site.ask("ann", "PUT", "/v1/cluster", {"action": "stop", "value": {"ID": done.body.decode()}}).status == 403


def test_write_back_renames_pending_objects_without_waiting_for_the_origin(bucket):
    b, files = bucket("write-back", {}), {"x": b"x", "y": b"y"}
    with b.gate.closed():
        b.put(below("a/", files))
        assert b.rename().status == 200 and b.objects() == below("b/", files)
    b.site.weir("flush", f"s3://{b.name}")
    assert b.objects(b.direct) == below("b/", files)


def test_a_rename_that_the_origin_refuses_is_rolled_back(bucket):
    before = below("a/") | {"a/z": DENIED}
    b = bucket("remote", before)
    failed = b.rename()
    assert failed.status == 500 and b"a/z" in failed.body and b"a/ is unchanged" in failed.body, failed
    assert b.objects(b.direct) == before


def test_mounts_wait_for_a_rename_until_an_administrator_stops_it(bucket):
    b = bucket("remote")
    with b.gate.closed():
        running = b.attempt()
        assert running.status == 202, running
        assert [b.act("GET", "list", {"prefix": p}, node=1).status for p in ("a/", "b/deep/", "", "ab/")] == [423, 423, 200, 200]
        assert b.act("GET", "list", {"prefix": "a/"}, headers=()).status == 200
        heads = [b.site.ask("root", "HEAD", f"/v1/objects/{b.name}/{key}?{b.query}", None, MOUNT).status for key in ("a/big", "b", "ab")]
        assert heads == [423, 423, 404]
        assert {b.attempt(*pair, secrets.token_hex(8)).status for pair in [("a/", "b/"), ("a/deep/", "c/"), ("c/", "b/")]} == {423}
        b.site.must("PUT", "/v1/cluster", {"action": "stop", "value": {"ID": running.body.decode()}})
    assert b"a/ is unchanged" in b.rename().body and b.objects(b.direct) == below("a/")
    assert b.rename(token="1" * 16).status == 200 and b.objects() == below("b/")


def test_unsaved_files_show_as_a_problem_until_the_mount_clears_them(bucket):
    b = bucket("plain", {})
    unsaved = {"unsaved": 2, "host": "gpu7", "dir": "/mnt/out", "file": "step/\x1b[2J\nweights", "cause": "the quota" + "!" * 2000}
    b.site.add("bob", "--read", f"ais://{b.name}")
    b.site.add("eve", "--read", "ais://elsewhere")
    assert [b.report(user, mount="m", **unsaved).status for user in ("root", "eve")] == [200, 403]
    assert (b.report("bob", mount="m").status, b.report(mount="m", unsaved="many").status) == (200, 400)
    [line] = until("the problem", lambda: [line for line in b.site.run("top").stdout.splitlines() if "gpu7" in line])
    assert all(part in line for part in ("/mnt/out", "weights", "1 more", "the quota")) and "\x1b" not in line and len(line) < 600
    assert b.site.metric("weir_mount_unsaved_files") == 2
    b.report(mount="m")
    assert b.site.metric("weir_mount_unsaved_files") == 0
    for n in range(34):
        b.report(mount=n, unsaved=1)
    assert 0 < b.site.metric("weir_mount_unsaved_files") <= 32
    until("the reports expire", lambda: b.site.metric("weir_mount_unsaved_files") == 0)


class Trap(list):
    """Takes the place of a gate's `changes`, and closes the gate after so many of them."""

    def __init__(self, gate, count):
        super().__init__()
        self.gate, self.limit = gate, count

    def append(self, change):
        super().append(change)
        if len(self) == self.limit:
            self.gate.is_open.clear()


@pytest.mark.parametrize("phase", ["copying", "deleting"])
def test_the_cluster_finishes_a_rename_after_a_kill_and_takes_late_writes_along(bucket, phase):
    b, late = bucket("remote"), {"rank1": b"rewritten", "added": b"late"}
    b.gate.changes = Trap(b.gate, 1 if phase == "copying" else len(FILES))
    running = b.attempt()
    assert running.status == 202, running
    until("the gate closes", lambda: not b.gate.is_open.is_set())
    killed = [b.site.nodes[b.driver(running.body.decode())]] if phase == "copying" else b.site.nodes
    for node in killed:
        node.kill9()
    assert below("a/" if phase == "copying" else "b/").items() <= b.objects(b.direct).items()
    b.put(below("a/", late), b.direct)
    for node in killed:
        node.launch()
    b.site.cluster.wait()
    b.gate.is_open.set()
    until("the source is gone", lambda: not b.direct.list_objects_v2(Bucket=b.name, Prefix="a/")["KeyCount"])
    assert b.rename().status == 200 and b.objects(b.direct) == below("b/", FILES | late)


def test_a_protected_bucket_needs_no_particular_host(bucket):
    files = {f"{n:03}": b"%d" % n for n in range(60)}
    b = bucket("protected", {})
    b.site.weir("cluster", "wait")
    b.put(below("a/", files))

    def latest():
        answer = b.site.ask("root", "GET", "/v1/cluster?what=status", {"kind": "rename-prefix", "bck": {"name": b.name, "provider": "ais"}})
        return answer.status == 200 and json.loads(answer.body)["uuid"]

    with ThreadPoolExecutor() as pool:
        pool.submit(b.attempt)
        driver = b.driver(until("the job starts", latest))
        b.site.nodes[driver].process.send_signal(signal.SIGSTOP)
        until("another host ends the job", lambda: b.rename(node=driver - 1).status == 200)
        b.site.nodes[driver].kill9()
    assert b.rename(node=driver - 1).status == 200 and b.objects(b.site.s3(node=driver - 1)) == below("b/", files)
    b.site.nodes[driver].launch()
    b.site.cluster.wait()
